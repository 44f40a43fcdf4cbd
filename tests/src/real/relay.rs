//! A relay between the nodes' peer ports. It delays all traffic, duplicates and reorders datagrams, and can block a
//! node.
//!
//! Each node listens on its own address and advertises the relay's address for it. The relay accepts connections and
//! datagrams there and forwards them. The bytes of a connection keep their order; datagrams need not. The seed and the
//! order of arrival decide what happens to each datagram.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::{peer_address, relay_address};

/// The size of one read. A connection has at most [`CHUNKS_MAX`] chunks in flight.
const CHUNK_BYTES: usize = 64 * 1024;

/// The most chunks that one direction of a connection delays at a time. Beyond that, the sender waits.
const CHUNKS_MAX: usize = 64;

/// The most datagrams that are delayed at a time. Further ones are dropped.
const DATAGRAMS_MAX: u64 = 4096;

const DATAGRAM_BYTES_MAX: usize = 64 * 1024;

/// The delays and faults that the relay injects.
#[derive(Clone, Copy, Debug, Default)]
pub struct RelayConditions {
    /// The minimum delay.
    pub delay: Duration,
    /// The largest additional delay, drawn for each chunk and datagram.
    pub jitter: Duration,
    /// The percentage of datagrams that arrive twice.
    pub duplicated_percent: u8,
    /// The percentage of datagrams that are held back, so that later ones overtake them.
    pub held_back_percent: u8,
}

/// How long a datagram is held back.
const HELD_BACK: Duration = Duration::from_millis(150);

/// The relay's counters, and which nodes it blocks.
#[derive(Debug)]
pub struct RelayState {
    /// For each node, whether its incoming connections and datagrams are blocked.
    silent: Vec<AtomicBool>,
    /// Bytes forwarded on connections.
    pub bytes: AtomicU64,
    /// Datagrams forwarded.
    pub datagrams: AtomicU64,
    /// Datagrams forwarded twice.
    pub duplicated: AtomicU64,
    /// Datagrams held back.
    pub held_back: AtomicU64,
    in_flight: AtomicU64,
}

impl RelayState {
    /// Creates the state for this many nodes, none of them blocked.
    pub fn new(nodes: usize) -> Self {
        let [bytes, datagrams, duplicated, held_back, in_flight] = [(); 5].map(|()| AtomicU64::new(0));
        let silent = (0..nodes).map(|_| AtomicBool::new(false)).collect();
        Self { silent, bytes, datagrams, duplicated, held_back, in_flight }
    }

    /// Blocks or unblocks the traffic to a node. What it sends still arrives.
    pub fn silence(&self, node: usize, silent: bool) {
        self.silent[node].store(silent, Ordering::Relaxed);
    }

