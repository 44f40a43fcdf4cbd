//! Rings with real sockets. Where io_uring is not allowed there is nothing to test.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use memring_launcher::prerequisite::{Provider, require};
use memring_splitmix::SplitMix64;

use super::*;
use crate::buffers::INITIAL_BUFFERS;

/// So long at most for what is to happen at once.
const SOON: Duration = Duration::from_secs(5);

struct Scenario {
    ring: Ring,
    /// Wakes the ring as other descriptors do.
    other: UnixStream,
    _watched: UnixStream,
}

fn scenario() -> Option<Scenario> {
    // The kernel is asked directly, so that a fault in `Ring::new` does not pass for an old kernel.
    let probe: io::Result<IoUring> = IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(1);
    require(Provider::Machine, "io_uring of Linux 6.1", probe)?;

    let (watched, other) = UnixStream::pair().expect("two sockets");
    let ring = require(Provider::Setup, "a ring with its buffers", Ring::new(&watched))?;
    Some(Scenario { ring, other, _watched: watched })
}

impl Scenario {
    /// A socket of this number, and its other end.
    fn socket(&mut self, index: usize) -> (UnixStream, UnixStream) {
        let (ours, theirs) = UnixStream::pair().expect("two sockets");
        self.ring.register(index, &ours);
        self.ring.begin(index);
        (ours, theirs)
    }

    fn next(&mut self) -> RingEvent {
        loop {
            if let Some(happened) = self.ring.next_event() {
                return happened;
            }
            self.ring.wait(SOON).expect("a wait");
        }
    }

    /// Takes all there is for a client, until it has so many bytes or the end: the kernel goes on only as the ring is turned.
    fn drain(&mut self, client: &mut UnixStream, bytes: usize) {
        client.set_nonblocking(true).expect("a socket that does not wait");
        let (mut missing, mut into) = (bytes, vec![0; 1 << 20]);
        while missing > 0 {
            match client.read(&mut into) {
                Ok(0) => return,
                Ok(count) => missing -= count,
                Err(_) => {
                    self.ring.wait(Duration::ZERO).expect("a wait");
                }
            }
        }
    }

    /// Waits as kernels before 6.13 do: they run all deferred work, and later ones only as much as is waited for.
    fn wait_for_all(&mut self) -> usize {
        self.ring.wait(Duration::ZERO).expect("a wait");
        let no_time = Timespec::new();
        let waited =
            self.ring.io.submitter().submit_with_args(COMPLETIONS as usize, &SubmitArgs::new().timespec(&no_time));
        assert!(waited.as_ref().err().is_none_or(is_transient), "{waited:?}");
        self.ring.io.completion().len()
    }

    fn read(&mut self, index: usize, bytes: usize) -> Option<Vec<u8>> {
        let mut into = vec![0; bytes];
        let count = self.ring.read(index, &mut into).expect("read")?;
        into.truncate(count);
        Some(into)
    }
}

#[test]
fn what_arrives_is_read_in_parts_and_then_the_end() {
    let Some(mut scenario) = scenario() else { return };
    let (_ours, mut client) = scenario.socket(3);
    assert_eq!(scenario.read(3, 10), None);
    client.write_all(b"hello").expect("sent");
    assert_eq!(scenario.next(), RingEvent::Readable(3));
    assert_eq!(scenario.read(3, 3), Some(b"hel".to_vec()));
    // It waits elsewhere now, and is the same.
    scenario.ring.hold(3);
    assert!(scenario.ring.is_readable(3));
    assert_eq!((scenario.read(3, 10), scenario.read(3, 10)), (Some(b"lo".to_vec()), None));
    client.shutdown(Shutdown::Write).expect("ended");
    assert_eq!(scenario.next(), RingEvent::Readable(3));
    assert_eq!((scenario.read(3, 10), scenario.read(3, 10)), (Some(vec![]), Some(vec![])));
}

#[test]
fn repeated_calls_of_begin_lose_no_data() {
    let Some(mut scenario) = scenario() else { return };
    let (_ours, mut client) = scenario.socket(0);
    let (sent, mut received) = (counting(0, 100_000), Vec::new());
    scenario.ring.begin(0);
    client.write_all(&sent).expect("sent");
    while received.len() < sent.len() {
        assert_eq!(scenario.next(), RingEvent::Readable(0));
        scenario.ring.begin(0);
        scenario.ring.wait(Duration::ZERO).expect("submitted");
        assert_eq!(scenario.ring.next_event(), None, "a second receive would replace the unread data");
        received.extend(scenario.read(0, sent.len()).expect("data"));
    }
    assert_eq!(received, sent);
}

