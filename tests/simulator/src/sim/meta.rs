//! Parses replies to meta commands, as a client does.

use bytes::Bytes;
use memring_protocol::text::Response;

/// A parsed reply to a meta command.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetaReply {
    /// The status code, such as `HD`, `VA` or `EN`.
    pub code: String,
    /// `c`: the cas token.
    pub token: Option<u64>,
    /// `f`: the client flags.
    pub flags: Option<u32>,
    /// `t`: the remaining TTL in seconds, or -1 for none.
    pub ttl_s: Option<i64>,
    /// `W`: this reader must recache the item.
    pub won: bool,
    /// `X`: the item is stale.
    pub stale: bool,
    /// `Z`: another reader has already won.
    pub lost: bool,
    /// The value, if one was sent.
    pub value: Option<Bytes>,
}

impl MetaReply {
    /// Parses a response. Returns `None` if it is not the reply to a meta command.
    pub fn parse(response: &Response) -> Option<Self> {
        let Response::Meta(line, value) = response else { return None };
        let line = std::str::from_utf8(line).expect("answers to these tests' commands are text");
        let mut words = line.trim_end().split(' ');
        let mut answer = Self { code: words.next()?.to_owned(), value: value.clone(), ..Self::default() };
        for word in words {
            match word {
                "W" => answer.won = true,
                "X" => answer.stale = true,
                "Z" => answer.lost = true,
                _ => answer.parse_flag(word),
            }
        }
        Some(answer)
    }

    /// Parses a flag that carries a number.
    fn parse_flag(&mut self, word: &str) {
        match word.split_at_checked(1) {
            Some(("c", token)) => self.token = token.parse().ok(),
            Some(("f", flags)) => self.flags = flags.parse().ok(),
            Some(("t", ttl_s)) => self.ttl_s = ttl_s.parse().ok(),
            _ => {}
        }
    }
}
