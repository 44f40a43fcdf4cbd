//! How commands end: an exit code, and one line on standard error for an error.
//!
//! Must not know what the commands do.

use std::process::ExitCode;

/// Exit code when a key is not there or a server failed.
pub(crate) const FAILED: u8 = 1;

/// Exit code of a wrong command line, as clap's own.
pub(crate) const USAGE: u8 = 2;

/// What a shell expects of a command that Ctrl-C has ended.
pub(crate) const INTERRUPTED: u8 = 130;

/// Why a command did not do what it was told, in one line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// It was told what cannot be: nothing was done.
    Usage(String),
    /// It could not.
    Failed(String),
}

impl Failure {
    /// Why.
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Usage(why) | Self::Failed(why) => why,
        }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// Does the work on this thread; says why, if it fails.
pub(crate) fn block_on(work: impl Future<Output = Result<ExitCode, Failure>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(work);
            // A name that is being looked up must not hold the process.
            runtime.shutdown_background();
            result
        }
        Err(error) => Err(Failure::Failed(error.to_string())),
    };
    exit_code(result)
}

/// The exit code of what has ended so.
pub(crate) fn exit_code(result: Result<ExitCode, Failure>) -> ExitCode {
    let (why, code) = match result {
        Ok(code) => return code,
        Err(Failure::Usage(why)) => (why, USAGE),
        Err(Failure::Failed(why)) => (why, FAILED),
    };
    print_error(&why);
    ExitCode::from(code)
}

/// Says what is wrong, on standard error.
pub(crate) fn print_error(why: &str) {
    eprintln!("memring: {}", one_line(why));
}

/// The most letters of each end of a line that is shortened: what was said is at its one end, what is wrong with it at its other.
const END_CHARS_MAX: usize = 240;

/// Text as one line that people read: what is unprintable is escaped, and of a value that fills pages the ends do.
pub(crate) fn one_line(text: &str) -> String {
    let escaped = |text: &str| -> String {
        let chars = text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.into() });
        chars.collect()
    };
    let at = |index: usize| text.char_indices().nth(index).map(|(at, _)| at);
    let last = text.char_indices().rev().nth(END_CHARS_MAX - 1).map_or(0, |(at, _)| at);
    match at(END_CHARS_MAX) {
        Some(first) if first < last => {
            format!("{} … {} bytes … {}", escaped(&text[..first]), last - first, escaped(&text[last..]))
        }
        _ => escaped(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_stays_one_whatever_was_given() {
        assert_eq!(one_line("--port x: expected a number"), "--port x: expected a number");
        assert_eq!(one_line("--name a\r\nb\u{1b}[2J: no"), "--name a\\r\\nb\\u{1b}[2J: no");
        let line = one_line(&format!("--name {}: expected a name", "ü".repeat(100_000)));
        assert!(line.starts_with("--name üü") && line.ends_with("üü: expected a name"), "{line}");
        assert!(line.contains(" … 199") && line.chars().count() < 520, "{line}");
        let whole = "x".repeat(2 * END_CHARS_MAX);
        assert_eq!(one_line(&whole), whole);
    }
}
