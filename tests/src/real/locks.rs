//! The scenario `locks`: a client releases its locks by `delete` just as its node stops hearing another one, while other
//! clients try to take them by `add`.
//!
//! The deletes take effect, but their node does not learn that. If it repeated them, a lock would get two holders. Only
//! a run with free memory can show this, because a full cache may also evict a lock.

use std::time::Duration;

use memring_launcher::Cluster;
use memring_launcher::clock::pause;

use super::cluster::{NODES, Networking};
use super::context::UnmetReply;
use super::namespaces::NetNamespaces;
use super::porcupine;
use super::scenarios::FaultOptions;
use super::transcript::{Exchange, RecordingClient, add_final_reads};

/// The locks of one round. Each node leads about a third of them.
const LOCKS: usize = 150;

/// The clients that try to take each lock, one after another. The loss lasts until the last one has tried.
const CONTENDERS: usize = 6;
const CONTENDER_INTERVAL: Duration = Duration::from_millis(170);

/// Runs the scenario `locks`, with one round for each node as that of the owner.
pub fn locks(options: &FaultOptions, namespaces: &NetNamespaces) -> Result<(), String> {
    for node in 0..NODES {
        // Each round needs a new cluster, because nodes avoid a peer for a while after it was silent.
        let name = format!("locks-n{}", node + 1);
        let mut cluster = options.cluster(&name, Networking::Namespaces(namespaces), UnmetReply::Error)?;

        let mut transcript = release_during_loss(&cluster, namespaces, node)?;
        cluster.wait_healthy()?;

        add_final_reads(&mut transcript, &cluster.clients())?;
        porcupine::check(&name, &transcript, options.memory, &cluster.folder)?;
    }
    Ok(())
}

fn release_during_loss(cluster: &Cluster, namespaces: &NetNamespaces, node: usize) -> Result<Vec<Exchange>, String> {
    let nodes = cluster.clients();
    let unheard = (node + 2) % NODES;
    let locks: Vec<String> = (0..LOCKS).map(|number| format!("lock-{number}")).collect();

    let mut owner = RecordingClient::new(&nodes);
    send_adds(&mut owner, node, &locks, "owner")?;
    owner.receive();

    namespaces.cut_one_way(unheard, node)?;
    locks.iter().try_for_each(|lock| owner.send(node, lock, format!("delete {lock}")))?;

    std::thread::scope(|scope| {
        let mut clients = vec![scope.spawn(|| owner.finish())];
        for number in 1..=CONTENDERS {
            let mut contender = RecordingClient::new(&nodes);
            pause(CONTENDER_INTERVAL);
            send_adds(&mut contender, (node + number) % NODES, &locks, &format!("contender-{number}"))?;
            clients.push(scope.spawn(|| contender.finish()));
        }

        if namespaces.heal()? == 0 {
            return Err("no packet was dropped".to_owned());
        }
        Ok(clients.into_iter().flat_map(|client| client.join().expect("a client does not panic")).collect())
    })
}

fn send_adds(client: &mut RecordingClient<'_>, node: usize, locks: &[String], holder: &str) -> Result<(), String> {
    locks.iter().try_for_each(|lock| client.send(node, lock, format!("add {lock} 0 0 {}\r\n{holder}", holder.len())))
}
