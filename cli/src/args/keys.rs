//! The `KEY` arguments of commands, and the escaping of keys for display.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, value_parser};
use memring_client::raw::is_sendable_key;
use memring_daemon::config::is_unprintable;

use crate::output::outcome::Failure;

/// The maximum number of keys in one command, which sends them as one request.
const KEYS_MAX: usize = 10_000;

pub(crate) const KEY: &str = "key";

pub(crate) fn one() -> Arg {
    Arg::new(KEY)
        .value_name("KEY")
        .required(true)
        .value_parser(value_parser!(OsString))
        .help("Key of 1 to 250 bytes, without spaces or control characters")
}

pub(crate) fn several() -> Arg {
    one().num_args(1..)
}

/// Returns the validated keys in command-line order.
pub(crate) fn from_args(matches: &ArgMatches) -> Result<Vec<&[u8]>, Failure> {
    let keys: Vec<&[u8]> =
        matches.get_many::<OsString>(KEY).into_iter().flatten().map(|key| key.as_encoded_bytes()).collect();
    if let Some(invalid) = keys.iter().find(|key| !is_sendable_key(key)) {
        let shown = escaped(invalid);
        return Err(Failure::Usage(format!(
            "KEY {shown:.60}: expected 1 to 250 bytes without spaces or control characters"
        )));
    }
    if keys.len() > KEYS_MAX {
        return Err(Failure::Usage(format!("{} keys exceed the limit of {KEYS_MAX}", keys.len())));
    }
    Ok(keys)
}

/// Formats bytes for a terminal, escaping control characters, backslashes and invalid UTF-8.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    bytes.utf8_chunks().fold(String::new(), |mut shown, chunk| {
        for c in chunk.valid().chars() {
            if is_unprintable(c) || c == '\\' {
                shown.extend(c.escape_default());
            } else {
                shown.push(c);
            }
        }
        shown + &chunk.invalid().escape_ascii().to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_unprintable_is_escaped() {
        for (bytes, shown) in [
            ("grün".as_bytes(), "grün"),
            (b"a b", "a b"),
            (b"a\r\n\0", "a\\r\\n\\u{0}"),
            ("a\u{202e}b".as_bytes(), "a\\u{202e}b"),
            (b"\\", "\\\\"),
            (b"a\xffb", "a\\xffb"),
        ] {
            assert_eq!(escaped(bytes), shown);
        }
    }
}
