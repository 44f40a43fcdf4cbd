//! A rolling restart of three real nodes with one replica, as an orchestrator does it: SIGTERM, wait for the exit,
//! start, wait for `/startupz`. All items must survive, and reads must not wait for the node that is down.

use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::Cluster;
use memring_launcher::client::Framing;
use memring_launcher::clock::{now_us, pause, seconds_since, wait_for};

use super::cluster::{NODES, connect};
use super::scenarios::FaultOptions;

/// The number of items, each of [`VALUE_BYTES`].
const ITEMS: usize = 200_000;

const VALUE_BYTES: usize = 1024;

/// Requests that are sent before their replies are read.
const PIPELINE: usize = 500;

/// How long a node may take to take its share back.
const RETURNS_WITHIN: Duration = Duration::from_secs(60);

/// A node that cannot hand over its share waits at least this long. Its frozen peers are declared failed later than
/// that.
const MIN_STOP_WAIT: Duration = Duration::from_millis(500);

/// How soon a node must exit after a second SIGTERM.
const FORCED_STOP_WITHIN: Duration = Duration::from_secs(3);

/// Restarts the nodes one by one, and counts the items that are left.
pub fn restarts(options: &FaultOptions) -> Result<(), String> {
    let more = ["--replicas", "1", "--memory-limit", "512m"];
    let mut cluster = options.loopback("restarts", &more)?;
    cluster.start()?;
    fill(cluster.nodes[0].socket_address()).map_err(|error| format!("filling: {error}"))?;
    for number in 0..NODES {
        let other = cluster.nodes[(number + 1) % NODES].socket_address();
        let began = now_us();
        let node = &mut cluster.nodes[number];
        node.stop()?;
        let stopped = seconds_since(began);
        let kept_meanwhile = kept(other).map_err(|error| format!("reading while {} is down: {error}", node.name))?;
        let began = now_us();
        node.start()?;
        wait_for(RETURNS_WITHIN, || Ok(node.get_ok("/startupz").map(drop)?))?;
        let back = seconds_since(began);
        println!(
            "restarts: {} stopped after {stopped:.1} s, {kept_meanwhile} of {ITEMS} held meanwhile, back after {back:.1} s",
            node.name
        );
        if kept_meanwhile < ITEMS {
            return Err(format!("items were missing while {} was down", node.name));
        }
    }
    for node in &cluster.nodes {
        let kept = kept(node.socket_address()).map_err(|error| format!("reading in the end: {error}"))?;
        println!(
            "restarts: {kept} of {ITEMS} items through {} ({:.2} %)",
            node.name,
            kept as f64 * 100.0 / ITEMS as f64
        );
        if kept < ITEMS {
            return Err(format!("only {kept} of {ITEMS} items were kept"));
        }
    }
    second_signal(&mut cluster)
}

/// Checks that a node whose peers do not answer waits to hand over its share, and exits at once on a second SIGTERM.
fn second_signal(cluster: &mut Cluster) -> Result<(), String> {
    cluster.nodes[1].signal("STOP")?;
    cluster.nodes[2].signal("STOP")?;
    let node = &mut cluster.nodes[0];
    node.signal("TERM")?;
    pause(MIN_STOP_WAIT);
    if node.has_exited() {
        return Err(format!("{} did not wait for its share to be lent", node.name));
    }
    node.signal("TERM")?;
    let exited = || if node.has_exited() { Ok(()) } else { Err("it still runs".to_owned()) };
    wait_for(FORCED_STOP_WITHIN, exited).map_err(|why| format!("{} got SIGTERM twice: {why}", node.name))
}

fn fill(node: SocketAddr) -> std::io::Result<()> {
    let mut conn = connect(node)?;
    let value = "x".repeat(VALUE_BYTES);
    for first in (0..ITEMS).step_by(PIPELINE) {
        let set = |item: usize| format!("set item-{item} 0 0 {VALUE_BYTES}\r\n{value}\r\n");
        conn.try_send((first..first + PIPELINE).map(set).collect::<String>().as_bytes())?;
        for _ in 0..PIPELINE {
            let reply = conn.try_reply(Framing::Single)?;
            if reply.line != "STORED" {
                return Err(std::io::Error::other(reply.line));
            }
        }
    }
    Ok(())
}

/// Counts the items that can be read through a node.
fn kept(node: SocketAddr) -> std::io::Result<usize> {
    let mut conn = connect(node)?;
    let mut found = 0;
    for first in (0..ITEMS).step_by(PIPELINE) {
        conn.try_send(
            (first..first + PIPELINE).map(|item| format!("get item-{item}\r\n")).collect::<String>().as_bytes(),
        )?;
        for _ in 0..PIPELINE {
            let reply = conn.try_reply(Framing::UntilEnd)?;
            found += usize::from(reply.block.is_some_and(|block| block.len() == VALUE_BYTES));
        }
    }
    Ok(found)
}
