//! Continues the logs of a node's last run after a graceful restart. At consistency level one no other node need have
//! logged its writes, so a mirror that restarts at the same time would otherwise find a gap.
//!
//! The logs count only together with the saved items of the same stop: if those are outdated, the node has taken writes
//! in another run since. Until the control thread has decided that, the node serves no changes.
//!
//! ```text
//! memring snapshot feed 1\n
//! CRC32 of the rest (u32), codec of Header, the records of each log in the layout of `log.rs`
//! ```

use bytes::{Buf, BufMut};
use memring_protocol::codec;
use memring_protocol::entry::UnixMillis;
use memring_protocol::feed::{Position, Topic};
use memring_protocol::ring::{RingConfig, RingId};
use serde::{Deserialize, Serialize};

use super::history::{MemberHistory, SavedHistory};
use super::log::Log;
use super::{EarlierRun, Feed};
use crate::state::saved::SavedCopies;

const HEAD: &[u8] = b"memring snapshot feed 1\n";

/// The newest part of each log that is saved, so that a stop stays short. That is about 250,000 changes.
const SAVED_LOG_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct Header {
    ring: RingId,
    stopped_at: UnixMillis,
    history: SavedHistory,
    /// By topic.
    logs: [Option<LogHeader>; 2],
}

#[derive(Serialize, Deserialize)]
struct LogHeader {
    subscribed_until: u64,
    since: u64,
    has_overflowed: bool,
    record_bytes: usize,
}

impl Feed {
    /// More than [`Feed::export_logs`] can return.
    pub const EXPORTED_LOGS_BYTES_MAX: usize = 3 * SAVED_LOG_BYTES_MAX;

    /// Returns the logs as the content of a file, if there are any. The node must take no more writes.
    pub fn export_logs(&self, stop: &SavedCopies) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let history = state.history.as_ref()?.to_saved();

        let mut records = Vec::new();
        let logs = Topic::ALL.map(|topic| {
            let subscribed_until = state.subscribed_until[topic as usize]?.0;
            let tail = state.logs[topic as usize].as_ref()?.tail(SAVED_LOG_BYTES_MAX);

            records.extend_from_slice(&tail.records);
            let (since, has_overflowed) = (tail.since.0, tail.has_overflowed);
            Some(LogHeader { subscribed_until, since, has_overflowed, record_bytes: tail.records.len() })
        });

        let mut body = Vec::new();
        codec::encode(&Header { ring: state.ring?, stopped_at: stop.at, history, logs }, &mut body).ok()?;
        body.extend(records);

        let mut file = HEAD.to_vec();
        file.put_u32_le(crc32fast::hash(&body));
        file.extend(body);
        Some(file)
    }

    /// Takes what [`Feed::export_logs`] has returned, before the node serves. Returns false if the bytes are damaged,
    /// or have another format.
    pub fn import_logs(&self, file: &[u8]) -> bool {
        let Some((header, mut records)) = decode(file) else { return false };

        let mut logs = [None, None];
        for (log, saved) in logs.iter_mut().zip(&header.logs) {
            let Some(saved) = saved else { continue };
            let Some(own) = records.split_off(..saved.record_bytes) else { return false };

            *log = Log::restore(Position(saved.since), saved.has_overflowed, own, self.log_bytes_max);
            if log.is_none() {
                return false;
            }
        }

        // The new logs must begin with the first write, even if no peer has announced the subscription yet.
        let mut state = self.state.lock();
        for (topic, saved) in Topic::ALL.into_iter().zip(&header.logs) {
            if let Some(saved) = saved {
                self.subscribe(&mut state, topic, Position(saved.subscribed_until));
            }
        }

        let Header { ring, stopped_at, history, .. } = header;
        state.earlier_run = Some(EarlierRun { ring, stopped_at, history: MemberHistory::restore(history), logs });
        true
    }

    /// Whether it is still open if the logs of the last run count.
    pub(crate) fn awaits_earlier_run(&self) -> bool {
        self.state.lock().earlier_run.is_some()
    }

    /// Puts the logs of the last run before those of this one, if they belong to this stop, which was the node's last.
    pub(crate) fn continue_earlier_run(&self, now: UnixMillis, stop: &SavedCopies, config: &RingConfig) {
        let mut state = self.state.lock();
        let Some(EarlierRun { ring, stopped_at, mut history, logs }) = state.earlier_run.take() else { return };

        let is_same_stop = ring == config.ring_id && stopped_at == stop.at;
        if !is_same_stop || !history.resume(Position::at(now.0), config) {
            return;
        }

        state.history = Some(history);
        for (topic, earlier) in Topic::ALL.into_iter().zip(logs) {
            if let Some(earlier) = earlier.filter(|_| state.subscribed_until[topic as usize].is_some()) {
                state.log(Position::at(now.0), topic).prepend(earlier, self.log_bytes_max);
            }
        }
    }

    pub(crate) fn discard_earlier_run(&self) {
        self.state.lock().earlier_run = None;
    }
}

/// Returns the header, and the records that follow it.
fn decode(file: &[u8]) -> Option<(Header, &[u8])> {
    let mut rest = file.strip_prefix(HEAD)?;
    let checksum = rest.try_get_u32_le().ok()?;
    if crc32fast::hash(rest) != checksum {
        return None;
    }

    let header = codec::decode(&mut rest).ok()?;
    Some((header, rest))
}
