//! Fuzzes sealed gossip between two honest processes and one with another key, on a network that drops, duplicates,
//! alters and misdirects packets. A message must be accepted at most once and never under another key, and no answer
//! may be longer than its request.
#![no_main]

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use libfuzzer_sys::fuzz_target;
use memring_tls::{ENVELOPE_BYTES, GossipSeal, Keyring, OpenedPacket};

const CLUSTER: &str = "memring";

/// The last process has another key.
const PROCESSES: usize = 3;

/// Longer scenarios find no more.
const STEPS_MAX: usize = 200;

/// Packets that the network remembers.
const PACKETS_MAX: usize = 32;

fuzz_target!(|bytes: &[u8]| {
    let mut world = World::new();
    assert!(world.processes[0].open(0, address(1), bytes).is_err(), "a stranger's packet opens");
    for step in bytes.chunks(4).take(STEPS_MAX) {
        let [what, which, at, mask] = std::array::from_fn(|index| step.get(index).copied().unwrap_or_default());
        match what % 4 {
            0 => world.say(usize::from(which) % PROCESSES, usize::from(at)),
            1 => world.deliver(usize::from(which), None, None),
            2 => world.deliver(usize::from(which), Some(usize::from(at) % PROCESSES), None),
            _ => world.deliver(usize::from(which), None, Some((at, mask))),
        }
    }
});

struct Sent {
    from: usize,
    to: usize,
    packet: Vec<u8>,
}

struct World {
    processes: [GossipSeal; PROCESSES],
    sent: Vec<Sent>,
    /// The messages sent so far, with their senders.
    words: BTreeMap<Vec<u8>, usize>,
    /// What each process has taken.
    taken: [BTreeSet<Vec<u8>>; PROCESSES],
}

impl World {
    fn new() -> Self {
        let process = |number| {
            let keys = Keyring::parse(key_of(number).repeat(64).as_bytes()).expect("a key");
            GossipSeal::new(CLUSTER, keys, [number as u8; 48])
        };
        Self {
            processes: std::array::from_fn(process),
            sent: Vec::new(),
            words: BTreeMap::new(),
            taken: Default::default(),
        }
    }

    fn say(&mut self, from: usize, length: usize) {
        let number = self.words.len() as u64;
        let word = [&number.to_be_bytes()[..], &vec![from as u8; length]].concat();
        let packet = self.processes[from].seal(&word);
        assert_eq!(packet.len(), word.len() + ENVELOPE_BYTES);
        self.words.insert(word, from);
        self.send(Sent { from, to: (from + 1) % PROCESSES, packet });
    }

    fn send(&mut self, sent: Sent) {
        if self.sent.len() < PACKETS_MAX {
            self.sent.push(sent);
        }
    }

    /// One of the packets that were sent, perhaps again, elsewhere or changed.
    fn deliver(&mut self, which: usize, elsewhere: Option<usize>, change: Option<(u8, u8)>) {
        let Some(Sent { from, to, packet }) = self.sent.get(which % self.sent.len().max(1)) else { return };
        let (from, to, mut packet) = (*from, elsewhere.unwrap_or(*to), packet.clone());
        if let Some((at, mask)) = change {
            let at = usize::from(at) % packet.len();
            packet[at] ^= mask;
        }
        let is_changed = change.is_some_and(|(_, mask)| mask != 0);
        match self.processes[to].open(0, address(from), &packet) {
            Ok(OpenedPacket::Gossip(Some(word))) => {
                assert!(!is_changed, "a changed packet counts");
                let said_by = self.words.get(&word).expect("what counts was said");
                assert_eq!(key_of(*said_by), key_of(to), "a word with another key counts");
                assert!(self.taken[to].insert(word), "a word counts twice");
            }
            Ok(OpenedPacket::Reply(reply)) => {
                assert!(!is_changed && reply.len() <= packet.len(), "an answer is longer than its question");
                self.send(Sent { from: to, to: from, packet: reply });
            }
            Ok(OpenedPacket::Gossip(None)) | Err(_) => {}
        }
    }
}

/// The digit of which it is made.
fn key_of(process: usize) -> &'static str {
    if process + 1 == PROCESSES { "2" } else { "1" }
}

fn address(process: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, process as u8], 11212))
}
