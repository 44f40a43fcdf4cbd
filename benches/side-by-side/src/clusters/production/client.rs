//! Sends the steps of a workload to a cluster, and stores each item that it misses.

use std::collections::BTreeSet;
use std::io::Result;

use super::workload::{Operation, Request, Step, Workload};
use crate::clusters::clients::{Counts, Routing};
use crate::protocols::ServerProtocol;
use crate::random::hash;
use crate::servers::Server;
use crate::wire::Client;

pub(super) struct WorkloadClient<'a> {
    workload: &'a Workload,
    routing: Routing,
    connections: Vec<Client>,
    refused_writes: u64,
}

impl<'a> WorkloadClient<'a> {
    pub(super) fn new(servers: &[Server], routing: Routing, workload: &'a Workload) -> Result<Self> {
        let connect = |server: &Server| Client::new(server.connect()?, ServerProtocol::Memcached, 0);
        let connections = servers.iter().map(connect).collect::<Result<_>>()?;
        Ok(Self { workload, routing, connections, refused_writes: 0 })
    }

    pub(super) fn disconnect_first(&mut self) {
        self.connections.remove(0);
    }

    pub(super) fn refused_writes(&self) -> u64 {
        self.refused_writes
    }

    pub(super) fn replay(&mut self, steps: &[Step]) -> Result<Counts> {
        steps.iter().enumerate().map(|(turn, step)| self.step(turn, step)).sum()
    }

    fn step(&mut self, turn: usize, step: &[Request]) -> Result<Counts> {
        let nodes = self.connections.len();
        if self.routing == Routing::RoundRobin {
            return self.send(turn % nodes, step);
        }

        let mut groups = vec![Vec::new(); nodes];
        for request in step {
            groups[hash(request.item as u64) as usize % nodes].push(*request);
        }
        groups.iter().enumerate().map(|(node, group)| self.send(node, group)).sum()
    }

    fn send(&mut self, node: usize, requests: &[Request]) -> Result<Counts> {
        let Workload { items, refill, .. } = self.workload;
        let connection = &mut self.connections[node];
        let (reads, writes): (Step, Step) = requests.iter().partition(|request| request.operation == Operation::Get);

        let keys: Vec<&str> = reads.iter().map(|read| items[read.item].key.as_str()).collect();
        let missed = connection.missing(&keys)?;

        let mut refilled = BTreeSet::new();
        let refills = missed
            .iter()
            .map(|at| Request { operation: *refill, item: reads[*at].item })
            .filter(|request| items[request.item].value_bytes > 0 && refilled.insert(request.item));
        let put = |out: &mut Vec<u8>, write: Request| write.operation.put(out, &items[write.item]);
        self.refused_writes += connection.write_each(refills.chain(writes), put)?;

        Ok(Counts { reads: reads.len() as u64, hits: (reads.len() - missed.len()) as u64 })
    }
}
