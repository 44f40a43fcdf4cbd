//! `stats detail`: clients' commands by key prefix, once it is switched on.

use bytes::{BufMut, BytesMut};
use memring_protocol::text::{ErrorReply, Response};

use crate::state::Shared;
use crate::state::telemetry::PrefixCounts;

pub(super) fn respond(shared: &Shared, word: Option<&[u8]>) -> Response {
    match word {
        Some(b"on") => shared.telemetry.details.set_on(true),
        Some(b"off") => shared.telemetry.details.set_on(false),
        Some(b"dump") => return dump(shared),
        _ => return Response::Failed(ErrorReply::StatsDetailUsage),
    }
    Response::Ok
}

fn dump(shared: &Shared) -> Response {
    let mut out = BytesMut::new();
    shared.telemetry.details.each(|prefix, PrefixCounts { gets, hits, sets, deletes }| {
        out.put_slice(b"PREFIX ");
        out.put_slice(prefix);
        out.put_slice(format!(" get {gets} hit {hits} set {sets} del {deletes}\r\n").as_bytes());
    });
    out.put_slice(b"END\r\n");
    Response::Text(out.freeze())
}
