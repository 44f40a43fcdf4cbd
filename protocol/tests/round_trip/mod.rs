//! Checks that a decoded message survives a round trip. `tests/fuzz/targets/peer_frame.rs` includes this file too.

use std::slice;

use bytes::BytesMut;
use memring_protocol::frame::{ExpiryFormat, Extension, decode, encode_extended, encode_unfragmented};
use memring_protocol::key::Key;
use memring_protocol::message::{Message, Request};

/// Panics unless the message that was decoded from `frame` can be sent on unchanged, with the tokens of its keys.
pub(crate) fn check(mut message: Message, frame: &[u8]) {
    if has_key_tokens(frame) {
        for key in keys_of(&mut message) {
            assert!(has_key_and_token(frame, key), "{key:?} has a token that its frame lacks");
        }

        // A frame may have tokens although it is too large for the encoder to send any.
        if let Some(again) = with_key_tokens(&message) {
            assert_decodes_to(again, &message, frame.len());
        }

        // The decoder trusts tokens, so they may be wrong. It hashes the keys of a frame that has none.
        for key in keys_of(&mut message) {
            *key = Key::new(key.to_bytes()).expect("it was a key");
        }
    }

    let mut again = BytesMut::new();
    encode_unfragmented(&message, expiry_format(frame), &mut again).expect("what was decoded can be encoded");
    assert_decodes_to(again, &message, frame.len());
}

/// Encodes the message with the tokens of its keys. Returns `None` if the encoder sends no tokens with it.
pub(crate) fn with_key_tokens(message: &Message) -> Option<BytesMut> {
    let mut frame = BytesMut::new();
    let fragmented = encode_extended(message, &Extension::NONE.with_key_tokens(), &mut frame).expect("a valid message");

    (fragmented.is_none() && has_key_tokens(&frame)).then_some(frame)
}

fn assert_decodes_to(mut frame: BytesMut, message: &Message, frame_bytes_max: usize) {
    assert!(frame.len() <= frame_bytes_max, "a decoded message grew");
    assert_eq!(decode(&mut frame).expect("a frame").as_ref(), Some(message));
    assert!(frame.is_empty());
}

fn keys_of(message: &mut Message) -> &mut [Key] {
    match message {
        Message::Request(_, Request::Read(read)) => &mut read.keys,
        Message::Request(_, Request::Write(write)) => slice::from_mut(&mut write.key),
        Message::Request(_, Request::Replicate(replicate)) => slice::from_mut(&mut replicate.key),
        other => panic!("{other:?} cannot have tokens"),
    }
}

fn has_key_and_token(frame: &[u8], key: &Key) -> bool {
    let field = [&[key.len() as u8], key.as_bytes(), &key.digest().token().0.to_le_bytes()].concat();
    frame.windows(field.len()).any(|bytes| bytes == field)
}

/// Whether a frame has the flag 0x0100, which says that a token follows each key.
fn has_key_tokens(frame: &[u8]) -> bool {
    frame[7] & 0x01 != 0
}

/// The format of expiry times in a frame. The millisecond kinds have bit 0x40.
fn expiry_format(frame: &[u8]) -> ExpiryFormat {
    if frame[5] & 0x40 == 0 { ExpiryFormat::Seconds } else { ExpiryFormat::Milliseconds }
}
