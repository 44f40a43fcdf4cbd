//! Matches one connection's replies to its requests, in order. Values are parsed in the receive buffer, and not kept.

use std::collections::VecDeque;

use memring_client::raw::{BinaryAnswer, ReplyLine, ReplyStep, parse_reply, read_binary_answer};

use super::workload::RequestKind;

/// A request that awaits its reply. Times are in nanoseconds since the start of the load.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct InFlightRequest {
    pub(super) request: RequestKind,
    pub(super) due: u64,
    pub(super) sent: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReplyOutcome<'a> {
    /// A get was answered, and this many of its keys had a value.
    Values {
        hits: u16,
    },
    Stored,
    /// `ERROR` or `CLIENT_ERROR`, with its message.
    Refused(&'a [u8]),
    /// `SERVER_ERROR`, with its message.
    Failed(&'a [u8]),
}

/// A reply is malformed or does not match its request, so the rest of the stream cannot be parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ProtocolViolation;

#[derive(Default, Debug)]
pub(super) struct ReplyMatcher {
    in_flight: VecDeque<InFlightRequest>,
    /// The number of values received so far for the oldest request.
    hits: u16,
    is_binary: bool,
}

/// One parsed piece of a reply, in either protocol.
enum ReplyPart<'a> {
    /// One of the keys has a value; more of the answer follows.
    Value,
    /// One of the keys has no value; more of the reply follows.
    Miss,
    /// The end of a get's reply, which itself carries this many values.
    End(u16),
    Stored,
    Refused(&'a [u8]),
    Failed(&'a [u8]),
}

impl ReplyMatcher {
    pub(super) fn new(is_binary: bool) -> Self {
        Self { is_binary, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns the request that has waited longest.
    pub(super) fn oldest(&self) -> Option<&InFlightRequest> {
        self.in_flight.front()
    }

    pub(super) fn expect(&mut self, request: RequestKind, due: u64, sent: u64) {
        self.in_flight.push_back(InFlightRequest { request, due, sent });
    }

    /// Parses all complete replies in `bytes`, and calls `on_reply` for each finished request. Returns the number of
    /// bytes consumed.
    pub(super) fn parse(
        &mut self,
        bytes: &[u8],
        mut on_reply: impl FnMut(InFlightRequest, ReplyOutcome<'_>),
    ) -> Result<usize, ProtocolViolation> {
        let mut taken = 0;
        while taken < bytes.len() {
            let read = if self.is_binary { binary_answer } else { text_answer };
            let Some((consumed, answer)) = read(&bytes[taken..])? else { break };
            taken += consumed;
            let Some(oldest) = self.in_flight.front().copied() else { return Err(ProtocolViolation) };
            let outcome = match (answer, oldest.request) {
                (ReplyPart::Value, RequestKind::Get { keys }) if self.hits < keys => {
                    self.hits += 1;
                    continue;
                }
                (ReplyPart::Miss, RequestKind::Get { .. }) => continue,
                (ReplyPart::End(more), RequestKind::Get { .. }) => ReplyOutcome::Values { hits: self.hits + more },
                (ReplyPart::Stored, RequestKind::Set) => ReplyOutcome::Stored,
                (ReplyPart::Refused(message), _) => ReplyOutcome::Refused(message),
                (ReplyPart::Failed(message), _) => ReplyOutcome::Failed(message),
                _ => return Err(ProtocolViolation),
            };
            self.hits = 0;
            self.in_flight.pop_front();
            on_reply(oldest, outcome);
        }
        Ok(taken)
    }

    /// Removes and returns all requests in flight, after the connection has failed.
    pub(super) fn abort_all(&mut self) -> impl Iterator<Item = InFlightRequest> + '_ {
        self.hits = 0;
        self.in_flight.drain(..)
    }
}

/// The length of the first piece of a reply, and that piece; `None` if it is incomplete.
type ParseResult<'a> = Result<Option<(usize, ReplyPart<'a>)>, ProtocolViolation>;

fn text_answer(bytes: &[u8]) -> ParseResult<'_> {
    let (consumed, reply) = match parse_reply(bytes) {
        ReplyStep::Reply { consumed, reply } => (consumed, reply),
        ReplyStep::Incomplete { .. } => return Ok(None),
        ReplyStep::Malformed => return Err(ProtocolViolation),
    };
    let answer = match reply {
        ReplyLine::Value { .. } => ReplyPart::Value,
        ReplyLine::End => ReplyPart::End(0),
        ReplyLine::Stored => ReplyPart::Stored,
        ReplyLine::Error(message) | ReplyLine::ClientError(message) => ReplyPart::Refused(message),
        ReplyLine::ServerError(message) => ReplyPart::Failed(message),
        _ => return Err(ProtocolViolation),
    };
    Ok(Some((consumed, answer)))
}

fn binary_answer(bytes: &[u8]) -> ParseResult<'_> {
    let Some((answer, consumed)) = read_binary_answer(bytes) else { return Ok(None) };
    let answer = match answer {
        BinaryAnswer::Value => ReplyPart::Value,
        BinaryAnswer::Nothing => ReplyPart::Miss,
        BinaryAnswer::End(is_hit) => ReplyPart::End(is_hit.into()),
        BinaryAnswer::Stored => ReplyPart::Stored,
        BinaryAnswer::Error(message, false) => ReplyPart::Refused(message),
        BinaryAnswer::Error(message, true) => ReplyPart::Failed(message),
        BinaryAnswer::Malformed => return Err(ProtocolViolation),
    };
    Ok(Some((consumed, answer)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies(requests: &[RequestKind]) -> ReplyMatcher {
        let mut replies = ReplyMatcher::default();
        for (at, request) in requests.iter().enumerate() {
            replies.expect(*request, at as u64, at as u64);
        }
        replies
    }

    /// Feeds the bytes in pieces of every size: what was said of which request.
    fn outcomes(requests: &[RequestKind], bytes: &[u8]) -> Result<Vec<String>, ProtocolViolation> {
        let mut first = None;
        for piece in 1..=bytes.len().max(1) {
            let (mut replies, mut outcomes, mut received) = (replies(requests), Vec::new(), Vec::new());
            let mut outcome = Ok(());
            for piece in bytes.chunks(piece) {
                received.extend_from_slice(piece);
                let taken =
                    replies.parse(&received, |oldest, outcome| outcomes.push(format!("{} {outcome:?}", oldest.due)));
                match taken {
                    Ok(taken) => drop(received.drain(..taken)),
                    Err(error) => {
                        outcome = Err(error);
                        break;
                    }
                }
            }
            let outcomes = outcome.map(|()| outcomes);
            assert_eq!(*first.get_or_insert_with(|| outcomes.clone()), outcomes, "in pieces of {piece}");
        }
        first.expect("a first piece")
    }

    const GET: RequestKind = RequestKind::Get { keys: 2 };

    #[test]
    fn replies_go_to_their_requests_in_order() {
        let bytes = b"VALUE a 0 5\r\nEND\r\n\r\nEND\r\nSTORED\r\nEND\r\nSERVER_ERROR no\r\nCLIENT_ERROR a\r\nERROR\r\n";
        let outcomes =
            outcomes(&[GET, RequestKind::Set, GET, RequestKind::Set, GET, RequestKind::Set], bytes).expect("in step");
        assert_eq!(
            outcomes,
            [
                "0 Values { hits: 1 }",
                "1 Stored",
                "2 Values { hits: 0 }",
                &format!("3 Failed({:?})", b"no"),
                &format!("4 Refused({:?})", b"a"),
                "5 Refused([])",
            ]
        );
    }

    #[test]
    fn what_answers_nothing_is_out_of_step() {
        for (requests, bytes) in [
            (&[][..], &b"STORED\r\n"[..]),
            (&[GET], b"STORED\r\n"),
            (&[RequestKind::Set], b"END\r\n"),
            (&[RequestKind::Set], b"HTTP/1.0 400 Bad Request\r\n"),
            (&[GET], b"VALUE a 0 0\r\n\r\nVALUE a 0 0\r\n\r\nVALUE a 0 0\r\n\r\n"),
        ] {
            assert_eq!(outcomes(requests, bytes), Err(ProtocolViolation), "{}", bytes.escape_ascii());
        }
    }

    #[test]
    fn what_is_given_up_is_handed_back() {
        let mut replies = replies(&[GET, RequestKind::Set]);
        replies.parse(b"VALUE a 0 0\r\n\r\n", |_, _| panic!("not complete")).expect("in step");
        assert_eq!((replies.len(), replies.oldest().map(|oldest| oldest.due)), (2, Some(0)));
        assert_eq!(replies.abort_all().map(|oldest| oldest.due).collect::<Vec<_>>(), [0, 1]);
        // The value that came belongs to nothing that follows.
        replies.expect(GET, 7, 7);
        let mut hits = None;
        replies.parse(b"END\r\n", |_, outcome| hits = Some(format!("{outcome:?}"))).expect("in step");
        assert_eq!(hits.as_deref(), Some("Values { hits: 0 }"));
    }
}
