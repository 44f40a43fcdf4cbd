//! Thousands of clients on one thread. Unlike the generator of `speed`, they count errors and misses, and go on.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::clock::Deadline;
use memring_splitmix::SplitMix64;
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::workloads::{Request, Requests};
use crate::clock::Stopwatch;
use crate::random::seeded;

/// How often the timeouts are checked.
const TICK: Duration = Duration::from_millis(20);

/// A request that is unanswered this long after the load has ended fails the run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Clients<'a> {
    addresses: Vec<SocketAddr>,
    requests: &'a Requests,
    /// After this time a client gives its request up, and reconnects.
    timeout: Option<Duration>,
    poll: Poll,
    clients: Vec<Client<'a>>,
    random: SplitMix64,
    buffer: Vec<u8>,
    is_draining: bool,
    outcomes: Outcomes,
}

struct Client<'a> {
    /// `None` once the connection is closed.
    stream: Option<TcpStream>,
    exchange: Exchange<'a>,
}

struct Exchange<'a> {
    request: &'a Request,
    /// The index of the request among the reads, if it is one.
    read: Option<usize>,
    sent_bytes: usize,
    reply: ReplyCounter,
    deadline: Option<Deadline>,
}

/// What has become of the keys of the requests.
#[derive(Default)]
pub(super) struct Outcomes {
    succeeded: usize,
    failed: usize,
    /// The index and the hits of each read that has missed a key.
    short_reads: Vec<(usize, usize)>,
}

/// Counts the parts of a reply as its bytes arrive.
#[derive(Default)]
pub(super) struct ReplyCounter {
    pub(super) commands: usize,
    /// Hits and acknowledged writes.
    pub(super) succeeded: usize,
    line: Vec<u8>,
    value_bytes_left: usize,
}

impl<'a> Clients<'a> {
    pub(super) fn new(addresses: Vec<SocketAddr>, requests: &'a Requests, timeout: Option<Duration>) -> Result<Self> {
        Ok(Self {
            addresses,
            requests,
            timeout,
            poll: Poll::new()?,
            clients: Vec::new(),
            random: seeded(1),
            buffer: vec![0; 512 * 1024],
            is_draining: false,
            outcomes: Outcomes::default(),
        })
    }

    /// Opens or closes connections until there are this many.
    pub(super) fn resize(&mut self, connections: usize) -> Result<()> {
        self.clients.truncate(connections);
        for index in self.clients.len()..connections {
            let client = self.connect(index)?;
            self.clients.push(client);
        }
        Ok(())
    }

    /// Runs for this time, and returns the hits and acknowledged writes in a second.
    pub(super) fn run(&mut self, time: Duration) -> Result<f64> {
        let watch = Stopwatch::start();
        let before = self.outcomes.succeeded;
        let mut events = Events::with_capacity(256);

        while watch.seconds() < time.as_secs_f64() {
            let tick = Deadline::after(TICK);
            while !tick.has_passed() {
                self.poll.poll(&mut events, Some(TICK))?;
                events.iter().for_each(|event| self.on_ready(event.token().0));
            }
            self.reconnect_late_clients()?;
        }
        Ok((self.outcomes.succeeded - before) as f64 / watch.seconds())
    }

    /// Waits for the replies to all requests, and sends no more.
    pub(super) fn drain(&mut self) -> Result<()> {
        self.is_draining = true;

        let deadline = Deadline::after(DRAIN_TIMEOUT);
        while self.clients.iter().any(|client| client.stream.is_some()) {
            if deadline.has_passed() {
                return Err(Error::other("a request was never answered"));
            }
            self.run(TICK)?;
        }
        Ok(())
    }

    pub(super) fn take_outcomes(&mut self) -> Outcomes {
        std::mem::take(&mut self.outcomes)
    }

