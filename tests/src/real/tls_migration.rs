//! A cluster under load moves to TLS node by node, rotates its certificates and keys, and moves back. Requests may fail
//! only at the node that restarts, and with free memory no read may miss.
//!
//! Half of the clients use plaintext, on a port of their own.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use memring_client::{Access, Connection, Limits, Tls};
use memring_launcher::Cluster;
use memring_launcher::clock::{now_us, seconds_since, wait_for};
use memring_protocol::ring::MemberState;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::cluster::{NODES, Networking, prepare};
use super::scenarios::FaultOptions;
use crate::check::evictable::Memory;

/// The number of keys stored at the start.
const KEYS: usize = 2_000;

const REQUESTS_PER_WRITE: usize = 4;

/// A client reconnects after this many requests, so that handshakes are always in progress.
const REQUESTS_PER_CONNECTION: usize = 25;

/// How long a client waits after a request. This test does not measure speed.
const REQUEST_PAUSE: Duration = Duration::from_millis(2);

/// How long after a restart all nodes may take to see each other alive and synced.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);

/// The distance from the plaintext port to the TLS port, which lies in the block of ports that a node reserves.
const TLS_PORT_OFFSET: u16 = 3;

/// The states of a node for its clients: down, serving plaintext, or serving TLS too.
const DOWN: u8 = 0;
const PLAINTEXT: u8 = 1;
const TLS: u8 = 2;

/// How a node connects to its peers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PeerSecurity {
    Plain,
    /// TLS with peers that support it, plaintext with the others.
    Either,
    Secure,
}

/// The nodes' states and the clients' results.
#[derive(Default)]
struct MigrationLoad {
    nodes: [AtomicU8; NODES],
    is_done: AtomicBool,
    hits: AtomicU64,
    misses: AtomicU64,
    writes: AtomicU64,
    failures: Mutex<Vec<String>>,
}

/// Moves a cluster of this program, or of another release, to TLS and back.
pub fn migrate(options: &FaultOptions) -> Result<(), String> {
    let logs = options.logs.join("tls");
    let plain = options.older.as_ref().map_or(&options.binary, |(older, _)| older);
    let mut cluster = prepare([plain; NODES], Networking::Loopback, &[], &logs)?;
    let dir = logs.join("certificates");
    memring(options, &["certs", "create", &dir.to_string_lossy(), "--node", "n1", "--node", "n2", "--node", "n3"])?;
    options.start(&mut cluster)?;
    let tls = Tls::with_ca(dir.join("ca.crt")).map_err(|error| error.to_string())?;
    let (runtime, load) = (runtime()?, MigrationLoad::default());
    runtime.block_on(fill(cluster.nodes[0].socket_address())).map_err(|error| format!("filling: {error}"))?;
    load.nodes.iter().for_each(|node| node.store(PLAINTEXT, Ordering::Relaxed));
    let nodes = cluster.clients();
    let summary = std::thread::scope(|scope| {
        let clients = scope.spawn(|| runtime.block_on(load.run_clients(&nodes, &tls)));
        let links = [PeerSecurity::Plain; NODES];
        let mut migration = Migration { options, plain, dir: &dir, cluster: &mut cluster, links, load: &load };
        let summary = migration.there_and_back();
        load.is_done.store(true, Ordering::Relaxed);
        clients.join().expect("no client panics");
        summary
    })?;
    let [hits, misses, writes] = [&load.hits, &load.misses, &load.writes].map(|count| count.load(Ordering::Relaxed));
    let (reads, failures) = (hits + misses, load.failures.into_inner());
    let rate = hits as f64 * 100.0 / reads as f64;
    println!(
        "tls: {summary}; {reads} reads, hit rate {rate:.2} %, {writes} writes, {} failed elsewhere",
        failures.len()
    );
    if !failures.is_empty() {
        return Err(format!(
            "requests failed at nodes that did not restart, as {}; logs: {}",
            failures[0],
            logs.display()
        ));
    }
    if options.memory == Memory::Free && misses > 0 {
        Err(format!("{misses} of {reads} reads were misses"))
    } else {
        Ok(())
    }
}

struct Migration<'a> {
    options: &'a FaultOptions,
    /// The program without TLS.
    plain: &'a str,
    dir: &'a Path,
    cluster: &'a mut Cluster,
    links: [PeerSecurity; NODES],
    load: &'a MigrationLoad,
}

