//! A node's snapshot in the simulator: the engine's own sections, kept in memory from one run to the next.

use memring_engine::control::Control;
use memring_engine::now::Now;
use memring_engine::state::Shared;
use memring_engine::state::saved::{SectionLoader, SectionWriter};
use memring_engine::state::snapshot::{PageBuffer, SnapshotPage};

/// What `--data-dir` holds of a member's items.
#[derive(Clone, Debug, Default)]
pub struct DataDir {
    sections: Vec<SnapshotPage>,
    /// `None` as release 0.3.0 saves it.
    pub stop_record: Option<SnapshotPage>,
    feed_logs: Option<Vec<u8>>,
}

impl DataDir {
    pub(super) fn is_empty(&self) -> bool {
        self.sections.is_empty()
    }

    /// Saves the node's items, as at a planned stop.
    pub(super) fn save(&mut self, now: Now, shared: &Shared, control: &mut Control) {
        self.sections.clear();
        let Some(saved) = control.halt(now) else { return };
        self.feed_logs = shared.feed.export_logs(&saved);

        let writer = SectionWriter::new(shared, &saved);

        self.append(|sections| writer.put_stop(sections));
        for batch in shared.persistence().snapshot_batches() {
            self.append(|sections| writer.put_items(&batch, sections));
        }
        for partitions in writer.partition_batches() {
            self.append(|sections| writer.put_valueless(partitions, sections));
        }
        self.append(|sections| writer.put_marks(sections));
        self.stop_record = Some(writer.stop_record());
    }

    fn append(&mut self, encode: impl FnOnce(&mut PageBuffer)) {
        let mut sections = PageBuffer::default();
        encode(&mut sections);
        self.sections.extend(sections.finish().cloned());
    }

    /// Loads the items at a start. As in the server, the sections are read from the last to the second, and only once.
    pub(super) fn load(&mut self, shared: &Shared) {
        if let Some(logs) = self.feed_logs.take() {
            assert!(shared.feed.import_logs(&logs), "the node has written them");
        }

        let sections = std::mem::take(&mut self.sections);
        let Some((first, others)) = sections.split_first() else { return };
        if let Some(record) = self.stop_record.take() {
            shared.persistence().load_stop_record(&record.bytes).expect("the node has written it");
        }

        let loading = SectionLoader::new(shared, &first.bytes).expect("the node has written it");
        for section in others.iter().rev() {
            loading.load(&section.bytes, &section.value).expect("the node has written it");
        }
        // A file of values that has lost too much makes the node start empty.
        if let Err(error) = loading.finish(true) {
            shared.losses.report(error.cause(), error);
        }
    }
}
