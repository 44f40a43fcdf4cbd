//! Fuzzes the frames from a peer. Whatever decodes must be encodable, and splitting the input must change nothing.
#![no_main]

#[path = "../../../protocol/tests/round_trip/mod.rs"]
mod round_trip;

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use memring_messages::wire;
use memring_protocol::frame::{
    AckBatch, BorrowedMessage, DecodedFrame, FrameDecoder, FrameError, HEADER_BYTES, PREAMBLE_BYTES_MAX,
    ReadRequestRef, WIRE_VERSION, decode, decode_borrowed, decode_partial, decode_preamble, encode_preamble,
    upcoming_writes,
};
use memring_protocol::message::{Message, Request};

fuzz_target!(|bytes: &[u8]| {
    check_preamble(bytes);
    check_stream(bytes);
    check_fragments(bytes);
    check_borrowed(bytes);
    check_meaning(bytes);
    // Once more with a header that gets past the length and the version, so that most inputs reach a body.
    if bytes.len() >= HEADER_BYTES {
        let mut framed = bytes.to_vec();
        framed[..4].copy_from_slice(&((bytes.len() - HEADER_BYTES) as u32).to_le_bytes());
        framed[4] = WIRE_VERSION;
        check_preamble(&framed);
        check_stream(&framed);
        check_fragments(&framed);
        check_borrowed(&framed);
        check_meaning(&framed);
    }
});

/// The engine's message must keep its meaning when it is sent on.
fn check_meaning(bytes: &[u8]) {
    assert!(wire::decode_borrowed(bytes, |_| ()).err().is_none_or(|error| error.is_fatal()));
    if let Ok(Some((read, _))) = ReadRequestRef::decode(bytes) {
        let owned = memring_messages::Message::Request(read.id, wire::to_owned_read(&read));
        assert_eq!(wire::decode(&mut BytesMut::from(bytes)), Ok(Some(owned)));
    }

    let resend = |message| {
        let mut frame = BytesMut::new();
        let is_one_frame = matches!(wire::encode(message, &mut frame), Ok(None));
        is_one_frame.then(|| wire::decode(&mut frame).expect("it is valid").expect("it is complete"))
    };

    // The first trip drops what means nothing, such as a retry without an id.
    let Some(message) = wire::decode(&mut BytesMut::from(bytes)).ok().flatten().and_then(resend) else { return };
    assert!(resend(message.clone()).is_none_or(|again| again == message));
}

/// The receiver's memory budget in bytes. A server never grants more send credit than that.
const CAPACITY_BYTES: usize = 16 << 20;

/// Decodes all frames, including fragments. An incomplete message must hold no more bytes than were sent.
fn check_fragments(bytes: &[u8]) {
    let (mut streams, mut buffer) = (FrameDecoder::default(), BytesMut::from(bytes));
    loop {
        let before = buffer.len();
        match streams.decode(&mut buffer) {
            Ok(Some(DecodedFrame::Started(id, len))) if id.0 % 2 == 0 && len <= CAPACITY_BYTES => {
                assert!(streams.grant(id))
            }
            Ok(Some(DecodedFrame::Started(id, _))) => streams.deny(id),
            Ok(Some(_)) => {}
            Ok(None) => return check_direct(&mut streams, buffer),
            Err(error) if error.is_fatal() => return,
            Err(_) => {}
        }
        assert!(buffer.len() < before && streams.held_bytes() <= bytes.len());
    }
}

/// Completes the frame that the input ends in with zeros, if it can be read directly.
fn check_direct(decoder: &mut FrameDecoder, mut rest: BytesMut) {
    if decoder.begin_direct(&mut rest) {
        let (buffer, missing) = decoder.direct_buffer().expect("it has begun");
        assert!(rest.is_empty() && (1..=buffer.capacity() - buffer.len()).contains(&missing));
        buffer.resize(buffer.len() + missing, 0);
        assert_ne!(decoder.finish_direct(), Ok(None));
    }
}