impl Migration<'_> {
    fn there_and_back(&mut self) -> Result<String, String> {
        let begin_us = now_us();
        self.restart_all(PeerSecurity::Either)?;
        self.restart_all(PeerSecurity::Secure)?;
        let there = seconds_since(begin_us);
        let begin_us = now_us();
        self.rotate()?;
        let rotated = seconds_since(begin_us);
        let begin_us = now_us();
        self.restart_all(PeerSecurity::Either)?;
        self.restart_all(PeerSecurity::Plain)?;
        let back = seconds_since(begin_us);
        Ok(format!(
            "moved to TLS in {there:.0} s, rotated certificates and keys in {rotated:.0} s, back in {back:.0} s"
        ))
    }

    fn restart_all(&mut self, links: PeerSecurity) -> Result<(), String> {
        (0..NODES).try_for_each(|number| self.restart(number, links))
    }

    fn restart(&mut self, number: usize, links: PeerSecurity) -> Result<(), String> {
        self.load.nodes[number].store(DOWN, Ordering::Relaxed);
        let program = if links == PeerSecurity::Plain { self.plain } else { self.options.binary.as_str() };
        let args = self.args(number, links);
        let node = &mut self.cluster.nodes[number];
        node.stop()?;
        node.set_program(program).set_overrides(args).start()?;
        self.links[number] = links;
        wait_for(HEALTHY_WITHIN, || {
            self.cluster.nodes.iter().zip(self.links).try_for_each(|(node, links)| match links {
                PeerSecurity::Plain => Ok(node.check_members(NODES)?),
                _ => has_healthy_ring(node.socket_address()),
            })
        })?;
        let state = if links == PeerSecurity::Plain { PLAINTEXT } else { TLS };
        self.load.nodes[number].store(state, Ordering::Relaxed);
        Ok(())
    }

    fn args(&self, number: usize, links: PeerSecurity) -> Vec<String> {
        if links == PeerSecurity::Plain {
            return Vec::new();
        }
        let node = &self.cluster.nodes[number];
        let file = |name: &str| self.dir.join(name).to_string_lossy().into_owned();
        let (host, port) = (node.socket_address().ip(), node.socket_address().port() + TLS_PORT_OFFSET);
        let mut args = vec!["--listen".to_owned(), format!("{host}:{port},notls:{host}")];
        for (option, value) in [
            ("--tls-cert", file(&format!("{}.crt", node.name))),
            ("--tls-key", file(&format!("{}.key", node.name))),
            ("--tls-ca", file("ca.crt")),
            ("--gossip-keys", file("gossip.keys")),
        ] {
            args.extend([option.to_owned(), value]);
        }
        if links == PeerSecurity::Either {
            args.push("--allow-plain-peers".to_owned());
        }
        args
    }

    /// Rotates the certificates and keys with `memring certs rotate`.
    fn rotate(&self) -> Result<(), String> {
        let node = self.cluster.nodes[0].socket_address();
        let server = SocketAddr::new(node.ip(), node.port() + TLS_PORT_OFFSET).to_string();
        memring(self.options, &["certs", "rotate", &self.dir.to_string_lossy(), "--server", &server])
    }
}

fn memring(options: &FaultOptions, args: &[&str]) -> Result<(), String> {
    let done = Command::new(&options.binary).args(args).output().map_err(|error| error.to_string())?;
    let why = String::from_utf8_lossy(&done.stderr);
    if done.status.success() { Ok(()) } else { Err(format!("memring {}: {}", args.join(" "), why.trim())) }
}

fn runtime() -> Result<Runtime, String> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())
}

async fn connect(to: SocketAddr, access: &Access) -> Result<Connection, memring_client::Error> {
    Connection::open_by(&to.to_string(), Limits::default(), access).await
}

/// Like [`memring_launcher::Node::check_members`], but through the plaintext client port.
fn has_healthy_ring(node: SocketAddr) -> Result<(), String> {
    let reply = runtime()?.block_on(async { connect(node, &Access::default()).await?.ring().await });
    let ring = reply.map_err(|error| format!("{node}: {error}"))?.ok_or_else(|| format!("{node} has no ring"))?;
    let healthy =
        ring.members.iter().filter(|one| one.state == MemberState::Alive && one.synced_permille == 1000).count();
    if healthy == NODES { Ok(()) } else { Err(format!("{node} sees {healthy} healthy nodes")) }
}

fn key(number: usize) -> String {
    format!("kept-{number}")
}

fn value(number: usize) -> String {
    format!("value of {number}, ").repeat(8)
}

async fn fill(node: SocketAddr) -> Result<(), memring_client::Error> {
    let mut connection = connect(node, &Access::default()).await?;
    for number in 0..KEYS {
        connection.set(key(number).as_bytes(), value(number).as_bytes(), 0, 0).await?;
    }
    Ok(())
}

impl MigrationLoad {
    /// Runs a plaintext and a TLS client against each node until the scenario stops.
    async fn run_clients(&self, nodes: &[SocketAddr], tls: &Tls) {
        let [one, two, three] = [0, 1, 2].map(|node| async move {
            let open = self.client(node, PLAINTEXT, nodes[node], Access::default());
            let secure = SocketAddr::new(nodes[node].ip(), nodes[node].port() + TLS_PORT_OFFSET);
            tokio::join!(open, self.client(node, TLS, secure, Access::default().tls(tls.clone())));
        });
        tokio::join!(one, two, three);
    }

    async fn client(&self, node: usize, needs: u8, at: SocketAddr, access: Access) {
        let mut number = node;
        let is_usable = || self.nodes[node].load(Ordering::Relaxed) >= needs;
        while !self.is_done.load(Ordering::Relaxed) {
            if is_usable()
                && let Err(error) = self.use_connection(at, &access, &mut number, &is_usable).await
                && is_usable()
            {
                self.failures.lock().push(format!("n{} at {at}: {error}", node + 1));
            }
            tokio::time::sleep(REQUEST_PAUSE).await;
        }
    }

    /// Opens a connection and sends some requests on it.
    async fn use_connection(
        &self,
        at: SocketAddr,
        access: &Access,
        number: &mut usize,
        is_usable: impl Fn() -> bool,
    ) -> Result<(), memring_client::Error> {
        let mut connection = connect(at, access).await?;
        for _ in 0..REQUESTS_PER_CONNECTION {
            if !is_usable() {
                break;
            }
            *number += 1;
            // A prime stride visits every key in a scattered order.
            let (key, value) = (key(*number * 7919 % KEYS), value(*number * 7919 % KEYS));
            if number.is_multiple_of(REQUESTS_PER_WRITE) {
                connection.set(key.as_bytes(), value.as_bytes(), 0, 0).await?;
                self.writes.fetch_add(1, Ordering::Relaxed);
            } else {
                let found = connection.get(key.as_bytes()).await?;
                assert!(found.as_ref().is_none_or(|found| found.bytes == value), "{key} has another value");
                let count = if found.is_some() { &self.hits } else { &self.misses };
                count.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(REQUEST_PAUSE).await;
        }
        Ok(())
    }
}
