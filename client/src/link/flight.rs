//! The requests in flight on one connection: encodes them, and matches reply lines to them in order.
//!
//! If a caller was dropped, its answer is read and discarded, so that the next answer goes to the next caller.

use std::collections::VecDeque;

use bytes::BytesMut;
use memring_protocol::text::{ReplyLine, encode_get};

use super::coalesce::GetBatch;
use super::queue::{AnswerSender, AnswerValidator, Job, LinkRequest};
use crate::error::Error;
use crate::wire::answer::{Answer, PartialAnswer, refusal};

#[derive(Debug)]
struct SentRequest {
    /// The offset of its first byte in the connection's output stream.
    start: u64,
    kind: RequestKind,
}

#[derive(Debug)]
enum RequestKind {
    Batch { batch: Box<GetBatch>, waiting: Vec<AnswerSender> },
    Single { partial: PartialAnswer, validator: AnswerValidator, reply_to: AnswerSender },
}

impl RequestKind {
    /// Sends a `result()` to each caller that waits for this request, and returns the number of callers.
    fn answer(self, result: &mut dyn FnMut() -> Result<Answer, Error>) -> usize {
        match self {
            Self::Batch { waiting, .. } => {
                let count = waiting.len();
                // A caller that has gone needs no answer.
                waiting.into_iter().for_each(|reply_to| drop(reply_to.send(result())));
                count
            }
            Self::Single { reply_to, .. } => {
                let _ = reply_to.send(result());
                1
            }
        }
    }
}

/// All open requests in the order of sending.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    due: VecDeque<SentRequest>,
    /// The total number of bytes encoded so far.
    bytes_encoded: u64,
}

impl InFlight {
    pub(crate) fn is_empty(&self) -> bool {
        self.due.is_empty()
    }

    /// Encodes requests into `out`. Requests that are queued at the same time have no order, so the reads go last,
    /// merged into multi-gets.
    pub(crate) fn encode(&mut self, jobs: impl IntoIterator<Item = Job>, out: &mut BytesMut) {
        let mut batches: Vec<(Box<GetBatch>, Vec<AnswerSender>)> = Vec::new();
        for Job { request, reply_to } in jobs {
            match request {
                LinkRequest::Read { keys, with_cas } => {
                    let last = batches.iter_mut().rev().find(|(batch, _)| batch.with_cas() == with_cas);
                    match last.filter(|(batch, _)| batch.has_capacity(with_cas, keys.len())) {
                        Some((batch, waiting)) => {
                            batch.add_reader(keys);
                            waiting.push(reply_to);
                        }
                        None => {
                            let mut batch = Box::new(GetBatch::new(with_cas));
                            batch.add_reader(keys);
                            batches.push((batch, vec![reply_to]));
                        }
                    }
                }
                LinkRequest::Encoded { bytes, expected, validator } => {
                    out.extend_from_slice(&bytes);
                    self.push(
                        bytes.len(),
                        RequestKind::Single { partial: PartialAnswer::new(expected), validator, reply_to },
                    );
                }
            }
        }
        for (batch, waiting) in batches {
            let before = out.len();
            encode_get(batch.keys(), batch.with_cas(), out);
            self.push(out.len() - before, RequestKind::Batch { batch, waiting });
        }
    }

    fn push(&mut self, bytes: usize, kind: RequestKind) {
        self.due.push_back(SentRequest { start: self.bytes_encoded, kind });
        self.bytes_encoded += bytes as u64;
    }

    /// Takes the next reply line. Returns how many requests it has completed.
    pub(crate) fn on_reply(&mut self, reply: ReplyLine<'_>) -> Result<usize, Error> {
        let Some(due) = self.due.front_mut() else {
            return Err(Error::OutOfProtocol("more answers than requests".to_owned()));
        };
        let answer = match &mut due.kind {
            RequestKind::Single { partial, validator, .. } => match partial.take(reply)? {
                None => return Ok(0),
                Some(answer) if validator.allows(&answer) => answer,
                Some(answer) => {
                    return Err(Error::OutOfProtocol(format!("{answer:?} does not answer the request")));
                }
            },
            RequestKind::Batch { batch, .. } => match reply {
                ReplyLine::Value { key, flags, cas, value } => {
                    let due = batch.on_value(key, flags, cas, value);
                    due.map_err(|_| Error::OutOfProtocol("a value that was not requested".to_owned()))?;
                    return Ok(0);
                }
                ReplyLine::End => return Ok(self.complete_batch()),
                other => match refusal(other) {
                    Some(answer) => answer,
                    None => return Err(Error::OutOfProtocol(format!("{other:?} where values were due"))),
                },
            },
        };
        let due = self.due.pop_front().expect("it was there");
        Ok(due.kind.answer(&mut || Ok(answer.clone())))
    }

    /// Sends the values of the completed batch at the front to its readers.
    fn complete_batch(&mut self) -> usize {
        let Some(SentRequest { kind: RequestKind::Batch { batch, waiting }, .. }) = self.due.pop_front() else {
            unreachable!("a line is due");
        };
        let count = waiting.len();
        for (reply_to, values) in waiting.into_iter().zip(batch.finish()) {
            let _ = reply_to.send(Ok(Answer::Values(values)));
        }
        count
    }

