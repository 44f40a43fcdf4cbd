//! A file of the keys that are to be copied, with what is needed to read them in batches.
//!
//! memcached delays its own background work while it waits for a slow reader of its key dump, so the dump is read at
//! once and stored here. A record has the index of the key's origin (2 bytes), the size of its item (4), the length of
//! the key (1), and the key. For a key that needs the binary protocol the length is 0, and the cas token (8), the
//! expiry (8) and the real length (1) precede the key.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use memring_client::needs_binary_protocol;

use super::copy::now_ms;
use super::listing::ListedKey;

const HEADER_BYTES: usize = 7;

/// The additional header bytes of a key that needs the binary protocol.
const METADATA_BYTES: usize = 17;

const BUFFER_BYTES: usize = 256 * 1024;

/// The maximum number of keys in a batch. memcached answers 20 requests of a connection before it serves the next one.
const BATCH_KEYS: usize = 20;

const BATCH_BYTES: u64 = 256 * 1024;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeyRecord {
    /// The index of the origin that listed the key.
    pub(crate) origin: usize,
    pub(crate) key: Bytes,
    /// The size of the key's item.
    bytes: u64,
    pub(crate) metadata: Option<ListedMetadata>,
}

/// What the key dump reported about an item. It is kept because a binary get does not return the expiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ListedMetadata {
    pub(crate) cas: u64,
    /// A Unix time of the server.
    pub(crate) expires: Option<u64>,
}

impl KeyRecord {
    pub(crate) fn bytes_in_file(&self) -> u64 {
        (HEADER_BYTES + self.metadata.map_or(0, |_| METADATA_BYTES) + self.key.len()) as u64
    }
}

pub(crate) struct KeyWriter {
    path: PathBuf,
    file: BufWriter<File>,
    /// Keys that go to the end of the file.
    deferred: Option<BufWriter<File>>,
    /// The number of keys added so far.
    pub(crate) count: u64,
    /// Whether some key has [`ListedMetadata`], which the first format lacks.
    pub(crate) has_metadata: bool,
}

impl KeyWriter {
    /// Truncates the file. `path` appears in error messages, and its directory is used for a temporary file.
    pub(crate) fn new(file: &File, path: &Path) -> Result<Self, String> {
        let file = file.set_len(0).and_then(|()| positioned(file, 0));
        let file =
            BufWriter::with_capacity(BUFFER_BYTES, file.map_err(|error| format!("{}: {error}", path.display()))?);
        Ok(Self { path: path.to_owned(), file, deferred: None, count: 0, has_metadata: false })
    }

    /// Adds a key. A key is uncertain if too few replicas have listed it, and reading it may make a node evict other
    /// items. So uncertain keys go to the end of the file, and are read after the others have been copied.
    pub(crate) fn add(&mut self, ListedKey { origin, listed, is_certain }: &ListedKey) -> Result<(), String> {
        let length = u8::try_from(listed.key.len()).map_err(|_| "the server lists a key of more than 250 bytes")?;
        let mut record = Vec::with_capacity(HEADER_BYTES + METADATA_BYTES + listed.key.len());
        record.extend((*origin as u16).to_le_bytes());
        record.extend(u32::try_from(listed.bytes).unwrap_or(u32::MAX).to_le_bytes());
        if needs_binary_protocol(&listed.key) {
            self.has_metadata = true;
            record.push(0);
            record.extend(listed.cas.to_le_bytes());
            record.extend(listed.expires.unwrap_or(u64::MAX).to_le_bytes());
        }
        record.push(length);
        record.extend_from_slice(&listed.key);
        self.count += 1;
        if !is_certain && self.deferred.is_none() {
            self.deferred = Some(BufWriter::with_capacity(BUFFER_BYTES, temporary_file(&self.path)?));
        }
        let file = self.deferred.as_mut().filter(|_| !is_certain).unwrap_or(&mut self.file);
        file.write_all(&record).map_err(|error| self.with_path(&error))
    }

    /// Appends the deferred keys, flushes the file, and returns the number of keys.
    pub(crate) fn finish(mut self) -> Result<u64, String> {
        if let Some(mut deferred) = self.deferred.take() {
            let appended = deferred.rewind().and_then(|()| io::copy(deferred.get_mut(), &mut self.file));
            appended.map_err(|error| self.with_path(&error))?;
        }
        self.file.flush().map_err(|error| self.with_path(&error))?;
        Ok(self.count)
    }

    fn with_path(&self, error: &io::Error) -> String {
        format!("{}: {error}", self.path.display())
    }
}

