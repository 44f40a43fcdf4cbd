//! Escapes the characters by which text from a file or a client could control a terminal.

use std::fmt::Write as _;

/// Whether a character is a control, or changes the direction of text (Unicode Standard Annex 9, section 2).
pub fn is_unprintable(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the unprintable characters as Rust does.
pub fn printable(text: &str) -> String {
    let escape =
        |letter: char| if is_unprintable(letter) { letter.escape_default().to_string() } else { letter.into() };
    text.chars().map(escape).collect()
}

/// Escapes the unprintable characters as `\uXXXX`. In a string of JSON or TOML, that keeps its value.
pub fn with_unicode_escapes(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_unprintable(letter) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

/// Returns text as a TOML string without unprintable characters.
pub(crate) fn toml_string(text: &str) -> String {
    if !text.contains(is_unprintable) {
        return toml::Value::from(text).to_string();
    }

    // The library escapes only ASCII controls, and may choose a kind of string that has no escapes.
    let text = text.replace('\\', r"\\").replace('"', r#"\""#);
    format!("\"{}\"", with_unicode_escapes(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_toml_string_is_printable_and_keeps_its_value() {
        for text in ["grün", "a\u{9b}2J", "\"a\"\\\u{202e}", "a\nb\u{7f}"] {
            let quoted = toml_string(text);
            assert!(!quoted.contains(is_unprintable), "{quoted:?}");

            let table: toml::Table = format!("name = {quoted}").parse().expect("TOML");
            assert_eq!(table["name"].as_str(), Some(text));
        }
    }
}
