//! Fuzzes the binary request parser. Every step must keep its documented bounds, splitting the input must change
//! nothing, and every command must be answerable.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use memring_protocol::binary::{
    BINARY_HEADER_BYTES, BinaryResponder, BinaryStep, FastRequest, MetaFlagBuffer, SaslStep, parse, parse_cram_md5,
    parse_fast, parse_plain, parse_sasl,
};
use memring_protocol::key::KEY_BYTES_MAX;
use memring_protocol::text::{Command, ErrorReply, MetaCode, MetaReplyFields, Response, TextLimits, meta_line};

/// Small, so that short inputs reach them.
const LIMITS: TextLimits = TextLimits { item_bytes_max: 300, get_line_bytes_max: 20 * 1024 };

/// The longest that stands before a value: header, extras and key as their lengths can say.
const BEFORE_VALUE_MAX: usize = BINARY_HEADER_BYTES + u8::MAX as usize + u16::MAX as usize;

fuzz_target!(|bytes: &[u8]| {
    check_login(bytes);
    let mut rest = bytes;
    loop {
        let mut words = MetaFlagBuffer::new();
        let taken = match parse(rest, &LIMITS, &mut words) {
            BinaryStep::Incomplete { needed } => {
                assert!(needed > rest.len(), "enough, yet incomplete");
                assert!(needed <= BEFORE_VALUE_MAX + LIMITS.item_bytes_max, "waits for more than an item");
                return;
            }
            BinaryStep::Close => return,
            BinaryStep::Command { consumed, command } => {
                check_pieces(&rest[..consumed], &command);
                check_answers(&rest[..consumed], &command);
                if parse_fast(&rest[..consumed]).is_some_and(|fast| matches!(fast, FastRequest::Get(_))) {
                    assert!(matches!(command, Command::Get { .. }), "{command:?}");
                }
                consumed
            }
            BinaryStep::TooLarge { consumed, swallow, key, .. } => {
                assert!((1..=KEY_BYTES_MAX).contains(&key.to_key().as_bytes().len()));
                assert!(KEY_BYTES_MAX + swallow > LIMITS.item_bytes_max, "refused below the limit");
                consumed.saturating_add(swallow)
            }
            BinaryStep::Refused { closes: true, .. } => return,
            BinaryStep::Refused { consumed, swallow, .. } => consumed.saturating_add(swallow),
        };
        assert!(taken >= BINARY_HEADER_BYTES, "no progress");
        let Some(next) = rest.get(taken..) else { return };
        rest = next;
    }
});

/// The same bytes from a client that has to log in first.
fn check_login(bytes: &[u8]) {
    match parse_sasl(bytes) {
        SaslStep::Incomplete { needed } => assert!(needed > bytes.len() && needed <= BINARY_HEADER_BYTES + 16 * 1024),
        SaslStep::Start { consumed, message, .. } | SaslStep::Continue { consumed, message } => {
            assert!(consumed >= BINARY_HEADER_BYTES && consumed <= bytes.len());
            assert!(parse_plain(message).is_none_or(|(user, _)| !user.contains(&0)));
            assert!(parse_cram_md5(message).is_none_or(|(user, _)| message.starts_with(user)));
        }
        SaslStep::Invalid { consumed } => assert!(consumed >= BINARY_HEADER_BYTES && consumed <= bytes.len()),
        SaslStep::List | SaslStep::Version | SaslStep::Other | SaslStep::Close => {}
    }
}

/// A part is no command, and what follows one changes nothing.
fn check_pieces(frame: &[u8], command: &Command<'_>) {
    let cut = frame.first().map_or(0, |_| usize::from(frame[1]) * frame.len() / 256);
    assert!(matches!(parse(&frame[..cut], &LIMITS, &mut MetaFlagBuffer::new()), BinaryStep::Incomplete { .. }));
    let longer = [frame, b"more"].concat();
    let mut words = MetaFlagBuffer::new();
    let again = parse(&longer, &LIMITS, &mut words);
    assert_eq!(again, BinaryStep::Command { consumed: frame.len(), command: command.clone() });
}

/// Every answer is whole frames that repeat the request's opaque bytes.
fn check_answers(frame: &[u8], command: &Command<'_>) {
    let responder = BinaryResponder::of(frame).expect("its header is there");
    let line = match command {
        Command::MetaSet { request, .. } | Command::MetaDelete(request) | Command::MetaArithmetic { request, .. } => {
            let fields = MetaReplyFields { token: Some(7), ..MetaReplyFields::default() };
            meta_line(MetaCode::Value(2), &request.echo(), &fields)
        }
        _ => meta_line(MetaCode::Miss, &Default::default(), &MetaReplyFields::default()),
    };
    let responses = [
        Response::Values { with_cas: true, values: Vec::new() },
        Response::Meta(line, Some(Bytes::from_static(b"12"))),
        Response::Stats(vec![("a".into(), "1".to_owned())]),
        Response::Failed(ErrorReply::ObjectTooLarge),
        Response::Unmet("too few".to_owned()),
        Response::Ok,
    ];
    for response in responses {
        let mut out = BytesMut::new();
        responder.encode_around(&response, &mut out, usize::MAX, |_, _| unreachable!("nothing is too long"));
        let mut rest = &out[..];
        while !rest.is_empty() {
            let body = u32::from_be_bytes(rest[8..12].try_into().expect("4 bytes")) as usize;
            assert!(rest[0] == 0x81 && rest[12..16] == frame[12..16]);
            rest = &rest[BINARY_HEADER_BYTES + body..];
        }
    }
}