#[test]
fn more_sockets_than_buffers_are_all_heard() {
    let Some(mut scenario) = scenario() else { return };
    let mut sockets: Vec<_> = (0..300).map(|index| scenario.socket(index)).collect();
    for (index, (_, client)) in sockets.iter_mut().enumerate() {
        client.write_all(&(index as u32).to_le_bytes()).expect("sent");
    }
    let mut heard = vec![false; sockets.len()];
    while heard.contains(&false) {
        let RingEvent::Readable(index) = scenario.next() else { panic!("something else has happened") };
        assert_eq!(scenario.read(index, 100), Some((index as u32).to_le_bytes().to_vec()));
        heard[index] = true;
    }
}

#[test]
fn only_as_many_buffers_are_used_as_sockets_were_ready_together() {
    for (ready, expected) in [(1, INITIAL_BUFFERS), (20, 20), (BUFFERS + 9, BUFFERS)] {
        let Some(mut scenario) = scenario() else { return };
        let mut sockets: Vec<_> = (0..ready).map(|index| scenario.socket(index.into())).collect();
        let mut addresses = BTreeSet::new();

        for _ in 0..2 * INITIAL_BUFFERS {
            sockets.iter_mut().for_each(|(_, client)| client.write_all(b"x").expect("sent"));
            scenario.wait_for_all();

            for _ in 0..ready {
                let RingEvent::Readable(index) = scenario.next() else { panic!("something else has happened") };
                let filled = scenario.ring.sockets[index].filled.as_ref().expect("a buffer");
                addresses.insert(scenario.ring.buffers.bytes(filled).as_ptr());
                assert_eq!(scenario.read(index, 10), Some(b"x".to_vec()));
            }
        }

        assert_eq!(addresses.len(), usize::from(expected), "{ready} sockets");
    }
}

#[test]
fn busy_sockets_share_the_buffers_fairly_and_a_read_costs_two_completions_at_most() {
    const SOCKETS: usize = 3 * BUFFERS as usize + 7;
    const ITERATIONS: usize = 40;
    let Some(mut scenario) = scenario() else { return };
    let mut sockets: Vec<_> = (0..SOCKETS).map(|index| scenario.socket(index)).collect();
    sockets.iter_mut().for_each(|(_, client)| client.write_all(b"x").expect("sent"));
    let (mut reads, mut completions) = ([0; SOCKETS], 0);
    for _ in 0..ITERATIONS {
        completions += scenario.wait_for_all();
        while let Some(RingEvent::Readable(index)) = scenario.ring.next_event() {
            sockets[index].1.write_all(b"x").expect("sent");
            assert_eq!(scenario.read(index, 10), Some(b"x".to_vec()));
            reads[index] += 1;
        }
    }
    let iterations_per_round = SOCKETS.div_ceil(BUFFERS.into());
    assert!(reads.iter().all(|count| *count >= ITERATIONS / iterations_per_round), "{reads:?}");
    let total: usize = reads.iter().sum();
    assert!(completions <= 2 * total + SOCKETS, "{completions} completions for {total} reads");
}

#[test]
fn a_socket_that_closes_while_it_waits_for_a_buffer_leaves_nothing_to_its_successor() {
    let Some(mut scenario) = scenario() else { return };
    let mut sockets: Vec<_> = (0..=usize::from(INITIAL_BUFFERS)).map(|index| scenario.socket(index)).collect();
    sockets.iter_mut().for_each(|(_, client)| client.write_all(b"x").expect("sent"));
    scenario.wait_for_all();
    while let Some(RingEvent::Readable(index)) = scenario.ring.next_event() {
        scenario.read(index, 10);
    }
    let index =
        scenario.ring.sockets.iter().position(|end| end.receive == ReceiveState::Queued).expect("one has no buffer");
    assert_eq!(scenario.ring.take_rest(index, &mut Vec::new(), 10), None, "its owner must not read past the ring");
    scenario.ring.deregister(index);
    sockets[index] = scenario.socket(index);
    // A second receive would take the second byte, and replace the first.
    for byte in [b"1", b"2"] {
        sockets[index].1.write_all(byte).expect("sent");
        scenario.wait_for_all();
    }
    for byte in [b"1", b"2"] {
        assert_eq!(scenario.next(), RingEvent::Readable(index));
        assert_eq!(scenario.read(index, 10), Some(byte.to_vec()));
    }
}

#[test]
fn a_client_that_does_not_read_holds_up_its_own_writes_alone() {
    let Some(mut scenario) = scenario() else { return };
    let ((_slow, mut client), (_quick, mut other)) = (scenario.socket(0), scenario.socket(1));
    let (piece, mut sent) = (vec![b'x'; WRITE_BYTES_MAX], 0);
    assert_eq!(scenario.ring.write(0, &vec![0; WRITE_BYTES_MAX + 1]), WriteResult::Declined);
    while scenario.ring.write(0, &piece) == WriteResult::Queued {
        sent += piece.len();
        scenario.ring.wait(Duration::ZERO).expect("a wait");
        assert_eq!(scenario.ring.next_event(), None);
    }
    assert!(!scenario.ring.is_flushed(0) && scenario.ring.write(1, b"hello") == WriteResult::Queued);
    scenario.ring.wait(Duration::ZERO).expect("a wait");
    let mut heard = [0; 5];
    other.read_exact(&mut heard).expect("an answer");
    assert_eq!(&heard, b"hello");
    scenario.drain(&mut client, sent);
    assert_eq!(scenario.next(), RingEvent::Writable(0));
    assert!(scenario.ring.is_flushed(0));
}

