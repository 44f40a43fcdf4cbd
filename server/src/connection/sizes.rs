//! The memory that responses take while they wait, and which of their values need the large value budget.

use bytes::Bytes;
use memring_protocol::text::{Response, miss_line};

use super::pending::ReplyPart;
use crate::limits::large_values::PINNED_VALUE_BYTES_MIN;

/// Counts the values of a response that need the large value budget.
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

/// Returns the response with misses instead of the values for which `reserve` fails, or `None` if the command hides
/// misses.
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

/// Estimates the encoded size of a response, which is what it counts for while it waits.
pub(super) fn response_bytes(response: &Response) -> usize {
    /// An upper bound for the keywords and numbers of any line.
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
