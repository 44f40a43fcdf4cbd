//! Sends the steps of a workload to a cluster, and stores each item that it misses.

use std::collections::BTreeSet;
use std::io::{Error, Result};
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::{Client, Node};

use super::workload::{Operation, Request, Step, Workload};
use crate::clock::Stopwatch;
use crate::clusters::clients::{Counts, Routing};
use crate::clusters::cluster::Cluster;
use crate::pipeline::Pipeline;
use crate::protocols::ServerProtocol;
use crate::random::hash;

pub(super) struct WorkloadClient<'a> {
    workload: &'a Workload,
    routing: Routing,
    proxy: Option<SocketAddr>,
    connections: Vec<Option<Pipeline>>,
    /// The connection of the last step.
    turn: usize,
    /// Why the first connection that has failed did so.
    error: Option<Error>,
    /// How long the last step has waited for its reads, or for its writes if it had no reads.
    pub(super) latency: Duration,
    /// Reads that got an error, or had no connection. They also count as misses.
    pub(super) failed_reads: u64,
    pub(super) refused_writes: u64,
}

/// The part of a step that goes to one server.
#[derive(Clone, Default)]
struct Batch<'a> {
    keys: Vec<&'a str>,
    /// The item of each key.
    reads: Vec<usize>,
    missed: Vec<usize>,
    writes: Vec<Request>,
}

impl<'a> WorkloadClient<'a> {
    pub(super) fn new(cluster: &Cluster, workload: &'a Workload) -> Result<Self> {
        Self::connected(cluster, workload, |_| true)
    }

    /// Returns a client that sends all requests to one server. The cluster must not need clients to hash their keys.
    pub(super) fn of_one_server(cluster: &Cluster, workload: &'a Workload, server: usize) -> Result<Self> {
        Self::connected(cluster, workload, |index| index == server)
    }

    fn connected(cluster: &Cluster, workload: &'a Workload, is_used: impl Fn(usize) -> bool) -> Result<Self> {
        let open =
            |(index, server): (usize, &Node)| is_used(index).then(|| connect(server.socket_address())).transpose();
        Ok(Self {
            workload,
            routing: cluster.routing(),
            proxy: cluster.proxy.as_ref().map(Node::socket_address),
            connections: cluster.endpoints().iter().enumerate().map(open).collect::<Result<_>>()?,
            turn: 0,
            error: None,
            latency: Duration::ZERO,
            failed_reads: 0,
            refused_writes: 0,
        })
    }

    pub(super) fn reconnect(&mut self, node: usize, server: &Node) -> Result<()> {
        self.connections[node] = Some(connect(server.socket_address())?);
        Ok(())
    }

    pub(super) fn disconnect(&mut self, node: usize) {
        self.connections[node] = None;
    }

    /// Sends the steps as fast as they are answered. Fails if a connection does.
    pub(super) fn replay(&mut self, steps: &[Step]) -> Result<Counts> {
        let send = |step: &Step| {
            let counts = self.step(step);
            self.error.take().map_or(Ok(counts), Err)
        };
        steps.iter().map(send).sum()
    }

    /// Sends one step. A node whose connection fails is not used again until [`Self::reconnect`].
    pub(super) fn step(&mut self, step: &[Request]) -> Counts {
        let failed_before = self.failed_reads;
        let mut batches = self.route(step);

        let watch = Stopwatch::start();
        let counts = self.read(&mut batches);
        let read_time = watch.elapsed();

        for (node, batch) in batches.into_iter().enumerate() {
            self.write(node, batch);
        }
        self.latency = if counts.reads > 0 { read_time } else { watch.elapsed() };

        // twemproxy closes the connection of a client whose request it could not forward.
        let has_failed = self.failed_reads > failed_before || self.error.is_some();
        if has_failed && let Some(proxy) = self.proxy {
            self.error = connect(proxy).map(|connection| self.connections[0] = Some(connection)).err();
        }
        counts
    }

    fn route(&mut self, step: &[Request]) -> Vec<Batch<'a>> {
        let nodes = self.connections.len();
        let mut following = (1..=nodes).map(|ahead| (self.turn + ahead) % nodes);
        self.turn = following.find(|node| self.connections[*node].is_some()).unwrap_or(0);

        let mut batches = vec![Batch::default(); nodes];
        for request in step {
            let batch = match self.routing {
                Routing::ByKey => &mut batches[hash(request.item as u64) as usize % nodes],
                Routing::RoundRobin => &mut batches[self.turn],
            };

            if request.operation == Operation::Get {
                batch.keys.push(&self.workload.items[request.item].key);
                batch.reads.push(request.item);
            } else {
                batch.writes.push(*request);
            }
        }
        batches
    }

    /// Asks all servers before it waits for any of them, as clients that hash keys do.
    fn read(&mut self, batches: &mut [Batch]) -> Counts {
        let asked: Vec<_> = batches.iter_mut().enumerate().filter(|(_, batch)| !batch.keys.is_empty()).collect();
        for (node, batch) in &asked {
            self.with_connection(*node, |connection| connection.send_get(&batch.keys));
        }

        let mut counts = Counts::default();
        for (node, batch) in asked {
            let reads = batch.keys.len() as u64;
            counts.reads += reads;

            let Some(Some(missed)) = self.with_connection(node, |connection| connection.missing(&batch.keys)) else {
                self.failed_reads += reads;
                continue;
            };
            counts.hits += reads - missed.len() as u64;
            batch.missed = missed.into_iter().map(|at| batch.reads[at]).collect();
        }
        counts
    }

    fn write(&mut self, node: usize, batch: Batch) {
        let Workload { items, refill, .. } = self.workload;
        let mut refilled = BTreeSet::new();
        let missed = batch.missed.into_iter().filter(|item| items[*item].value_bytes > 0 && refilled.insert(*item));
        let writes = missed.map(|item| Request { operation: *refill, item }).chain(batch.writes);

        let put = |out: &mut Vec<u8>, write: Request| write.operation.put(out, &items[write.item]);
        self.refused_writes += self.with_connection(node, |connection| connection.write_each(writes, put)).unwrap_or(0);
    }

    fn with_connection<T>(&mut self, node: usize, call: impl FnOnce(&mut Pipeline) -> Result<T>) -> Option<T> {
        let result = call(self.connections[node].as_mut()?);
        if let Err(error) = &result {
            self.disconnect(node);
            self.error.get_or_insert(Error::other(format!("node {node}: {error}")));
        }
        result.ok()
    }
}

fn connect(address: SocketAddr) -> Result<Pipeline> {
    Ok(Pipeline::new(Client::connect(address)?, ServerProtocol::Memcached, 0))
}