/// Takes frame after frame, as a link does, after it has looked ahead for writes.
fn check_stream(bytes: &[u8]) {
    assert!(upcoming_writes(bytes).count() <= bytes.len() / HEADER_BYTES);
    let mut buffer = BytesMut::from(bytes);
    loop {
        let before = buffer.clone();
        let outcome = decode(&mut buffer);
        let consumed = before.len() - buffer.len();
        assert!(before.ends_with(&buffer), "more than the front was taken");
        match outcome {
            Ok(Some(message)) => {
                round_trip::check(message, &before[..consumed]);
                check_split(&before, consumed);
            }
            Ok(None) => {
                assert_eq!(consumed, 0);
                return;
            }
            Err(error) => {
                assert_eq!(
                    error.is_fatal(),
                    !matches!(error, FrameError::UnknownRequest { .. } | FrameError::UnknownMutation { .. })
                );
                if error.is_fatal() {
                    return;
                }
            }
        }
        assert!(consumed >= HEADER_BYTES);
    }
}

/// A borrowed message must equal the decoded one, and acknowledgements must survive a round trip.
fn check_borrowed(bytes: &[u8]) {
    assert!(decode_partial(bytes).err().is_none_or(|error| error.is_fatal()));

    match decode_borrowed(bytes) {
        Ok(Some((BorrowedMessage::Replicate(id, view), frame_len))) => {
            let message = Message::Request(id, Request::Replicate(view.to_replicate()));
            assert_eq!(decode(&mut BytesMut::from(&bytes[..frame_len])), Ok(Some(message)));
        }
        Ok(Some((BorrowedMessage::Compare(id, view), frame_len))) => {
            assert_eq!(view.versions().count(), view.len());
            let message = Message::Request(id, Request::Compare(view.to_request()));
            assert_eq!(decode(&mut BytesMut::from(&bytes[..frame_len])), Ok(Some(message)));
        }
        Ok(Some((BorrowedMessage::Acknowledgements(read), frame_len))) => {
            let (mut batch, mut again) = (AckBatch::default(), BytesMut::new());
            read.clone().for_each(|(id, acknowledgement)| batch.push(id, acknowledgement, &mut again));
            batch.flush(&mut again);
            // A batch reserves space for the longest record, so a full frame may be encoded again as two.
            assert!(again.len() <= frame_len + HEADER_BYTES, "a batch grew");
            let (mut rest, mut back) = (&again[..], Vec::new());
            while !rest.is_empty() {
                let Ok(Some((BorrowedMessage::Acknowledgements(records), len))) = decode_borrowed(rest) else {
                    panic!("not a batch")
                };
                back.extend(records);
                rest = &rest[len..];
            }
            assert!(back.into_iter().eq(read));
        }
        Ok(None) => {}
        Err(error) => assert!(error.is_fatal()),
    }
}

/// A frame that came in two pieces is the frame that came in one.
fn check_split(bytes: &[u8], frame_len: usize) {
    let split = usize::from(bytes[HEADER_BYTES - 1]) * frame_len / 256;
    let mut buffer = BytesMut::from(&bytes[..split]);
    assert_eq!(decode(&mut buffer), Ok(None));
    assert_eq!(&buffer[..], &bytes[..split]);
    buffer.extend_from_slice(&bytes[split..]);
    assert_eq!(decode(&mut buffer), decode(&mut BytesMut::from(bytes)));
    assert_eq!(buffer.len(), bytes.len() - frame_len);
}

fn check_preamble(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    match decode_preamble(&mut buffer) {
        Ok(Some(preamble)) => {
            let mut again = BytesMut::new();
            encode_preamble(&preamble, &mut again);
            assert!(again.len() <= bytes.len() - buffer.len(), "a preamble grew");
            assert_eq!(decode_preamble(&mut again), Ok(Some(preamble)));
        }
        Ok(None) => assert!(buffer == bytes && bytes.len() < PREAMBLE_BYTES_MAX),
        Err(error) => assert!(error.is_fatal()),
    }
}
