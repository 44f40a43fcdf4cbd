//! The `--json` flag, and conversions of keys, values and statistics to JSON.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Arg, ArgAction, ArgMatches};
use memring_daemon::config::with_unicode_escapes;
use serde_json::{Map, Number, Value};

/// The `--json` flag; `help` describes the output.
pub(crate) fn argument(help: &'static str) -> Arg {
    Arg::new("json").long("json").action(ArgAction::SetTrue).help(help)
}

pub(crate) fn is_enabled(matches: &ArgMatches) -> bool {
    matches.get_flag("json")
}

/// Returns compact JSON as a line of output. JSON allows some controls in strings, but a terminal would obey them.
pub(crate) fn line(json: impl Display) -> String {
    with_unicode_escapes(json.to_string().trim_end()) + "\n"
}

/// Inserts bytes as a string under `name` or, if they are not UTF-8, as base64 under `name_base64`.
pub(crate) fn put_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), base64(bytes).into()),
    };
}

/// Converts a statistic to a JSON number if it is a plain decimal; `1.50` becomes 1.5. Anything else, such as a version
/// or a number with a leading zero or a plus sign, stays a string.
pub(crate) fn number_or_string(text: &str) -> Value {
    let number = if let Ok(number) = text.parse::<u64>() {
        Some(Number::from(number))
    } else if let Ok(number) = text.parse::<i64>() {
        Some(Number::from(number))
    } else {
        // memcached formats times as `seconds.fraction`. Other float syntax stays a string.
        text.parse().ok().filter(|_| text.contains('.')).and_then(Number::from_f64)
    };
    let is_plain_decimal = |number: &Number| match number.as_f64() {
        Some(value) if number.is_f64() => text.split_once('.').is_some_and(|(integer, digits)| {
            let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
            is_digits(integer)
                && is_digits(digits)
                && (integer == "0" || !integer.starts_with('0'))
                && value.is_finite()
        }),
        _ => number.to_string() == text,
    };
    number.filter(is_plain_decimal).map_or_else(|| text.into(), Value::Number)
}

/// Base64 with padding (RFC 4648, section 4).
pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_utf_8_have_another_name() {
        let mut object = Map::new();
        put_bytes(&mut object, "value", "hällo".as_bytes());
        put_bytes(&mut object, "other", &[0xff]);
        assert_eq!(Value::Object(object).to_string(), r#"{"other_base64":"/w==","value":"hällo"}"#);
    }

    #[test]
    fn only_what_is_written_as_a_number_is_one() {
        for (text, shown) in [
            ("17", "17"),
            ("-3", "-3"),
            ("18446744073709551615", "18446744073709551615"),
            ("0.250000", "0.25"),
            ("007", "\"007\""),
            ("1.6.45", "\"1.6.45\""),
            ("00.5", "\"00.5\""),
            ("1e5", "\"1e5\""),
            ("+1", "\"+1\""),
            ("nan", "\"nan\""),
            (".5", "\".5\""),
            ("", "\"\""),
            ("on", "\"on\""),
        ] {
            assert_eq!(number_or_string(text).to_string(), shown, "{text}");
        }
    }
}
