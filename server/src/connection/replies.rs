//! One connection's replies on their way out: in order, encoded and limited.
//!
//! Small replies form one run of bytes. A large value is sent from the store's memory, between two runs. Must not know
//! sockets, nor what replies say.

mod unsent;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use memring_engine::now::Mono;
use memring_protocol::binary::BinaryResponder as Request;
use memring_protocol::text::{ErrorReply, Response};

use super::buffer_pool::BufferPool;
use super::meter::{Meter, Payers};
use super::pending::{BinaryRequests, PendingReply, ReplyPart};
use super::pipeline::{Footprint, Pipeline};
use super::reply_filter::ReplyFilter;
use super::sizes::{is_pinned, pinned_values, response_bytes, with_misses};
use super::tls_records::RecordBoundaries;
use crate::client_socket::KeyPrefix;
use crate::large::{LARGE_VALUE_BYTES, LargeValueBudget, ReceivePermit, SendPermit};

/// Bytes of replies that are made together: room for two hundred of the largest items at the default `-I`. Large values count
/// although they are not copied; one reply may pass the limit.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// What is kept of output buffers for the next replies: with room for what fills a connection's output, a thread that sends
/// much asks for no memory.
pub(super) const SPARE_OUTPUT_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// `END` of a get that goes on with more keys: not sent.
const END: &[u8] = b"END\r\n";

/// The replies of one connection.
#[derive(Debug)]
pub(super) struct Replies {
    pipeline: Pipeline<PendingReply, Response>,
    /// What goes before `output`: large values, and what stands before each.
    pieces: VecDeque<Piece>,
    pieces_bytes: usize,
    output: BytesMut,
    pool: Rc<BufferPool<BytesMut>>,
    large: Arc<LargeValueBudget>,
    /// Room of large values that were received, until the requests of these numbers are answered.
    permits: Vec<(u64, ReceivePermit)>,
    /// How many bytes the client may owe us before no more requests are taken.
    output_limit: usize,
    /// A part of a long get failed: its error was the whole answer, and the parts behind it are dropped.
    skipping: bool,
    /// Whether requests may be answered straight into the output: neither is a part skipped, nor does a key get shorter.
    is_direct: bool,
    filter: Option<Box<ReplyFilter>>,
    /// What is asked by the binary protocol, if the client speaks that.
    binary: Option<Box<BinaryRequests>>,
    /// Only with TLS.
    records: Option<Box<RecordBoundaries>>,
}

/// Bytes that are sent from where they lie.
#[derive(Debug)]
struct Piece {
    bytes: Bytes,
    /// Given back with it.
    permit: Option<SendPermit>,
}

impl Replies {
    pub(super) fn new(large: Arc<LargeValueBudget>, pool: Rc<BufferPool<BytesMut>>) -> Self {
        Self {
            pipeline: Pipeline::new(),
            pieces: VecDeque::new(),
            pieces_bytes: 0,
            output: BytesMut::new(),
            pool,
            large,
            permits: Vec::new(),
            output_limit: OUTPUT_BYTES_MAX,
            skipping: false,
            is_direct: true,
            filter: None,
            binary: None,
            records: None,
        }
    }

    /// From now on the client speaks the binary protocol.
    pub(super) fn set_binary(&mut self) {
        self.binary = Some(Box::default());
    }

    /// The next request that is begun, passed or rejected is this one of the binary protocol.
    pub(super) fn set_next_request(&mut self, request: Option<Request>) {
        self.binary.iter_mut().for_each(|requests| requests.next = request.clone());
    }

    /// Counts the bytes of all replies from now on, if those are limited, and cuts this prefix from their keys.
    pub(super) fn set_filter(&mut self, are_limited: bool, port_prefix: Option<KeyPrefix>) {
        self.filter = ReplyFilter::new(are_limited.then(|| Meter::new(self.pipeline.next_reply())), port_prefix);
        self.set_skipping(self.skipping);
    }

    fn set_skipping(&mut self, skipping: bool) {
        self.skipping = skipping;
        self.is_direct = !skipping && !self.filter.as_ref().is_some_and(|filter| filter.strips_prefix());
    }

    /// Says who pays for the replies from the next request on.
    pub(super) fn charge(&mut self, now: Mono, payers: Payers) {
        if let Some(filter) = &mut self.filter {
            filter.charge(now, self.pipeline.next_sequence(), payers);
        }
    }

