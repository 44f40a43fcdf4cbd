//! The three servers of the overload benchmark, and what is checked of them under load.

use std::io::{Error, Read, Result, Write};
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use memring_launcher::Node;

use super::clients::ReplyCounter;
use super::workloads::{Request, Requests, Workload, filler};
use crate::proxy::Proxy;
use crate::servers::{Contestant, ServerKind, ServerSettings};

pub(super) const MEMORY_MIB: u64 = 256;
const NODES: usize = 3;

/// A server that takes longer for a request without load fails the run.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The options that differ between the clusters.
pub(super) struct Setup {
    level: &'static str,
    io: &'static str,
    has_one_cold_replica: bool,
}

pub(super) struct Cluster {
    servers: Servers,
    /// How many bytes of different values the servers can hold.
    capacity_bytes: usize,
}

enum Servers {
    Memring(Vec<Node>),
    /// Each holds all keys, so that a client can ask any of them.
    Memcached(Vec<Node>),
    /// The first is a proxy, which divides the keys among the others.
    Proxied(Vec<Node>),
}

/// The worst that the checks during one workload have found.
#[derive(Default)]
pub(super) struct Health {
    pub(super) resident_bytes: u64,
    /// A node was not ready, or had declared another one failed.
    pub(super) was_reported_down: bool,
    pub(super) peer_trips: u64,
    trips_before: u64,
}

impl Setup {
    pub(super) const MEMCACHED: Self = Self { level: "", io: "", has_one_cold_replica: false };

    pub(super) fn all() -> Vec<Self> {
        let mut setups = Vec::new();
        for has_one_cold_replica in [false, true] {
            for level in ["quorum", "one"] {
                setups.extend(["epoll", "uring"].map(|io| Self { level, io, has_one_cold_replica }));
            }
        }
        setups
    }

    pub(super) fn name(&self) -> String {
        if self.level.is_empty() {
            return "memcached".to_owned();
        }
        format!("{}, {}{}", self.level, if self.has_one_cold_replica { "cold, " } else { "" }, self.io)
    }

    fn options(&self) -> String {
        let Self { level, io, .. } = self;
        let cold = if self.has_one_cold_replica { "--cold-replicas 1" } else { "" };
        format!("--read {level} --write {level} --io {io} {cold}")
    }
}

impl Cluster {
    /// Starts the servers, and fills their memory.
    pub(super) fn start(contestant: &Contestant, setup: &Setup) -> Result<Self> {
        let servers = if contestant.kind == ServerKind::Memring {
            Servers::Memring(contestant.start_cluster(&settings(), NODES, &|_| setup.options())?.nodes)
        } else {
            Servers::Memcached(start_memcached(contestant)?)
        };

        Self::filled(servers, if setup.has_one_cold_replica { NODES } else { 1 })
    }

    /// Starts memcached servers behind a proxy that is set up for the workload, and fills their memory.
    pub(super) fn start_proxied(proxy: &Proxy, memcached: &Contestant, workload: Workload) -> Result<Self> {
        // twemproxy's README advises small buffers for many connections. Its default of 16 KB suits large values.
        let options = if workload == Workload::Large { "" } else { "--mbuf-size 512" };

        let mut servers = start_memcached(memcached)?;
        servers.insert(0, proxy.start(&servers, None, options)?);
        Self::filled(Servers::Proxied(servers), NODES)
    }

    /// The servers hold `distinct_nodes` times as many different values as one of them.
    fn filled(servers: Servers, distinct_nodes: usize) -> Result<Self> {
        let cluster = Self { servers, capacity_bytes: (distinct_nodes * MEMORY_MIB as usize) << 20 };

        // Small items come first, so that memcached has pages for them, and memring a leader for their partitions.
        cluster.send_each(&cluster.prepare(Workload::Surge)?.writes)?;
        cluster.prepare(Workload::Large)?;
        cluster.send_each(&filler(cluster.capacity_bytes * 3 / 4))?;
        Ok(cluster)
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        let endpoints = if matches!(self.servers, Servers::Proxied(_)) { 1 } else { NODES };
        self.servers()[..endpoints].iter().map(Node::socket_address).collect()
    }

    /// Stores the keys of a workload, and reads them so that they are not the first to be evicted.
    pub(super) fn prepare(&self, workload: Workload) -> Result<Requests> {
        let requests = workload.requests(self.capacity_bytes * 2 / 5);
        self.send_each(&requests.setup)?;
        self.send_each(&requests.reads)?;
        Ok(requests)
    }

    /// Sends the requests one at a time, and returns how many keys of each have succeeded.
    pub(super) fn send_each(&self, requests: &[Request]) -> Result<Vec<usize>> {
        let receivers = if matches!(self.servers, Servers::Memcached(_)) { NODES } else { 1 };
        let mut succeeded = vec![usize::MAX; requests.len()];
        let mut buffer = vec![0; 256 * 1024];

        for server in &self.servers()[..receivers] {
            let mut stream = server.connect()?.with_timeout(REPLY_TIMEOUT);

            for (request, succeeded) in requests.iter().zip(&mut succeeded) {
                stream.write_all(&request.bytes)?;

                let mut reply = ReplyCounter::default();
                while reply.commands < request.commands {
                    match stream.read(&mut buffer)? {
                        0 => return Err(Error::other("a server has closed a connection")),
                        count => reply.feed(&buffer[..count]),
                    }
                }
                *succeeded = reply.succeeded.min(*succeeded);
            }
        }
        Ok(succeeded)
    }

    pub(super) fn begin_checks(&self) -> Result<Health> {
        Ok(Health { trips_before: self.peer_trips()?, ..Health::default() })
    }

    pub(super) fn check(&self, health: &mut Health) -> Result<()> {
        for server in self.servers() {
            health.resident_bytes = health.resident_bytes.max(server.resident_bytes()?);
        }
        if let Servers::Memring(nodes) = &self.servers {
            health.was_reported_down |= nodes.iter().any(|node| !node.is_ready() || node.sees_failure());
        }

        health.peer_trips = self.peer_trips()? - health.trips_before;
        Ok(())
    }

    /// Returns the kernel's memory for the client sockets of the first server, as ss(8) reports it.
    pub(super) fn socket_bytes(&self) -> Result<u64> {
        let filter = format!("sport = :{}", self.servers()[0].socket_address().port());
        let output = Command::new("ss").args(["-tmnH", &filter]).output();
        let output = output.map_err(|error| Error::other(format!("cannot run ss, of iproute2: {error}")))?;

        // In `skmem:(r0,rb131072,t0,tb87040,f0,w0,…)`, these three are received, reserved and unsent bytes.
        let bytes_of = |field: &str| field.strip_prefix(['r', 'f', 'w'])?.parse::<u64>().ok();
        Ok(String::from_utf8_lossy(&output.stdout).split(['(', ',']).filter_map(bytes_of).sum())
    }

    /// Returns how often a node has begun to avoid another one.
    fn peer_trips(&self) -> Result<u64> {
        let Servers::Memring(nodes) = &self.servers else { return Ok(0) };
        nodes.iter().map(|node| Ok(node.stat("stats", "peer_trips")?)).sum()
    }

    fn servers(&self) -> &[Node] {
        let (Servers::Memring(servers) | Servers::Memcached(servers) | Servers::Proxied(servers)) = &self.servers;
        servers
    }
}

fn settings() -> ServerSettings {
    ServerSettings { connections_max: 4096, ..ServerSettings::of_cap(MEMORY_MIB) }
}

fn start_memcached(memcached: &Contestant) -> Result<Vec<Node>> {
    (0..NODES).map(|_| memcached.start(&settings(), "")).collect()
}
