//! The targets of a load: a single server, a ring of nodes, or a proxy in front of servers. Each is started, filled,
//! and stopped on drop.

use std::io::{Error, Result};
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::Node;
use memring_launcher::clock::{Deadline, pause};

use crate::proxy::Proxy;
use crate::servers::{Contestant, ServerKind, ServerSettings};
use crate::speed::generator::{Generator, Keys};
use crate::speed::replies::Order;
use crate::speed::workloads::{Command, Items, Workload};

/// A write is answered before its last copy is made: so long a node may lack what was set.
const COPY_TIME_MAX: Duration = Duration::from_secs(20);

const LOOK_TIME: Duration = Duration::from_millis(100);

/// Servers behind a proxy.
const PROXIED: usize = 3;

/// A running target, killed when dropped.
pub(crate) struct Target {
    pub(crate) name: String,
    /// Connections are spread over these.
    pub(crate) addresses: Vec<SocketAddr>,
    /// Every process that works for a reply.
    pub(crate) pids: Vec<u32>,
    pub(crate) order: Order,
    is_redis: bool,
    servers: Vec<Node>,
}

impl Target {
    pub(crate) fn alone(contestant: &Contestant, settings: &ServerSettings) -> Result<Self> {
        Self::alone_with(contestant, settings, "")
    }

    /// Starts a single server with the extra options `more`.
    pub(crate) fn alone_with(contestant: &Contestant, settings: &ServerSettings, more: &str) -> Result<Self> {
        let server = contestant.start(settings, more)?;
        let target = Self::of(contestant.name.clone(), vec![server.socket_address()], vec![server], Order::AsRequested);
        Ok(Self { is_redis: contestant.kind == ServerKind::Redis, ..target })
    }

    /// Starts a ring of nodes with three replicas and the extra options `more`.
    pub(crate) fn cluster(
        contestant: &Contestant,
        settings: &ServerSettings,
        nodes: usize,
        more: &str,
    ) -> Result<Self> {
        let servers = contestant.start_cluster(settings, nodes, &|_| more.to_owned())?.nodes;
        let addresses = servers.iter().map(Node::socket_address).collect();
        Ok(Self::of(contestant.name.clone(), addresses, servers, Order::AsRequested))
    }

    /// A proxy in front of three servers, each of which keeps a third of the items.
    pub(crate) fn proxied(proxy: &Proxy, contestant: &Contestant, settings: &ServerSettings) -> Result<Self> {
        let behind: Vec<Node> = (0..PROXIED).map(|_| contestant.start(settings, "")).collect::<Result<_>>()?;
        let server = proxy.start(&behind, settings.cores, "")?;
        let address = server.socket_address();
        let servers = std::iter::once(server).chain(behind).collect();
        let name = format!("{} and {PROXIED} {}", proxy.name, contestant.name);
        Ok(Self::of(name, vec![address], servers, Order::Any))
    }

    fn of(name: String, addresses: Vec<SocketAddr>, servers: Vec<Node>, order: Order) -> Self {
        let pids = servers.iter().map(Node::pid).collect();
        Self { name, addresses, pids, order, is_redis: false, servers }
    }

    /// Returns the same processes as a target whose clients all use the first address. It must not outlive this one.
    pub(crate) fn through_first(&self) -> Self {
        let (name, addresses) = (self.name.clone(), self.addresses[..1].to_vec());
        Self { name, addresses, pids: self.pids.clone(), servers: Vec::new(), ..*self }
    }

    pub(crate) fn named(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    pub(crate) fn servers(&self) -> &[Node] {
        &self.servers
    }

    /// A load in the words that it understands; `None` if it takes no part.
    pub(crate) fn load(&self, workload: &Workload) -> Option<Workload> {
        if self.is_redis { workload.of_redis() } else { Some(*workload) }
    }

    /// Sets all items of a size, and sees that each address answers them.
    pub(crate) fn fill(&self, items: Items) -> Result<()> {
        let failed = |error| Error::other(format!("{}, filling it: {error}", self.name));
        let filling = Workload::filling(items);
        send_all(&self.load(&filling).unwrap_or(filling), self.addresses[0], self.order).map_err(failed)?;
        let deadline = Deadline::after(COPY_TIME_MAX);
        for address in &self.addresses {
            let checking = Workload::checking(items);
            let one_by_one = || Workload { command: Command::Get, ..filling }.of_redis();
            let checking = self.load(&checking).or_else(one_by_one).unwrap_or(checking);
            while let Err(error) = send_all(&checking, *address, self.order) {
                if self.addresses.len() == 1 || deadline.has_passed() {
                    return Err(failed(error));
                }
                pause(LOOK_TIME);
            }
        }
        Ok(())
    }
}

fn send_all(workload: &Workload, address: SocketAddr, order: Order) -> Result<()> {
    let items = workload.items;
    let mut generator = Generator::connect(workload, &[address], order, Keys::in_order(items))?;
    generator.run_batches(u64::from(items.count) / workload.batch.keys() as u64)
}