/// Creates a file in the directory of `path` and unlinks it, so that it disappears however the process exits.
pub(crate) fn temporary_file(path: &Path) -> Result<File, String> {
    let path = path.with_file_name(format!("memring-keys-{}-{}", std::process::id(), now_ms()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|file| fs::remove_file(&path).map(|()| file)).map_err(|error| format!("{}: {error}", path.display()))
}

/// A second handle of the file. All handles share one position, so only the latest may be used.
fn positioned(file: &File, position: u64) -> io::Result<File> {
    let mut file = file.try_clone()?;
    file.seek(SeekFrom::Start(position))?;
    Ok(file)
}

pub(crate) struct KeyReader {
    path: PathBuf,
    file: BufReader<File>,
    /// The first key of the next batch.
    next: Option<KeyRecord>,
}

impl KeyReader {
    /// Starts reading at a byte offset. `path` is only for error messages.
    pub(crate) fn new(file: &File, path: &Path, offset: u64) -> Result<Self, String> {
        let file = positioned(file, offset).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path: path.to_owned(), file: BufReader::with_capacity(BUFFER_BYTES, file), next: None })
    }

    /// Returns the next batch, whose keys share one origin, and the total size of its items; `None` at the end.
    pub(crate) fn batch(&mut self) -> Result<Option<(Vec<KeyRecord>, u64)>, String> {
        let (mut keys, mut bytes) = (Vec::<KeyRecord>::new(), 0);
        while let Some(key) = self.next.take().map_or_else(|| self.key(), |key| Ok(Some(key)))? {
            let fits = keys.len() < BATCH_KEYS && bytes + key.bytes <= BATCH_BYTES;
            if keys.first().is_some_and(|first| !fits || first.origin != key.origin) {
                self.next = Some(key);
                break;
            }
            bytes += key.bytes;
            keys.push(key);
        }
        Ok((!keys.is_empty()).then_some((keys, bytes)))
    }

    fn key(&mut self) -> Result<Option<KeyRecord>, String> {
        let with_path = |error: io::Error| format!("{}: {error}", self.path.display());
        let mut head = [0; HEADER_BYTES];
        match self.file.read_exact(&mut head) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            read => read.map_err(with_path)?,
        }
        let (mut length, mut metadata) = ([head[6]], None);
        if length == [0] {
            let mut numbers = [[0; 8]; 2];
            self.file.read_exact(numbers.as_flattened_mut()).map_err(with_path)?;
            self.file.read_exact(&mut length).map_err(with_path)?;
            let [cas, expires] = numbers.map(u64::from_le_bytes);
            metadata = Some(ListedMetadata { cas, expires: (expires != u64::MAX).then_some(expires) });
        }
        let mut key = vec![0; usize::from(length[0])];
        self.file.read_exact(&mut key).map_err(with_path)?;
        let origin = u16::from_le_bytes([head[0], head[1]]).into();
        let bytes = u32::from_le_bytes([head[2], head[3], head[4], head[5]]).into();
        Ok(Some(KeyRecord { origin, key: key.into(), bytes, metadata }))
    }
}

#[cfg(test)]
mod tests {
    use memring_client::Listed;

    use super::*;

    #[test]
    fn batches_are_of_one_origin_and_not_too_large() {
        let (file, path) = (tempfile::tempfile().expect("a file"), Path::new("keys"));
        let mut keys = KeyWriter::new(&file, path).expect("a file");
        let large = BATCH_BYTES + 1;
        let items = [(0, 30, 90), (1, 2, 90), (1, 2, BATCH_BYTES / 2), (1, 1, large), (2, 1, 90)];
        for (origin, count, bytes) in items {
            for number in 0..count {
                let key = format!("{origin}-{number}").into();
                keys.add(&ListedKey { origin, listed: Listed { key, bytes, ..Listed::default() }, is_certain: true })
                    .expect("written");
            }
        }
        assert_eq!(keys.finish(), Ok(36));
        let mut reader = KeyReader::new(&file, path, 0).expect("a file");
        let batches = std::iter::from_fn(|| reader.batch().expect("read"));
        let shape: Vec<_> = batches.map(|(keys, bytes)| (keys[0].origin, keys.len(), bytes)).collect();
        let half = BATCH_BYTES / 2;
        assert_eq!(shape, [(0, 20, 1800), (0, 10, 900), (1, 3, half + 180), (1, 1, half), (1, 1, large), (2, 1, 90)]);
        let mut rest = KeyReader::new(&file, path, 10).expect("a file");
        assert_eq!(rest.batch().expect("read").expect("keys").0[0].key, "0-1", "behind the first one");
    }

    #[test]
    fn uncertain_keys_come_last() {
        let (file, dir) = (tempfile::tempfile().expect("a file"), tempfile::tempdir().expect("a folder"));
        let path = dir.path().join("keys");
        let mut writer = KeyWriter::new(&file, &path).expect("a file");
        for (key, is_certain) in [("c", false), ("a", true), ("d", false), ("b", true)] {
            let listed = Listed { key: key.into(), ..Listed::default() };
            writer.add(&ListedKey { origin: 0, listed, is_certain }).expect("written");
        }
        assert_eq!(writer.finish(), Ok(4));
        let (keys, _) = KeyReader::new(&file, &path, 0).expect("a file").batch().expect("read").expect("keys");
        assert_eq!(keys.into_iter().map(|key| key.key).collect::<Vec<_>>(), ["a", "b", "c", "d"]);
    }

    #[test]
    fn only_keys_for_the_binary_protocol_keep_their_metadata() {
        let (file, path) = (tempfile::tempfile().expect("a file"), Path::new("keys"));
        let mut writer = KeyWriter::new(&file, path).expect("a file");
        for (key, expires) in [(vec![b' '; 250], Some(9)), (vec![b'k'; 250], Some(9)), (vec![b'\n'; 187], None)] {
            let listed = Listed { key: key.into(), expires, cas: 7, ..Listed::default() };
            writer.add(&ListedKey { origin: 0, listed, is_certain: true }).expect("written");
        }
        writer.finish().expect("written");
        let (keys, _) = KeyReader::new(&file, path, 0).expect("a file").batch().expect("read").expect("keys");
        let expected =
            [Some(ListedMetadata { cas: 7, expires: Some(9) }), None, Some(ListedMetadata { cas: 7, expires: None })];
        assert_eq!(keys.iter().map(|key| key.metadata).collect::<Vec<_>>(), expected);
        assert_eq!(keys.iter().map(KeyRecord::bytes_in_file).sum::<u64>(), file.metadata().expect("a file").len());
    }
}
