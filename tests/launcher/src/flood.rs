//! Overloads servers with many connections, each of which always has a pipeline of sets open.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::clock::pause;

const STORED: &[u8] = b"STORED\r\n";

/// The pause between two passes over all connections. It leaves the processor to the servers.
const PASS_INTERVAL: Duration = Duration::from_millis(10);

/// How much a flood has in flight.
#[derive(Clone, Copy, Debug)]
pub struct FloodSize {
    /// The number of connections.
    pub connections: usize,
    /// The sets that each of them sends before it waits for their replies.
    pub pipeline_sets: usize,
    /// The number of different pipelines. If there are more connections, several write the same keys.
    pub pipelines: usize,
}

/// The replies that the connections have got so far.
#[derive(Debug, Default)]
pub struct Flood {
    stored: AtomicU64,
    failed: AtomicU64,
    is_over: AtomicBool,
}

struct FloodConnection {
    stream: TcpStream,
    pipeline: Vec<u8>,
    sent_bytes: usize,
    /// The replies if all sets succeed.
    expected: Vec<u8>,
    replies: Vec<u8>,
}

/// Ends the flood also when the caller panics.
struct StopOnDrop<'a>(&'a Flood);

impl Flood {
    /// Floods the servers while `meanwhile` runs. A connection that breaks is not opened again.
    pub fn during<T>(servers: &[SocketAddr], size: FloodSize, meanwhile: impl FnOnce(&Self) -> T) -> io::Result<T> {
        let open = |number: usize| {
            FloodConnection::open(servers[number % servers.len()], number % size.pipelines, size.pipeline_sets)
        };
        let mut connections = (0..size.connections).map(open).collect::<io::Result<Vec<_>>>()?;
        let flood = Self::default();

        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !flood.is_over.load(Ordering::Relaxed) {
                    connections.retain_mut(|it| {
                        it.advance(&flood).err().is_none_or(|error| error.kind() == ErrorKind::WouldBlock)
                    });
                    pause(PASS_INTERVAL);
                }
            });

            let _stop = StopOnDrop(&flood);
            Ok(meanwhile(&flood))
        })
    }

    /// Returns the number of sets that were stored.
    pub fn stored(&self) -> u64 {
        self.stored.load(Ordering::Relaxed)
    }

    /// Returns the number of sets that got another reply.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }
}

impl FloodConnection {
    fn open(server: SocketAddr, number: usize, sets: usize) -> io::Result<Self> {
        let stream = TcpStream::connect(server)?;
        stream.set_nonblocking(true)?;

        let set = |key| format!("set flood-{number}-{key} 0 0 5\r\nvalue\r\n").into_bytes();
        let pipeline = (0..sets).flat_map(set).collect();
        Ok(Self { stream, pipeline, sent_bytes: 0, expected: STORED.repeat(sets), replies: Vec::new() })
    }

    fn advance(&mut self, flood: &Flood) -> io::Result<()> {
        if self.sent_bytes == self.pipeline.len() {
            self.receive(flood)?;
        }
        if self.sent_bytes < self.pipeline.len() {
            self.sent_bytes += self.stream.write(&self.pipeline[self.sent_bytes..])?;
        }
        Ok(())
    }

    fn receive(&mut self, flood: &Flood) -> io::Result<()> {
        let mut buffer = [0; 16 << 10];
        match self.stream.read(&mut buffer)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => self.replies.extend_from_slice(&buffer[..count]),
        }

        // Without optimisation, splitting the replies into lines takes longer than a server needs for the sets.
        let (stored, failed) = if self.expected.starts_with(&self.replies) {
            (self.replies.len() / STORED.len(), 0)
        } else {
            let lines = self.replies.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
            (lines.clone().filter(|line| *line == STORED).count(), lines.filter(|line| *line != STORED).count())
        };

        if stored + failed == self.expected.len() / STORED.len() {
            flood.stored.fetch_add(stored as u64, Ordering::Relaxed);
            flood.failed.fetch_add(failed as u64, Ordering::Relaxed);

            self.replies.clear();
            self.sent_bytes = 0;
        }
        Ok(())
    }
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}
