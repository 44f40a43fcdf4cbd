//! How much room responses take: while they wait, and for what is sent from where it lies.
//!
//! Must not know who they are for.

use bytes::Bytes;
use memring_protocol::text::{Response, miss_line};

use super::pending::ReplyPart;
use crate::large::PINNED_VALUE_BYTES_MIN;

/// How many values of a response need room.
pub(super) fn pinned_values(response: &Response) -> usize {
    match response {
        Response::Values { values, .. } => values.iter().filter(|(_, item)| is_pinned(&item.value)).count(),
        Response::Meta(_, Some(value)) => usize::from(is_pinned(value)),
        _ => 0,
    }
}

pub(super) fn is_pinned(value: &Bytes) -> bool {
    value.len() >= PINNED_VALUE_BYTES_MIN
}

/// The same with misses in place of values that find no room; `None` if nobody is to be told that.
pub(super) fn with_misses(
    part: ReplyPart,
    response: &Response,
    mut reserve: impl FnMut(&Bytes) -> bool,
) -> Option<Response> {
    Some(match response {
        Response::Meta(line, Some(value)) if !reserve(value) => match part {
            ReplyPart::HidesMiss => return None,
            _ => Response::Meta(miss_line(line), None),
        },
        Response::Values { with_cas, values } => {
            let values = values.iter().filter(|(_, item)| reserve(&item.value)).cloned().collect();
            Response::Values { with_cas: *with_cas, values }
        }
        other => other.clone(),
    })
}

/// About how many bytes a response encodes to: what it costs while it waits.
pub(super) fn response_bytes(response: &Response) -> usize {
    /// Above the words and numbers of any line.
    const LINE_BYTES: usize = 96;
    match response {
        Response::Values { values, .. } => {
            LINE_BYTES + values.iter().map(|(key, item)| LINE_BYTES + key.len() + item.value.len()).sum::<usize>()
        }
        Response::Stats(stats) => stats.iter().map(|(name, value)| LINE_BYTES + name.len() + value.len()).sum(),
        Response::ServerError(text) | Response::Unmet(text) => LINE_BYTES + text.len(),
        Response::Meta(line, value) => LINE_BYTES + line.len() + value.as_ref().map_or(0, Bytes::len),
        Response::Blocks(bytes) | Response::Text(bytes) => LINE_BYTES + bytes.len(),
        _ => LINE_BYTES,
    }
}