    fn connect(&mut self, index: usize) -> Result<Client<'a>> {
        let mut stream = TcpStream::connect(self.addresses[index % self.addresses.len()])?;
        stream.set_nodelay(true)?;
        self.poll.registry().register(&mut stream, Token(index), Interest::READABLE | Interest::WRITABLE)?;
        Ok(Client { stream: Some(stream), exchange: self.next_exchange() })
    }

    fn next_exchange(&mut self) -> Exchange<'a> {
        let Requests { reads, writes, .. } = self.requests;
        let is_read = writes.is_empty() || !reads.is_empty() && self.random.below(4) > 0;
        let requests = if is_read { reads } else { writes };
        let index = self.random.below(requests.len() as u64) as usize;

        Exchange {
            request: &requests[index],
            read: is_read.then_some(index),
            sent_bytes: 0,
            reply: ReplyCounter::default(),
            deadline: self.timeout.map(Deadline::after),
        }
    }

    fn on_ready(&mut self, index: usize) {
        if self.advance(index).is_err() {
            self.fail(index);
        }
    }

    fn advance(&mut self, index: usize) -> Result<()> {
        let client = &mut self.clients[index];
        client.send()?;
        self.outcomes.succeeded += client.receive(&mut self.buffer)?;

        let Exchange { request, read, reply, .. } = &client.exchange;
        if client.stream.is_none() || reply.commands < request.commands {
            return Ok(());
        }
        match read {
            Some(read) if reply.succeeded < request.keys => self.outcomes.short_reads.push((*read, reply.succeeded)),
            _ => self.outcomes.failed += request.keys - reply.succeeded,
        }

        if self.is_draining {
            client.stream = None;
            return Ok(());
        }
        self.clients[index].exchange = self.next_exchange();
        self.clients[index].send()
    }

    fn fail(&mut self, index: usize) {
        let Client { stream, exchange } = &mut self.clients[index];
        if stream.take().is_some() {
            self.outcomes.failed += exchange.request.keys - exchange.reply.succeeded;
        }
    }

    fn reconnect_late_clients(&mut self) -> Result<()> {
        if self.timeout.is_none() || self.is_draining {
            return Ok(());
        }

        for index in 0..self.clients.len() {
            if self.clients[index].exchange.deadline.is_some_and(Deadline::has_passed) {
                self.fail(index);
                self.clients[index] = self.connect(index)?;
            }
        }
        Ok(())
    }
}

impl Client<'_> {
    fn send(&mut self) -> Result<()> {
        let Some(stream) = &mut self.stream else { return Ok(()) };
        let Exchange { request, sent_bytes, .. } = &mut self.exchange;

        while *sent_bytes < request.bytes.len() {
            match stream.write(&request.bytes[*sent_bytes..]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                written => *sent_bytes += written?,
            }
        }
        Ok(())
    }

    /// Reads all that has arrived, and returns how many more keys have succeeded.
    fn receive(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let Some(stream) = &mut self.stream else { return Ok(0) };
        let Exchange { request, reply, .. } = &mut self.exchange;
        let before = reply.succeeded;

        while reply.commands < request.commands {
            match stream.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                read => reply.feed(&buffer[..read?]),
            }
        }
        Ok(reply.succeeded - before)
    }
}

impl Outcomes {
    /// Returns the share of the keys that have failed or missed falsely. `calm_hits` has the true hits of each read.
    pub(super) fn failed_share(&self, calm_hits: &[usize]) -> f64 {
        let false_misses: usize =
            self.short_reads.iter().map(|(read, hits)| calm_hits[*read].saturating_sub(*hits)).sum();
        let failed = self.failed + false_misses;
        failed as f64 / (failed + self.succeeded).max(1) as f64
    }
}

impl ReplyCounter {
    pub(super) fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.value_bytes_left > 0 {
                let skipped = self.value_bytes_left.min(bytes.len());
                self.value_bytes_left -= skipped;
                self.succeeded += usize::from(self.value_bytes_left == 0);
                bytes = &bytes[skipped..];
                continue;
            }

            let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
                return self.line.extend_from_slice(bytes);
            };
            self.line.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end + 1..];
            self.end_line();
        }
    }

    fn end_line(&mut self) {
        let line = self.line.trim_ascii_end();
        if line.starts_with(b"VALUE ") {
            let length = line.rsplit(|byte| *byte == b' ').next().unwrap_or_default();
            let length: usize = String::from_utf8_lossy(length).parse().expect("a length ends a VALUE line");
            self.value_bytes_left = length + b"\r\n".len();
        } else {
            self.commands += 1;
            self.succeeded += usize::from(line == b"STORED" || line.first().is_some_and(u8::is_ascii_digit));
        }
        self.line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_counted_however_they_are_cut() {
        let replies =
            b"VALUE a 0 5\r\nEND\r\n\r\nEND\r\nSTORED\r\nSERVER_ERROR quorum not reached\r\n17\r\nNOT_FOUND\r\n";
        for size in 1..replies.len() {
            let mut counter = ReplyCounter::default();
            replies.chunks(size).for_each(|chunk| counter.feed(chunk));
            assert_eq!((counter.commands, counter.succeeded), (5, 3), "in pieces of {size}");
        }
    }

    #[test]
    fn a_miss_is_false_only_if_the_key_is_there_without_load() {
        let outcomes = Outcomes { succeeded: 95, failed: 2, short_reads: vec![(0, 7), (1, 4), (1, 6)] };
        assert_eq!(outcomes.failed_share(&[10, 4]), 0.05);
    }
}