    async fn wait_until_passing(&self, node: Option<usize>) {
        while node.is_some_and(|node| self.silent[node].load(Ordering::Relaxed)) {
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Relays until `is_done` is set. Calls `ready` once the relay's addresses are bound, and fails if they cannot be.
pub fn run(
    ports: &[u16],
    conditions: RelayConditions,
    seed: u64,
    relay: &Arc<RelayState>,
    is_done: &AtomicBool,
    ready: impl FnOnce(),
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut sockets = Vec::new();
        for (node, port) in ports.iter().enumerate() {
            sockets.push(Arc::new(UdpSocket::bind((relay_address(node), *port)).await?));
            let listener = TcpListener::bind((relay_address(node), *port)).await?;
            let to = SocketAddr::new(peer_address(node).into(), *port);
            let route = TcpRoute { node, to, conditions, seed: seed ^ ((node as u64) << 32), relay: Arc::clone(relay) };
            tokio::spawn(route.accept(listener));
        }
        let known: BTreeMap<SocketAddr, usize> =
            (0..ports.len()).map(|node| (SocketAddr::new(peer_address(node).into(), ports[node]), node)).collect();
        for (node, port) in ports.iter().enumerate() {
            let to = SocketAddr::new(peer_address(node).into(), *port);
            let seed = seed ^ 0x7564_7000 ^ node as u64;
            let route = UdpRoute { node, to, conditions, sockets: sockets.clone(), known: known.clone() };
            tokio::spawn(route.forward(StdRng::seed_from_u64(seed), Arc::clone(relay)));
        }
        ready();
        while !is_done.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    })
}

/// Forwards the connections to one node.
struct TcpRoute {
    node: usize,
    to: SocketAddr,
    conditions: RelayConditions,
    seed: u64,
    relay: Arc<RelayState>,
}

impl TcpRoute {
    async fn accept(self, listener: TcpListener) {
        let mut count = 0;
        loop {
            let Ok((near, _)) = listener.accept().await else {
                sleep(Duration::from_millis(10)).await;
                continue;
            };
            count += 1;
            let (conditions, node, to) = (self.conditions, self.node, self.to);
            let (seed, relay) = (self.seed ^ (count << 8), Arc::clone(&self.relay));
            tokio::spawn(async move {
                // If the node is down, the dialler sees its connection close at once.
                let Ok(far) = TcpStream::connect(to).await else { return };
                let no_wait = [near.set_nodelay(true), far.set_nodelay(true)];
                if no_wait.iter().any(Result::is_err) {
                    return;
                }
                let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
                let inbound = TcpPipe { conditions, seed, node: Some(node), relay };
                let outbound = TcpPipe { seed: !seed, node: None, ..inbound.clone() };
                // Whichever direction closes first closes both.
                tokio::select! {
                    () = inbound.forward(near_in, far_out) => {}
                    () = outbound.forward(far_in, near_out) => {}
                }
            });
        }
    }
}

/// One direction of a connection.
#[derive(Clone)]
struct TcpPipe {
    conditions: RelayConditions,
    seed: u64,
    /// The receiving node, if it can be blocked.
    node: Option<usize>,
    relay: Arc<RelayState>,
}

impl TcpPipe {
    async fn forward(self, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let mut random = StdRng::seed_from_u64(self.seed);
        let (push, mut pull) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
        let (relay, node) = (Arc::clone(&self.relay), self.node);
        let reading = async {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let Ok(length @ 1..) = from.read(&mut chunk).await {
                let due = Instant::now() + random_delay(&self.conditions, &mut random);
                if push.send((due, chunk[..length].to_vec())).await.is_err() {
                    return;
                }
            }
        };
        let writing = async {
            while let Some((due, bytes)) = pull.recv().await {
                sleep_until(due).await;
                relay.wait_until_passing(node).await;
                if to.write_all(&bytes).await.is_err() {
                    return;
                }
                relay.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            }
        };
        // The end of the stream overtakes delayed chunks, as a reset does.
        tokio::select! {
            () = reading => {}
            () = writing => {}
        }
    }
}

/// Forwards the datagrams to one node.
struct UdpRoute {
    node: usize,
    to: SocketAddr,
    conditions: RelayConditions,
    sockets: Vec<Arc<UdpSocket>>,
    known: BTreeMap<SocketAddr, usize>,
}

impl UdpRoute {
    async fn forward(self, mut random: StdRng, relay: Arc<RelayState>) {
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // An error reports an earlier datagram to a node that is down. That datagram is lost.
            let Ok((length, from)) = self.sockets[self.node].recv_from(&mut datagram).await else { continue };
            let Some(&sender) = self.known.get(&from) else { continue };
            if relay.silent[self.node].load(Ordering::Relaxed) {
                continue;
            }
            let duplicated = random.random_range(0..100) < self.conditions.duplicated_percent;
            relay.duplicated.fetch_add(u64::from(duplicated), Ordering::Relaxed);
            for _ in 0..=usize::from(duplicated) {
                let mut delay = random_delay(&self.conditions, &mut random);
                if random.random_range(0..100) < self.conditions.held_back_percent {
                    relay.held_back.fetch_add(1, Ordering::Relaxed);
                    delay += HELD_BACK;
                }
                if relay.in_flight.fetch_add(1, Ordering::Relaxed) >= DATAGRAMS_MAX {
                    relay.in_flight.fetch_sub(1, Ordering::Relaxed);
                    continue;
                }
                // Send it from the sender's advertised address.
                let (socket, to) = (Arc::clone(&self.sockets[sender]), self.to);
                let (bytes, relay) = (datagram[..length].to_vec(), Arc::clone(&relay));
                tokio::spawn(async move {
                    sleep(delay).await;
                    if socket.send_to(&bytes, to).await.is_ok() {
                        relay.datagrams.fetch_add(1, Ordering::Relaxed);
                    }
                    relay.in_flight.fetch_sub(1, Ordering::Relaxed);
                });
            }
        }
    }
}

fn random_delay(conditions: &RelayConditions, random: &mut StdRng) -> Duration {
    conditions.delay + conditions.jitter.mul_f64(random.random())
}