    /// Fails all requests after the connection was closed with `written` bytes sent. Requests that start after those
    /// bytes were certainly not applied. Returns the number of requests.
    pub(crate) fn fail(&mut self, written: u64, error: &Error) -> usize {
        let mut count = 0;
        for due in self.due.drain(..) {
            let is_unsent = due.start >= written;
            count += due.kind.answer(&mut || {
                Err(if is_unsent {
                    Error::NotSent("the connection closed before the request was written")
                } else {
                    error.duplicate()
                })
            });
        }
        self.bytes_encoded = 0;
        count
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use memring_protocol::text::{ReplyStep, parse_reply};
    use tokio::sync::oneshot;

    use super::*;
    use crate::wire::answer::AnswerForm;

    type Waiting = oneshot::Receiver<Result<Answer, Error>>;

    fn read(key: &'static str) -> (Job, Waiting) {
        let (reply_to, answer) = oneshot::channel();
        (
            Job {
                request: LinkRequest::Read { keys: [Bytes::from(key)].into_iter().collect(), with_cas: false },
                reply_to,
            },
            answer,
        )
    }

    fn encode(words: &'static str) -> (Job, Waiting) {
        let (reply_to, answer) = oneshot::channel();
        let validator = AnswerValidator::If(|answer| matches!(answer, Answer::Touched | Answer::Number(_)));
        (
            Job {
                request: LinkRequest::Encoded { bytes: Bytes::from(words), expected: AnswerForm::Line, validator },
                reply_to,
            },
            answer,
        )
    }

    /// What is said for jobs, and their receivers.
    fn bytes_encoded(flight: &mut InFlight, jobs: Vec<(Job, Waiting)>) -> (String, Vec<Waiting>) {
        let (jobs, waiting): (Vec<Job>, Vec<Waiting>) = jobs.into_iter().unzip();
        let mut out = BytesMut::new();
        flight.encode(jobs, &mut out);
        (String::from_utf8_lossy(&out).into_owned(), waiting)
    }

    fn hear(flight: &mut InFlight, mut replies: &[u8]) -> Result<usize, Error> {
        let mut reply_to = 0;
        while let ReplyStep::Reply { consumed, reply } = parse_reply(replies) {
            reply_to += flight.on_reply(reply)?;
            replies = &replies[consumed..];
        }
        Ok(reply_to)
    }

    fn outcomes(waiting: Vec<Waiting>) -> Vec<String> {
        let describe = |mut answer: Waiting| match answer.try_recv() {
            Ok(Ok(Answer::Values(values))) => {
                values.iter().map(|value| value.bytes.escape_ascii().to_string()).collect()
            }
            Ok(Ok(answer)) => format!("{answer:?}"),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "nothing".to_owned(),
        };
        waiting.into_iter().map(describe).collect()
    }

    #[test]
    fn reads_that_wait_together_are_one_line_and_each_reader_has_its_own() {
        let mut flight = InFlight::default();
        let (words, waiting) =
            bytes_encoded(&mut flight, vec![read("a"), encode("touch t 1\r\n"), read("b"), read("a")]);
        assert_eq!(words, "touch t 1\r\nget a b\r\n");
        assert_eq!(hear(&mut flight, b"TOUCHED\r\nVALUE a 0 1\r\nA\r\nEND\r\n").unwrap(), 4);
        assert!(flight.is_empty());
        assert_eq!(outcomes(waiting), ["A", "Touched", "", "A"]);
    }

    #[test]
    fn a_caller_that_has_gone_does_not_shift_the_answers_of_others() {
        let mut flight = InFlight::default();
        let (_, mut waiting) = bytes_encoded(&mut flight, vec![encode("incr a 1\r\n"), encode("incr b 1\r\n")]);
        let (_, more) = bytes_encoded(&mut flight, vec![read("a")]);
        drop(waiting.remove(0));
        assert_eq!(hear(&mut flight, b"1\r\n2\r\nVALUE a 0 1\r\n1\r\nEND\r\n").unwrap(), 3);
        assert_eq!(outcomes(waiting), ["Number(2)"]);
        assert_eq!(outcomes(more), ["1"]);
    }

    #[test]
    fn a_refused_line_is_refused_to_all_of_its_readers() {
        let mut flight = InFlight::default();
        let (_, waiting) = bytes_encoded(&mut flight, vec![read("a"), read("b")]);
        hear(&mut flight, b"SERVER_ERROR out of memory\r\n").unwrap();
        assert_eq!(outcomes(waiting), ["Failed(\"out of memory\")", "Failed(\"out of memory\")"]);
    }

    #[test]
    fn an_answer_without_a_request_is_out_of_protocol() {
        for (key, replies) in [("a", &b"VALUE b 0 1\r\nB\r\n"[..]), ("a", b"STORED\r\n"), ("a", b"END\r\nEND\r\n")] {
            let mut flight = InFlight::default();
            let (_, _waiting) = bytes_encoded(&mut flight, vec![read(key)]);
            assert!(matches!(hear(&mut flight, replies), Err(Error::OutOfProtocol(_))), "{}", replies.escape_ascii());
        }
        let mut flight = InFlight::default();
        let (_, _waiting) = bytes_encoded(&mut flight, vec![encode("incr a 1\r\n")]);
        assert!(matches!(hear(&mut flight, b"DELETED\r\n"), Err(Error::OutOfProtocol(_))));
    }

    #[test]
    fn what_was_not_begun_when_a_connection_ends_was_certainly_not_done() {
        let mut flight = InFlight::default();
        let (words, waiting) =
            bytes_encoded(&mut flight, vec![encode("incr a 1\r\n"), encode("incr b 1\r\n"), read("c")]);
        assert_eq!(words.find("incr b"), Some(10));
        assert_eq!(flight.fail(11, &Error::Closed), 3);
        let unsent = "nothing was sent: the connection closed before the request was written";
        assert_eq!(outcomes(waiting), ["the server closed the connection", "the server closed the connection", unsent]);
    }
}
