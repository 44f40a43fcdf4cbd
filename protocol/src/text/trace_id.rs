//! Trace ids in the opaque tokens of meta commands.
//!
//! An opaque token holds at most 31 characters, and a trace id in hexadecimal needs 32. So the id is written in base64,
//! after a prefix that distinguishes it from other tokens: `Ot:S/kvNXezTaajzpKdDg5HNg`.

use super::base64;

/// The prefix of an opaque token that carries a trace id.
const PREFIX: &[u8] = b"t:";

/// The 16 bytes of an id in base64.
const ID_LETTERS: usize = 22;

/// Parses the trace id in an opaque token. Both base64 alphabets are accepted, with or without padding. Returns `None`
/// for other tokens, and for the invalid all-zero id.
pub(super) fn trace_id(opaque: &[u8]) -> Option<[u8; 16]> {
    let (id, padding) = opaque.strip_prefix(PREFIX)?.split_at_checked(ID_LETTERS)?;
    if !(padding.is_empty() || padding == b"==") {
        return None;
    }
    let mut text = [b'='; ID_LETTERS + 2];
    for (letter, sent) in text.iter_mut().zip(id) {
        *letter = match sent {
            b'-' => b'+',
            b'_' => b'/',
            sent => *sent,
        };
    }
    // Invalid characters are skipped, which makes the length wrong.
    let mut decoded = [0; 18];
    let length = base64::decode(&text, &mut decoded)?;
    let trace = <[u8; 16]>::try_from(&decoded[..length]).ok()?;
    (trace != [0; 16]).then_some(trace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_in_either_alphabet_and_nothing_else_is_one() {
        let id = [0x4b, 0xf9, 0x2f, 0x35, 0x77, 0xb3, 0x4d, 0xa6, 0xa3, 0xce, 0x92, 0x9d, 0x0e, 0x0e, 0x47, 0x36];
        for text in ["t:S/kvNXezTaajzpKdDg5HNg", "t:S_kvNXezTaajzpKdDg5HNg", "t:S/kvNXezTaajzpKdDg5HNg=="] {
            assert_eq!(trace_id(text.as_bytes()), Some(id), "{text}");
        }
        let others = [
            "",
            "t:",
            "t:S/kvNXezTaajzpKdDg5HN",
            "t:S/kvNXezTaajzpKdDg5HNgg",
            "t:S/kvNXezTaajzpKdDg5HNg=",
            "t:S!kvNXezTaajzpKdDg5HNg",
            "t:=/kvNXezTaajzpKdDg5HNg",
            "t:AAAAAAAAAAAAAAAAAAAAAA",
            "S/kvNXezTaajzpKdDg5HNg",
            "4bf92f3577b34da6a3ce929d0e0e473",
        ];
        for text in others {
            assert_eq!(trace_id(text.as_bytes()), None, "{text}");
        }
    }
}
