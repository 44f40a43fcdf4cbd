//! Full memory on real nodes: unequal limits, and a client whose working set is several times as large.

use std::net::SocketAddr;

use memring_launcher::Cluster;
use memring_launcher::client::Framing;
use memring_launcher::clock::pause;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{NODES, connect};
use super::context::ClientContext;
use crate::check::evictable::Memory;

/// `-m` of each node, in megabytes. The registers of the other clients take four.
const MEGABYTES: [usize; NODES] = [5, 8, 5];

const VALUE_BYTES: usize = 10_000;

/// Keys of the working set: 24 MB.
const KEYS: usize = 2400;

const REQUEST_EVERY: std::time::Duration = std::time::Duration::from_millis(3);

/// Gives the nodes little memory, from their next start on.
pub(super) fn limit_memory(cluster: &mut Cluster) {
    for (node, megabytes) in cluster.nodes.iter_mut().zip(MEGABYTES.into_iter().cycle()) {
        node.add_options(["-m".to_owned(), megabytes.to_string()]);
    }
}

/// Stores the working set once, so that every further write evicts.
pub(super) fn fill(node: SocketAddr) -> std::io::Result<()> {
    let (mut conn, value) = (connect(node)?, "x".repeat(VALUE_BYTES));
    (0..KEYS).try_for_each(|key| {
        conn.try_request(&format!("set filler-{key} 0 0 {VALUE_BYTES}\r\n{value}"), Framing::Single).map(drop)
    })
}

/// Reads keys of the working set and stores those that miss, until the scenario stops. Errors are expected during
/// faults. With free memory, it does nothing.
pub(super) fn keep_full(ctx: &ClientContext) {
    if ctx.memory == Memory::Free {
        return;
    }

    let (mut random, value) = (StdRng::seed_from_u64(ctx.seed), "x".repeat(VALUE_BYTES));
    for node in ctx.clients.iter().cycle().take_while(|_| !ctx.is_done()) {
        pause(REQUEST_EVERY);
        let Ok(mut conn) = connect(*node) else { continue };
        let mut fetch = || {
            let key = format!("filler-{}", random.random_range(0..KEYS));
            if conn.try_request(&format!("mg {key}"), Framing::Single)?.line == "EN" {
                conn.try_request(&format!("set {key} 0 0 {VALUE_BYTES}\r\n{value}"), Framing::Single)?;
            }
            pause(REQUEST_EVERY);
            std::io::Result::Ok(())
        };
        let _ = (0..100).try_for_each(|_| fetch());
    }
}
