//! A client of a whole cluster, which sets each key that it misses.

use std::io::{Error, Result};

use memring_launcher::Node;

use super::workloads::Request;
use crate::hits::STEP_KEYS;
use crate::items::Sizes;
use crate::pipeline::Pipeline;
use crate::protocols::ServerProtocol;
use crate::random::hash;

/// How requests find their server.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Routing {
    /// A key's hash chooses the server, and the keys of a dead server miss, as with memcached's clients.
    ByKey,
    /// Each step goes to the next connected node.
    RoundRobin,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Counts {
    pub(super) reads: u64,
    pub(super) hits: u64,
}

impl Counts {
    pub(super) fn hit_rate(self) -> f64 {
        self.hits as f64 / self.reads as f64
    }
}

impl std::iter::Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| Self { reads: sum.reads + one.reads, hits: sum.hits + one.hits })
    }
}

pub(super) struct ClusterClient {
    routing: Routing,
    sizes: Sizes,
    connections: Vec<Option<Pipeline>>,
    /// The node of the last step.
    turn: usize,
    /// Sets that go out before the next gets: one list for each server, or a single one for all.
    pending: Vec<Vec<u32>>,
    refused_sets: u64,
}

impl ClusterClient {
    pub(super) fn new(servers: &[Node], routing: Routing, sizes: Sizes) -> Result<Self> {
        let connections = servers.iter().map(|_| None).collect();
        let pending = vec![Vec::new(); if routing == Routing::ByKey { servers.len() } else { 1 }];
        let mut client = Self { routing, sizes, connections, turn: 0, pending, refused_sets: 0 };
        servers.iter().enumerate().try_for_each(|(node, server)| client.connect(node, server))?;
        Ok(client)
    }

    fn connect(&mut self, node: usize, server: &Node) -> Result<()> {
        self.connections[node] = Some(Pipeline::new(server.connect()?, ServerProtocol::Memcached, self.sizes.most()));
        Ok(())
    }

    pub(super) fn disconnect(&mut self, node: usize) {
        self.connections[node] = None;
    }

    pub(super) fn refused_sets(&self) -> u64 {
        self.refused_sets
    }

    /// Sends requests in steps, as fast as they are answered.
    pub(super) fn replay(&mut self, requests: &[Request]) -> Result<Counts> {
        requests.chunks(STEP_KEYS).map(|step| self.step(step)).sum()
    }

    /// Sends the sets, then the gets.
    fn step(&mut self, requests: &[Request]) -> Result<Counts> {
        let groups = self.pending.len();
        let group_of = |key| (hash(u64::from(key)) % groups as u64) as usize;
        let mut reads = vec![Vec::new(); groups];
        for request in requests {
            match *request {
                Request::Read(key) => reads[group_of(key)].push(key),
                Request::Write(key) => self.pending[group_of(key)].push(key),
            }
        }
        let asked = reads.iter().enumerate().filter(|(_, keys)| !keys.is_empty());
        asked.map(|(group, keys)| Ok(Counts { reads: keys.len() as u64, hits: self.read(group, keys)? })).sum()
    }

    fn read(&mut self, group: usize, keys: &[u32]) -> Result<u64> {
        let node = if self.routing == Routing::ByKey { group } else { self.next_turn()? };
        let sets = std::mem::take(&mut self.pending[group]);
        let Some(connection) = &mut self.connections[node] else { return Ok(0) };
        let answer = connection.read_through(keys, self.sizes, &sets, &mut self.pending[group]);
        let (hits, stored) = answer.map_err(|error| Error::other(format!("node {node}: {error}")))?;
        self.refused_sets += stored.refused;
        Ok(hits)
    }

    fn next_turn(&mut self) -> Result<usize> {
        let nodes = self.connections.len();
        let next = (1..=nodes).map(|ahead| (self.turn + ahead) % nodes).find(|node| self.connections[*node].is_some());
        self.turn = next.ok_or_else(|| Error::other("the connections to all nodes have failed"))?;
        Ok(self.turn)
    }
}
