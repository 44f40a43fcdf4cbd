//! The deletes and invalidations that wait for their repeat. They are packed, and have a limit of their own, so that
//! they never keep the mirror from reading new changes.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use memring_client::feed::{ChangeKind, Position};

use super::backlog::{Batch, Progress, Task};

/// Beyond this, the oldest are sent early. A key takes six bytes more than its length.
const REPEAT_BYTES_MAX: usize = 64 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Repeats {
    chunks: VecDeque<Chunk>,
    bytes: usize,
}

/// The keys of one batch.
struct Chunk {
    due: Duration,
    /// Where a new process finds these changes again.
    resume: Position,
    records: Bytes,
}

impl Repeats {
    pub(super) fn add(&mut self, due: Duration, resume: Position, tasks: &[(Bytes, Task)]) {
        let mut records = Vec::new();
        for (key, task) in tasks {
            records.put_u32(task.amount);
            records.put_slice(&[task.kind as u8, key.len() as u8]);
            records.put_slice(key);
        }

        if !records.is_empty() {
            self.bytes += size_of::<Chunk>() + records.len();
            self.chunks.push_back(Chunk { due, resume, records: records.into_boxed_slice().into() });
        }
    }

    pub(super) fn holds(&self) -> Progress {
        Progress::of_repeats(self.chunks.iter().map(|chunk| chunk.resume).min().unwrap_or(Position::END))
    }

    /// Adds due repeats to a batch, in the space that new changes have left. Returns how many are early.
    pub(super) fn fill(&mut self, now: Duration, batch: &mut Batch) -> u64 {
        let mut early = 0;
        while let Some(Chunk { due, resume, mut records }) =
            self.chunks.pop_front_if(|chunk| self.bytes > REPEAT_BYTES_MAX || (chunk.due <= now && !batch.is_full()))
        {
            self.bytes -= size_of::<Chunk>() + records.len();
            batch.holds = batch.holds.earliest(Progress::of_repeats(resume));

            while records.has_remaining() {
                let amount = records.get_u32();
                let kind = ChangeKind::ALL[usize::from(records.get_u8())];
                let key_len = records.get_u8().into();

                batch.add(records.split_to(key_len), Task { kind, is_repeat: true, ..Task::copy(amount) });
                early += u64::from(due > now);
            }
        }
        early
    }
}
