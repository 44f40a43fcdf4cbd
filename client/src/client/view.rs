//! A snapshot of the topology with the links to its servers. Calls share it, and a refresh replaces it.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::link::{Link, LinkConfig};
use crate::topology::Topology;

/// The current topology, and a link to each of its servers.
#[derive(Debug)]
pub(super) struct ClusterView {
    pub(super) topology: Arc<Topology>,
    /// One for each server; `None` without a known address.
    links: Vec<Option<Arc<Link>>>,
}

impl ClusterView {
    /// Creates a view of a topology. It reuses the links in `before`, with their connections, for servers that remain.
    pub(super) fn of(
        topology: Topology,
        before: &[Arc<Link>],
        config: &LinkConfig,
        refresh_signal: &Arc<Notify>,
    ) -> Self {
        let link = |address: &str| {
            let known = before.iter().find(|link| link.address() == address);
            known.cloned().unwrap_or_else(|| Arc::new(Link::new(address, config, refresh_signal)))
        };
        let links = topology.servers().iter().map(|server| &server.address);
        let links = links.map(|address| (!address.is_empty()).then(|| link(address))).collect();
        Self { topology: Arc::new(topology), links }
    }

    /// The link to a server, if its address is known.
    pub(super) fn link(&self, server: usize) -> Option<&Arc<Link>> {
        self.links.get(server)?.as_ref()
    }

    /// Whether the server has a known address and a closed breaker.
    pub(super) fn is_available(&self, server: usize) -> bool {
        self.link(server).is_some_and(|link| link.is_available())
    }

    pub(super) fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.links.iter().flatten()
    }
}
