//! Formats numbers and untrusted text for narrow columns.

use std::cmp::Ordering;
use std::time::Duration;

use crate::args::keys;

/// Formats a number in at most four characters, rounded down: 0.4, 12, 999, 1.2k, 12k, 1.2M.
pub(super) fn count(number: f64) -> String {
    scaled(number, 1000.0, &["", "k", "M", "G", "T", "P"])
}

/// Bytes in the units of `--memory-limit`.
pub(super) fn bytes(number: u64) -> String {
    scaled(number as f64, 1024.0, &["B", "K", "M", "G", "T", "P"])
}

pub(super) fn micros(number: u64) -> String {
    scaled(number as f64, 1000.0, &["µs", "ms", "s", "ks"])
}

/// Like `micros`, with a space before the unit.
pub(super) fn spaced_micros(number: u64) -> String {
    let mut text = micros(number);
    text.insert(text.find(char::is_alphabetic).unwrap_or_default(), ' ');
    text
}

/// Formats a fraction as a percentage, rounded down to a tenth.
pub(super) fn percent(share: f64) -> String {
    let tenths = (share * 1000.0).floor();
    if tenths >= 1000.0 { "100%".to_owned() } else { format!("{:.1}%", tenths / 10.0) }
}

/// How long ago something was: 12s, 5m, 3h, 2d.
pub(super) fn age(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..=119 => format!("{seconds}s"),
        seconds @ 120..=7199 => format!("{}m", seconds / 60),
        seconds @ 7200..=172_799 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

fn scaled(number: f64, step: f64, units: &[&str]) -> String {
    let (mut number, mut unit) = (number.max(0.0), 0);
    while number >= step && unit + 1 < units.len() {
        (number, unit) = (number / step, unit + 1);
    }
    let tenths = (number * 10.0).floor() / 10.0;
    let digits = usize::from(tenths < 10.0 && tenths.fract() != 0.0);
    format!("{:.digits$}{}", if digits == 0 { number.floor() } else { tenths }, units[unit])
}

/// Escapes untrusted text, so that it cannot control the terminal or change the direction or width of adjacent text.
pub(super) fn sanitize(text: &[u8]) -> String {
    let is_invisible = |c: char| {
        matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
    };
    let escaped = |c: char| if is_invisible(c) { c.escape_unicode().to_string() } else { c.into() };
    keys::escaped(text).chars().map(escaped).collect()
}

/// Compares in natural order: `cache-2` comes before `cache-10`.
pub(super) fn natural_cmp(left: &str, right: &str) -> Ordering {
    let (mut left, mut right) = (left, right);
    loop {
        let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
        let order = match (digits(left), digits(right)) {
            (0, _) | (_, 0) => match (left.chars().next(), right.chars().next()) {
                (Some(a), Some(b)) if a == b => {
                    (left, right) = (&left[a.len_utf8()..], &right[b.len_utf8()..]);
                    continue;
                }
                (a, b) => a.cmp(&b),
            },
            (a, b) => {
                let (one, other) = (left[..a].trim_start_matches('0'), right[..b].trim_start_matches('0'));
                (left, right) = (&left[a..], &right[b..]);
                one.len().cmp(&other.len()).then_with(|| one.cmp(other))
            }
        };
        if order.is_ne() || left.is_empty() && right.is_empty() {
            return order;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        for (number, shown) in [
            (0.0, "0"),
            (0.04, "0"),
            (0.45, "0.4"),
            (7.0, "7"),
            (12.9, "12"),
            (999.9, "999"),
            (1000.0, "1k"),
            (1299.0, "1.2k"),
            (12_999.0, "12k"),
            (1_234_567.0, "1.2M"),
            (-1.0, "0"),
        ] {
            assert_eq!(count(number), shown);
        }
        assert_eq!([0, 1023, 1024, 1_288_490_189].map(bytes), ["0B", "1023B", "1K", "1.2G"]);
        assert_eq!([61, 1240, 15_320, 2_000_000].map(micros), ["61µs", "1.2ms", "15ms", "2s"]);
        assert_eq!([61, 22_400].map(spaced_micros), ["61 µs", "22 ms"]);
        assert_eq!([0.0, 0.9815, 0.99999, 1.0].map(percent), ["0.0%", "98.1%", "99.9%", "100%"]);
        assert_eq!(
            [5, 119, 300, 7200, 999_999].map(|s| age(Duration::from_secs(s))),
            ["5s", "119s", "5m", "2h", "11d"]
        );
    }

    #[test]
    fn foreign_text_steers_no_terminal() {
        assert_eq!(sanitize("grün\u{1b}[2J\r\n\u{9b}1m".as_bytes()), "grün\\u{1b}[2J\\r\\n\\u{9b}1m");
        assert_eq!(sanitize("a\u{202e}b\u{200b}".as_bytes()), "a\\u{202e}b\\u{200b}");
        assert_eq!(sanitize(b"\xff"), "\\xff");
    }

    #[test]
    fn names_with_numbers_stand_in_their_order() {
        let mut names = ["n10", "n2", "n", "m3", "n2b", "n02", "ä1"];
        names.sort_by(|a, b| natural_cmp(a, b));
        assert_eq!(names, ["m3", "n", "n2", "n02", "n2b", "n10", "ä1"]);
    }
}
