//! How far the copy of existing items has come. It proceeds by partitions, and `None` stands for their end.

use std::collections::VecDeque;

use memring_client::feed::Position;

use super::has_prefix;

#[derive(Default)]
pub(crate) struct CopyState {
    /// The target has the items of all partitions before this one.
    from: Option<usize>,
    /// The values that `from` takes once the target has passed these positions.
    marks: VecDeque<(Position, Option<usize>)>,
    /// Rises when the copy must begin again.
    round: u64,
    /// The prefixes that an earlier process has copied.
    complete_prefixes: Vec<String>,
}

impl CopyState {
    pub(super) fn resumed(from: Option<usize>, complete_prefixes: Vec<String>) -> Self {
        Self { from, complete_prefixes, ..Self::default() }
    }

    pub(super) fn restart(&mut self) {
        *self = Self { from: Some(0), round: self.round + 1, ..Self::default() };
    }

    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// The partition from which existing keys must be listed.
    pub(crate) fn unlisted_from(&self) -> Option<usize> {
        self.marks.back().map_or(self.from, |(_, partition)| *partition)
    }

    pub(super) fn was_copied(&self, key: &[u8]) -> bool {
        has_prefix(key, &self.complete_prefixes)
    }

    pub(super) fn on_listed(&mut self, watermark: Position, next: Option<usize>) {
        self.marks.retain(|(position, _)| *position != watermark);
        self.marks.push_back((watermark, next));
    }

    /// Returns the partition at which a new process would continue.
    pub(super) fn advance(&mut self, applied: Position) -> Option<usize> {
        while let Some((_, next)) = self.marks.pop_front_if(|(position, _)| *position < applied) {
            self.from = next;
        }
        self.from
    }
}
