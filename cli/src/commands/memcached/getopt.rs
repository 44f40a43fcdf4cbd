//! Splits arguments into options as memcached does (getopt_long of the GNU C library).
//!
//! That includes joined flags (`-vM`), values in the same or the next word, unique prefixes of long options, other
//! words between options, and `--`, which ends the options.

use std::collections::VecDeque;

use super::UsageError;
use super::table::{Arity, OptionRow, ROWS};

#[derive(Debug)]
pub(super) struct ParsedOption<'a> {
    pub(super) row: &'static OptionRow,
    /// The flag as it was written, a long one in full.
    pub(super) flag: String,
    /// Its value without the spaces before it: charts write `-m 8192` in one word. Empty if there is none.
    pub(super) value: &'a str,
}

impl ParsedOption<'_> {
    /// Formats flag and value as on a command line, for error messages.
    pub(super) fn as_written(&self) -> String {
        match self.row.arity {
            Arity::Value(_) => format!("{} {}", self.flag, self.value),
            Arity::Nothing | Arity::Optional => self.flag.clone(),
        }
    }
}

/// Iterates over the options lazily, so that `-h` shows the help even if an invalid option follows it.
pub(super) struct OptionParser<'a> {
    words: VecDeque<&'a str>,
    /// What is left of a word of short flags.
    cluster: &'a str,
}

impl<'a> OptionParser<'a> {
    pub(super) fn new(arguments: &'a [String]) -> Self {
        Self { words: arguments.iter().map(String::as_str).collect(), cluster: "" }
    }

    fn long(&mut self, word: &'a str) -> Result<ParsedOption<'a>, UsageError> {
        let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
        let row = long_row(name)?;
        let flag = format!("--{}", row.long);
        let value = match (row.arity, value) {
            (Arity::Nothing, Some(_)) => return Err(UsageError::unknown(format!("{flag}: takes no value"))),
            (Arity::Nothing, None) | (Arity::Optional, _) => "",
            (Arity::Value(_), Some(value)) => value,
            (Arity::Value(name), None) => self.words.pop_front().ok_or_else(|| missing(&flag, name))?,
        };
        Ok(ParsedOption { row, flag, value: trim(value) })
    }

    fn short(&mut self, letter: char) -> Result<ParsedOption<'a>, UsageError> {
        let flag = format!("-{letter}");
        let row = ROWS.iter().find(|row| row.letter == letter);
        let row = row.ok_or_else(|| UsageError::unknown(format!("{flag}: no such option (see -h)")))?;
        let value = match row.arity {
            Arity::Nothing | Arity::Optional => "",
            Arity::Value(_) if !self.cluster.is_empty() => std::mem::take(&mut self.cluster),
            Arity::Value(name) => self.words.pop_front().ok_or_else(|| missing(&flag, name))?,
        };
        Ok(ParsedOption { row, flag, value: trim(value) })
    }
}

impl<'a> Iterator for OptionParser<'a> {
    type Item = Result<ParsedOption<'a>, UsageError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(letter) = self.cluster.chars().next() {
                self.cluster = &self.cluster[letter.len_utf8()..];
                return Some(self.short(letter));
            }
            match self.words.pop_front()? {
                "--" => return None,
                word if word.starts_with("--") => return Some(self.long(&word[2..])),
                // A lone "-", like any word without a dash, is not an option, and memcached ignores it.
                word => self.cluster = word.strip_prefix('-').unwrap_or_default(),
            }
        }
    }
}

fn long_row(name: &str) -> Result<&'static OptionRow, UsageError> {
    let named = || ROWS.iter().filter(|row| !row.long.is_empty());
    if let Some(row) = named().find(|row| row.long == name) {
        return Ok(row);
    }
    let candidates: Vec<&OptionRow> = named().filter(|row| row.long.starts_with(name)).collect();
    match *candidates.as_slice() {
        [row] => Ok(row),
        [] => Err(UsageError::unknown(format!("--{name}: no such option (see -h)"))),
        _ => {
            let names: Vec<String> = candidates.iter().map(|row| format!("--{}", row.long)).collect();
            Err(UsageError::unknown(format!("--{name}: ambiguous, could be {}", names.join(", "))))
        }
    }
}

fn missing(flag: &str, value: &str) -> UsageError {
    UsageError::unknown(format!("{flag}: a value is missing: {flag} {value}"))
}

fn trim(value: &str) -> &str {
    value.trim_start_matches(super::numbers::is_space)
}
