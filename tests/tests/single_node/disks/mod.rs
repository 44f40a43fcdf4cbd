//! A node alone with a disk, which is a vector here. What comes back is what went there, whatever becomes of the disk.

mod policy;
mod requests;
mod restarts;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use memring_cluster::now::{Mono, Now};
use memring_engine::disk::{self, DiskFile, DiskScan, DiskWriter};
use memring_engine::state::{Settings, Shared};
use memring_engine::worker::Worker;
use memring_protocol::key::Key;
use memring_protocol::text::Response;
use memring_store::disk::{DiskConfig, DiskStats, DiskTier, LoadOutcome};
use parking_lot::Mutex;

use super::{START, SingleNode, found_on};

/// Disk space for about 1,800 values, and memory for 150.
const CONFIG: DiskConfig = DiskConfig {
    segment_bytes: 128 << 10,
    segments: 64,
    value_bytes_min: 512,
    ttl_min_s: 10,
    waiting_bytes_max: 256 << 10,
};

const VALUE_BYTES: usize = 4000;

struct File {
    bytes: Mutex<Vec<u8>>,
    /// Writes that end behind this offset fail so.
    fails: Mutex<Option<(u64, ErrorKind)>>,
}

impl File {
    fn of(mut bytes: Vec<u8>, config: DiskConfig) -> Arc<Self> {
        bytes.resize(config.file_bytes() as usize, 0);
        Arc::new(Self { bytes: bytes.into(), fails: None.into() })
    }
}

impl DiskFile for File {
    fn name(&self) -> &str {
        "a vector"
    }

    fn read(&self, offset: u64, len: usize, into: &mut Vec<u8>) -> io::Result<()> {
        into.extend_from_slice(&self.bytes.lock()[offset as usize..][..len]);
        Ok(())
    }

    fn write(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let bytes = parts.concat();
        if let Some((_, kind)) = self.fails.lock().filter(|(end, _)| offset + bytes.len() as u64 > *end) {
            return Err(kind.into());
        }
        self.bytes.lock()[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// One run of the node.
struct Run {
    alone: SingleNode,
    tier: Arc<DiskTier>,
    file: Arc<File>,
    writer: DiskWriter,
    found: DiskScan,
}

impl Run {
    fn new() -> Self {
        Self::on(File::of(Vec::new(), CONFIG))
    }

    fn on(file: Arc<File>) -> Self {
        Self::with(super::settings(), CONFIG, file)
    }

    fn with(settings: Settings, config: DiskConfig, file: Arc<File>) -> Self {
        let mut run = Self::without_ring(settings, config, file);
        (_, _, run.alone.now) = found_on(Arc::clone(&run.alone.shared), START);
        run
    }

    fn without_ring(settings: Settings, config: DiskConfig, file: Arc<File>) -> Self {
        // Each run has a seed of its own, as each process has.
        thread_local!(static RUNS: AtomicU64 = const { AtomicU64::new(0) });
        let shared = Shared::new(Settings { seed: RUNS.with(|runs| runs.fetch_add(2, Ordering::Relaxed)), ..settings });
        let (tier, now) =
            (shared.store.disk_values().use_disks(&[config]).remove(0), Now { mono: Mono(0), cluster: START });
        let mut writer = DiskWriter::new(Arc::clone(&shared), Arc::clone(&tier), file.clone());
        let found = writer.open(now.mono, START, |_, _| true).expect("nobody calls it off");
        let alone = SingleNode { node: Worker::new(Arc::clone(&shared), 0), shared, now, requests: 0 };
        Self { alone, tier, file, writer, found }
    }

    /// A planned stop.
    fn stop(mut self) -> Arc<File> {
        self.writer.write_out(self.alone.now, |_, _| true);
        assert_eq!(self.writer.close(self.alone.now, |_, _| true).expect("it is written"), 0);
        self.file
    }

    /// A request that must not need the disk.
    fn request(&mut self, line: &str) -> Response {
        self.alone.request(&format!("{line}\r\n")).0
    }

    fn set_unwritten(&mut self, key: &str) {
        assert_eq!(self.request(&format!("set {key} 7 0 {VALUE_BYTES}\r\n{}", value_of(key))), Response::Stored);
    }

    fn set(&mut self, key: &str) {
        self.set_unwritten(key);
        self.writer.work(self.alone.now);
    }

    fn fill(&mut self, prefix: &str, numbers: Range<usize>) {
        numbers.for_each(|number| self.set(&format!("{prefix}{number}")));
    }

    fn get(&mut self, key: &str) -> Option<Bytes> {
        let (store, now, key) = (&self.alone.shared.store, self.alone.now.cluster, key_of(key));
        if let Some(read) = store.disk_values().required_read(now, &key) {
            let loaded = disk::read(&self.tier, &*self.file, read);
            store.disk_values().load_value(
                now,
                &key,
                read,
                if let LoadOutcome::Value(value) = &loaded { Some(value) } else { None },
            );
        }
        let item = store.get(now, &key);
        self.writer.work(self.alone.now);
        item.map(|item| item.value)
    }

    /// Whether the key is there: never with another value than it was set to.
    fn has(&mut self, key: &str) -> bool {
        self.get(key).inspect(|value| assert!(*value == value_of(key), "{key}")).is_some()
    }

    fn hits(&mut self, prefix: &str, numbers: Range<usize>) -> usize {
        numbers.filter(|number| self.has(&format!("{prefix}{number}"))).count()
    }

    fn stats(&self) -> DiskStats {
        let memory = self.alone.shared.store.stats();
        assert!(memory.used_bytes <= memory.limit_maxbytes, "{memory:?}");
        self.alone.shared.store.disk_values().disk_stats().expect("there is a disk")
    }

    fn wait(&mut self, seconds: u64) {
        self.alone.now.mono = self.alone.now.mono.after(Duration::from_secs(seconds));
        self.alone.now.cluster.0 += seconds * 1000;
        self.writer.work(self.alone.now);
    }
}

fn key_of(key: &str) -> Key {
    Key::copy_from(key.as_bytes()).expect("a key")
}

fn value_of(key: &str) -> String {
    format!("{key:_>40}").repeat(VALUE_BYTES / 40)
}