    /// The number that the next request gets.
    pub(super) fn next_sequence(&self) -> u64 {
        self.pipeline.next_sequence()
    }

    /// Whether nothing is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.pipeline.is_idle()
    }

    /// How many requests wait for their answers.
    pub(super) fn in_flight(&self) -> usize {
        self.pipeline.in_flight()
    }

    /// Whether the client owes us reading.
    pub(super) fn is_full(&self) -> bool {
        self.unsent() + self.pipeline.waiting_bytes() >= self.output_limit
    }

    /// From how many bytes on it does.
    pub(super) fn output_limit(&self) -> usize {
        self.output_limit
    }

    /// Says from how many bytes on it does.
    pub(super) fn set_output_limit(&mut self, bytes: usize) {
        self.output_limit = bytes;
    }

    pub(super) fn may_start(&self, footprint: &Footprint) -> bool {
        self.pipeline.may_start(footprint)
    }

    /// The client is owed the rest of a reply, and nothing else.
    pub(super) fn set_unsent(&mut self, release_buffer: BytesMut) {
        debug_assert!(self.unsent() == 0);
        self.output = release_buffer;
    }

    /// Has the replies to requests written straight into the output, those that are due, if nothing is in flight: returns
    /// how many were answered, as `answer` does, which leaves no more than their replies in the output.
    pub(super) fn write_direct(&mut self, answer: impl FnOnce(&mut BytesMut) -> usize) -> usize {
        if !self.is_direct || !self.pipeline.is_idle() {
            return 0;
        }
        self.acquire_buffer();
        let answered = answer(&mut self.output);
        (0..answered).for_each(|_| self.pipeline.skip_sequence());
        answered
    }

    /// As [`Replies::pass_together`], of one request, which may be a part of a get; whether it was answered.
    pub(super) fn write_direct_one(&mut self, part: ReplyPart, answer: impl FnOnce(&mut BytesMut) -> usize) -> bool {
        let before = self.output.len();
        let answered = self.write_direct(answer) == 1;
        if let Some(filter) = self.filter.as_mut().filter(|_| answered) {
            filter.count(self.output.len() - before);
        }
        if answered && part == ReplyPart::Some {
            self.cut_end();
        }
        answered
    }

    /// Gives memory that holds nothing back before a wait: what was to be said may have been said to nobody.
    pub(super) fn release_buffer(&mut self) {
        if self.output.is_empty() && self.output.capacity() > 0 {
            self.pool.put(std::mem::take(&mut self.output));
        }
    }

    /// Encodes the reply to a request that was answered at once while nothing was in flight.
    pub(super) fn push_immediate(&mut self, part: ReplyPart, response: &Response) {
        self.binary.iter_mut().for_each(|requests| requests.start_next());
        self.pipeline.skip_sequence();
        self.encode(part, response);
    }

    /// Notes a request whose answer will come.
    pub(super) fn start(&mut self, pending: PendingReply, footprint: Footprint) {
        self.binary.iter_mut().for_each(|requests| requests.start_next());
        self.pipeline.start(pending, footprint);
    }

    /// Puts an error of ours in its place.
    pub(super) fn reject(&mut self, error: ErrorReply) {
        self.push_ready(Response::Failed(error));
    }

    /// Puts an answer of ours in its place.
    pub(super) fn push_ready(&mut self, response: Response) {
        self.binary.iter_mut().for_each(|requests| requests.start_next());
        let bytes = response_bytes(&response);
        let pending = PendingReply { part: ReplyPart::Whole, label: None, started: Mono(0) };
        self.pipeline.push_answered(pending, response, bytes);
        self.encode_ready();
    }

    /// Takes an answer in; `None` if nobody waits for it.
    pub(super) fn answer(&mut self, sequence: u64, response: Response) -> Option<PendingReply> {
        if !self.permits.is_empty() {
            self.permits.retain(|(number, _)| *number != sequence);
        }
        let bytes = response_bytes(&response);
        let awaited = self.pipeline.answer(sequence, response, bytes);
        self.encode_ready();
        awaited
    }

    /// Keeps the room of a request's value until that is answered: until then it may not be the store's yet.
    pub(super) fn hold_permit(&mut self, sequence: u64, permit: ReceivePermit) {
        if self.pipeline.awaits(sequence) {
            self.permits.push((sequence, permit));
        }
    }

    /// Whether there is a value to send that has taken room for that.
    pub(super) fn sends_pinned(&self) -> bool {
        self.pieces.iter().any(|piece| piece.permit.is_some())
    }

    fn encode_ready(&mut self) {
        while let Some((pending, response)) = self.pipeline.take_next() {
            self.encode(pending.part, &response);
            self.note_encoded();
        }
    }

    fn encode(&mut self, part: ReplyPart, response: &Response) {
        if self.filter.is_some() {
            self.encode_filtered(part, response);
        } else {
            self.encode_part(part, response);
        }
    }

    #[inline(never)]
    fn encode_filtered(&mut self, part: ReplyPart, response: &Response) {
        let before = self.unsent();
        let stripped = self.filter.as_ref().and_then(|filter| filter.strip_prefix(response));
        self.encode_part(part, stripped.as_ref().unwrap_or(response));
        let bytes = self.unsent() - before;
        if let Some(filter) = &mut self.filter {
            filter.count(bytes);
        }
    }

    fn encode_part(&mut self, part: ReplyPart, response: &Response) {
        let request = self.binary.as_mut().and_then(|requests| requests.take());
        if part == ReplyPart::Quiet {
            return;
        }
        let was_skipping = self.skipping;
        if part == ReplyPart::Last {
            self.set_skipping(false);
        }
        if was_skipping {
            return;
        }
        if pinned_values(response) == 0 {
            self.put(request.as_ref(), response, &mut Vec::new());
        } else if !self.put_pinned(part, request.as_ref(), response) {
            return;
        }
        if part == ReplyPart::Some {
            if matches!(response, Response::Values { .. } | Response::Blocks(_)) {
                self.cut_end();
            } else {
                self.set_skipping(true);
            }
        }
    }

    /// Takes back the end of a get's answer: more of it follows.
    fn cut_end(&mut self) {
        let end = self.output.len() - END.len();
        debug_assert_eq!(&self.output[end..], END);
        self.output.truncate(end);
    }

    /// Memory for what is put into the output.
    fn acquire_buffer(&mut self) {
        if self.output.capacity() == 0 {
            self.output = self.pool.take();
        }
    }

    /// Puts a reply behind all that is to be sent. `rooms` are those of its values that need some, the first one last.
    fn put(&mut self, request: Option<&Request>, response: &Response, permits: &mut Vec<SendPermit>) {
        self.acquire_buffer();
        let Self { pieces, pieces_bytes, .. } = self;
        let push_large = |output: &mut BytesMut, value: &Bytes| {
            let before = output.split().freeze();
            *pieces_bytes += before.len() + value.len();
            pieces.push_back(Piece { bytes: before, permit: None });
            let permit = if is_pinned(value) { permits.pop() } else { None };
            pieces.push_back(Piece { bytes: value.clone(), permit });
        };
        match request {
            None => response.encode_around(&mut self.output, LARGE_VALUE_BYTES, push_large),
            Some(request) => request.encode_around(response, &mut self.output, LARGE_VALUE_BYTES, push_large),
        }
    }

    /// Puts a reply with values that need room; those that find none are told to be missing, as from a cache that has had
    /// to drop them: every client can go on from a miss, and few from an error. False if nobody is to be told that.
    #[cold]
    fn put_pinned(&mut self, part: ReplyPart, request: Option<&Request>, response: &Response) -> bool {
        let large = Arc::clone(&self.large);
        let mut permits = Vec::new();
        let reserve = |value: &Bytes| {
            let permit = if is_pinned(value) { large.try_reserve_send(value) } else { return true };
            let found = permit.is_some();
            permits.extend(permit);
            if !found {
                large.missed.increment();
            }
            found
        };
        let Some(reduced) = with_misses(part, response, reserve) else { return false };
        permits.reverse();
        self.put(request, &reduced, &mut permits);
        true
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::entry::{Expiry, Item, ItemMarks};
    use memring_protocol::text::MetaLine;

    use super::*;
    use crate::large::PINNED_VALUE_BYTES_MIN;

    fn values(key: &'static str) -> Response {
        large_values(key, Bytes::from_static(b"v"))
    }

    fn large_values(key: &'static str, value: Bytes) -> Response {
        let item = Item { value, flags: 0, cas: 1, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
        Response::Values { with_cas: false, values: vec![(Bytes::from_static(key.as_bytes()), item)] }
    }

    fn pending(part: ReplyPart) -> PendingReply {
        PendingReply { part, label: None, started: Mono(0) }
    }

    fn replies(permit: usize) -> Replies {
        Replies::new(LargeValueBudget::new(permit, 0), Rc::new(BufferPool::new(SPARE_OUTPUT_BYTES_MAX)))
    }

    /// Takes all there is to send, `most` bytes a write.
    fn drain(replies: &mut Replies, most: usize) -> Vec<u8> {
        let mut sent = Vec::new();
        while replies.unsent() > 0 {
            let bytes = replies.slices(usize::MAX).iter().flat_map(|slice| slice.to_vec()).collect::<Vec<u8>>();
            let count = bytes.len().min(most);
            sent.extend_from_slice(&bytes[..count]);
            assert!(replies.next_piece().starts_with(&bytes[..count.min(replies.next_piece().len())]));
            replies.sent(count);
        }
        assert!(replies.is_contiguous() && replies.large.sent_bytes() == 0);
        sent
    }

    /// Starts requests of these parts, answers them from the last to the first, and returns what is sent.
    fn check(requests: Vec<(ReplyPart, Response)>, expected: &str) {
        let mut replies = replies(0);
        for (part, _) in &requests {
            replies.start(pending(*part), Footprint::Nothing);
        }
        for (sequence, (_, response)) in requests.into_iter().enumerate().rev() {
            assert!(replies.answer(sequence as u64, response).is_some());
        }
        assert!(replies.is_idle() && !replies.skipping);
        assert_eq!(replies.output().escape_ascii().to_string(), expected.escape_default().to_string());
    }

    #[test]
    fn replies_are_sent_in_order_and_quiet_ones_not_at_all() {
        check(
            vec![
                (ReplyPart::Whole, Response::Stored),
                (ReplyPart::Quiet, Response::NotFound),
                (ReplyPart::Whole, values("a")),
            ],
            "STORED\r\nVALUE a 0 1\r\nv\r\nEND\r\n",
        );
    }

    #[test]
    fn replies_to_different_records_are_cut_apart_however_late_they_come() {
        let mut replies = replies(0);
        let cuts = |replies: &Replies| replies.record_cuts().collect::<Vec<_>>();
        replies.push_immediate(ReplyPart::Whole, &Response::Ok);
        replies.end_record();
        // Two requests, one without a reply, half a request, and one more.
        for record in [&[ReplyPart::Whole, ReplyPart::Whole][..], &[ReplyPart::Quiet], &[], &[ReplyPart::Whole]] {
            record.iter().for_each(|part| replies.start(pending(*part), Footprint::Nothing));
            replies.end_record();
        }
        for sequence in [4, 3, 1] {
            replies.answer(sequence, Response::Stored);
        }
        assert_eq!(cuts(&replies), [4]);
        replies.sent_records(3);
        replies.answer(2, Response::Stored);
        assert_eq!(cuts(&replies), [1, 17, 25]);
        replies.sent_records(17);
        assert_eq!((cuts(&replies), replies.output()), (vec![8], &b"STORED\r\n"[..]));
    }

    #[test]
    fn the_parts_of_a_get_are_one_answer() {
        check(
            vec![(ReplyPart::Some, values("a")), (ReplyPart::Some, values("b")), (ReplyPart::Last, values("c"))],
            "VALUE a 0 1\r\nv\r\nVALUE b 0 1\r\nv\r\nVALUE c 0 1\r\nv\r\nEND\r\n",
        );
    }

    #[test]
    fn a_connection_without_replies_keeps_no_buffer() {
        let mut replies = replies(0);
        for answered in [0, 1] {
            let answer = |out: &mut BytesMut| {
                out.extend_from_slice(&[b'x'; 100_000]);
                out.clear();
                answered
            };
            assert_eq!(replies.write_direct_one(ReplyPart::Whole, answer), answered == 1);
            assert!(replies.output.capacity() >= 100_000);
            replies.release_buffer();
            assert_eq!(replies.output.capacity(), 0);
        }
        replies.push_immediate(ReplyPart::Whole, &Response::Stored);
        replies.release_buffer();
        assert_eq!(replies.output(), b"STORED\r\n", "what is to be sent stays");
    }

    #[test]
    fn a_large_value_is_sent_from_where_it_lies() {
        let value = Bytes::from(vec![b'x'; LARGE_VALUE_BYTES + 1]);
        let line = MetaLine::from_slice(b"VA 65537\r\n");
        let text = std::str::from_utf8(&value).expect("text");
        let expected =
            format!("STORED\r\nVALUE a 0 65537\r\n{text}\r\nVALUE b 0 1\r\nv\r\nEND\r\nVA 65537\r\n{text}\r\nOK\r\n");
        for most in [999, 40_000, usize::MAX] {
            let mut replies = replies(0);
            replies.push_immediate(ReplyPart::Whole, &Response::Stored);
            assert!(replies.is_contiguous());
            replies.push_immediate(ReplyPart::Some, &large_values("a", value.clone()));
            replies.push_immediate(ReplyPart::Last, &values("b"));
            replies.push_immediate(ReplyPart::Whole, &Response::Meta(line.clone(), Some(value.clone())));
            replies.push_immediate(ReplyPart::Whole, &Response::Ok);
            assert_eq!(replies.unsent(), expected.len());
            assert_eq!(replies.slices(usize::MAX)[1].as_ptr(), value.as_ptr());
            assert!(drain(&mut replies, most) == expected.as_bytes(), "{most} bytes a write");
        }
    }

    #[test]
    fn a_value_that_exceeds_the_budget_is_a_miss() {
        let value = Bytes::from(vec![b'x'; PINNED_VALUE_BYTES_MIN]);
        let hit = || Response::Meta(MetaLine::from_slice(b"VA 1048576 f5 Oabc kkey\r\n"), Some(value.clone()));
        for (part, response, expected) in [
            (ReplyPart::Whole, large_values("a", value.clone()), "END\r\n"),
            (ReplyPart::Some, large_values("a", value.clone()), ""),
            (ReplyPart::Whole, hit(), "EN Oabc kkey\r\n"),
            (ReplyPart::HidesMiss, hit(), ""),
        ] {
            let mut replies = replies(PINNED_VALUE_BYTES_MIN);
            let other = replies.large.try_reserve_send(&Bytes::from(vec![b'y'; PINNED_VALUE_BYTES_MIN]));
            assert!(other.is_some());
            replies.push_immediate(part, &response);
            assert_eq!((replies.output(), replies.large.missed.value()), (expected.as_bytes(), 1), "{part:?}");
            drop(other);
            replies.push_immediate(part, &response);
            assert!(replies.unsent() > value.len() && replies.large.sent_bytes() == value.len());
            replies.sent(replies.unsent());
            assert_eq!(replies.large.sent_bytes(), 0);
        }
    }

    #[test]
    fn the_permit_of_a_value_is_held_until_its_request_is_answered() {
        let mut replies = replies(100);
        let large = Arc::clone(&replies.large);
        replies.push_immediate(ReplyPart::Whole, &Response::Stored);
        replies.hold_permit(0, large.try_reserve_receive(60).expect("there is room"));
        assert!(replies.permits.is_empty() && large.received_bytes() == 0);
        replies.start(pending(ReplyPart::Whole), Footprint::Nothing);
        replies.hold_permit(1, large.try_reserve_receive(60).expect("there is room"));
        assert!(!replies.permits.is_empty() && large.received_bytes() == 60);
        replies.answer(1, Response::Stored);
        assert!(replies.permits.is_empty() && large.received_bytes() == 0);
    }

    #[test]
    fn an_error_inside_a_get_ends_its_answer() {
        let error = || Response::ServerError("no".to_owned());
        check(
            vec![
                (ReplyPart::Some, values("a")),
                (ReplyPart::Some, error()),
                (ReplyPart::Some, values("b")),
                (ReplyPart::Last, values("c")),
                (ReplyPart::Whole, Response::Ok),
            ],
            "VALUE a 0 1\r\nv\r\nSERVER_ERROR no\r\nOK\r\n",
        );
        check(
            vec![(ReplyPart::Some, error()), (ReplyPart::Last, error()), (ReplyPart::Whole, Response::Ok)],
            "SERVER_ERROR no\r\nOK\r\n",
        );
    }
}