#[test]
fn a_socket_that_is_closed_gives_back_what_it_had() {
    let Some(mut scenario) = scenario() else { return };
    for _ in 0..1000 {
        let (ours, mut client) = scenario.socket(0);
        client.write_all(b"unread").expect("sent");
        assert_eq!(scenario.next(), RingEvent::Readable(0));
        while scenario.ring.write(0, &[0; WRITE_BYTES_MAX]) == WriteResult::Queued {
            scenario.ring.wait(Duration::ZERO).expect("a wait");
            assert_eq!(scenario.ring.next_event(), None);
        }
        scenario.ring.await_readable(0);
        scenario.ring.await_writable(0);
        scenario.ring.deregister(0);
        drop(ours);
        // What had left is there, and then the end: nobody holds the socket any more.
        scenario.drain(&mut client, usize::MAX);
    }
    let (_ours, mut client) = scenario.socket(0);
    assert_eq!(scenario.ring.write(0, b"hello"), WriteResult::Queued);
    scenario.ring.wait(Duration::ZERO).expect("a wait");
    scenario.drain(&mut client, 5);
    while scenario.ring.next_event().is_some() {}
    assert!(scenario.ring.orphaned_writes.is_empty());
}

#[test]
fn other_descriptors_wake_the_ring_and_nothing_does_for_ever() {
    let Some(mut scenario) = scenario() else { return };
    for _ in 0..3 {
        scenario.other.write_all(b"x").expect("sent");
        assert_eq!(scenario.next(), RingEvent::Others);
    }
    scenario.ring.wait(Duration::from_millis(5)).expect("a wait that ends");
    assert_eq!(scenario.ring.next_event(), None);
}

fn below(rng: &mut SplitMix64, count: u64) -> u64 {
    rng.next_u64() % count
}

/// What a client has said and heard: bytes that count up, so that one too many or too few shows.
struct Talk {
    ours: UnixStream,
    theirs: UnixStream,
    said: usize,
    read: usize,
    written: usize,
    heard: usize,
}

fn counting(from: usize, len: usize) -> Vec<u8> {
    (from..from + len).map(|at| (at % 251) as u8).collect()
}

impl Talk {
    fn begin(scenario: &mut Scenario, index: usize) -> Self {
        let (ours, theirs) = scenario.socket(index);
        theirs.set_nonblocking(true).expect("a socket that does not wait");
        Self { ours, theirs, said: 0, read: 0, written: 0, heard: 0 }
    }

    fn step(&mut self, scenario: &mut Scenario, index: usize, rng: &mut SplitMix64) {
        let len = 1 + below(rng, 40_000) as usize;
        match below(rng, 4) {
            0 => self.said += self.theirs.write(&counting(self.said, len)).unwrap_or(0),
            1 => {
                let bytes = scenario.read(index, len).unwrap_or_default();
                assert_eq!(bytes, counting(self.read, bytes.len()));
                self.read += bytes.len();
            }
            2 => {
                let len = len.min(WRITE_BYTES_MAX);
                if scenario.ring.write(index, &counting(self.written, len)) == WriteResult::Queued {
                    self.written += len;
                }
            }
            _ => {
                let mut bytes = vec![0; len];
                let count = self.theirs.read(&mut bytes).unwrap_or(0);
                assert_eq!(bytes[..count], counting(self.heard, count));
                self.heard += count;
            }
        }
    }
}

#[test]
fn no_byte_is_lost_or_moved_whatever_clients_do() {
    let Some(mut scenario) = scenario() else { return };
    let rng = &mut SplitMix64(1);
    let mut talks: Vec<Talk> = (0..150).map(|index| Talk::begin(&mut scenario, index)).collect();
    for _ in 0..40_000 {
        let index = below(rng, talks.len() as u64) as usize;
        talks[index].step(&mut scenario, index, rng);
        if below(rng, 8) == 0 {
            scenario.ring.wait(Duration::ZERO).expect("a wait");
            while let Some(happened) = scenario.ring.next_event() {
                // As a server does with what its owner did not read.
                if let RingEvent::Readable(index) = happened {
                    scenario.ring.hold(index);
                }
            }
        }
        if below(rng, 500) == 0 {
            scenario.ring.deregister(index);
            talks[index] = Talk::begin(&mut scenario, index);
        }
    }
    assert!(talks.iter().any(|talk| talk.read > 100_000 && talk.heard > 100_000));
    drop(talks.into_iter().map(|talk| talk.ours).collect::<Vec<_>>());
}
