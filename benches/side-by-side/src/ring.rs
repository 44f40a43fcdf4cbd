//! A ring of memring nodes on this machine, each of which can be started again with its name and ports.

use std::io::{Error, Result};
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use memring_launcher::clock::{Deadline, pause};
use memring_launcher::http_get;

use crate::servers::{Contestant, STARTS_MAX, Server, ServerSettings, free_ports};

/// Nodes that do not hold all of their share after this time are given up.
const TOGETHER_TIME_MAX: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Running nodes, killed when dropped.
pub(crate) struct Ring {
    contestant: Contestant,
    settings: ServerSettings,
    ports: Vec<[u16; 3]>,
    options: Vec<String>,
    servers: Vec<Server>,
}

impl Ring {
    /// Starts the nodes and waits until each holds its share. `more` gives the extra options of a node by its index.
    pub(crate) fn start(
        contestant: &Contestant,
        settings: &ServerSettings,
        nodes: usize,
        more: &dyn Fn(usize) -> String,
    ) -> Result<Self> {
        let mut last = Error::other("never started");
        for _ in 0..STARTS_MAX {
            match Self::start_once(contestant, settings, nodes, more) {
                Ok(ring) => return Ok(ring),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    pub(crate) fn servers(&self) -> &[Server] {
        &self.servers
    }

    pub(crate) fn peer_ports(&self) -> Vec<u16> {
        self.ports.iter().map(|[_, peers, _]| *peers).collect()
    }

    pub(crate) fn into_servers(self) -> Vec<Server> {
        self.servers
    }

    pub(crate) fn has_exited(&mut self, node: usize) -> bool {
        self.servers[node].has_exited()
    }

    /// Starts a node that has exited, and does not wait for it.
    pub(crate) fn relaunch(&mut self, node: usize) -> Result<()> {
        self.servers[node] =
            self.contestant.launch_with_log(&self.settings, self.ports[node], &self.options[node], Stdio::null())?;
        Ok(())
    }

    /// Whether a load balancer would send clients to the node.
    pub(crate) fn is_ready(&self, node: usize) -> bool {
        self.get(node, "/readyz").is_some()
    }

    /// Whether each node is ready, and sees all nodes alive and with all of their share.
    pub(crate) fn is_complete(&self) -> bool {
        let nodes = self.servers.len();
        let sees_all = |node| self.get(node, "/api/cluster").is_some_and(|answer| all_hold_their_share(&answer, nodes));
        (0..nodes).all(|node| self.is_ready(node) && self.get(node, "/startupz").is_some() && sees_all(node))
    }

    /// Whether `node` has declared a member failed.
    pub(crate) fn sees_failure(&self, node: usize) -> bool {
        self.get(node, "/api/cluster").is_some_and(|answer| answer.contains("\"state\":\"failed\""))
    }

    fn start_once(
        contestant: &Contestant,
        settings: &ServerSettings,
        nodes: usize,
        more: &dyn Fn(usize) -> String,
    ) -> Result<Self> {
        let ports: Vec<[u16; 3]> = (0..nodes).map(|_| free_ports()).collect();
        let joined: Vec<String> = ports.iter().map(|[_, peers, _]| format!("127.0.0.1:{peers}")).collect();
        let shared = format!("--advertise 127.0.0.1 --join {} --expect {nodes}", joined.join(","));
        // With the same names, each run puts the same keys on a node.
        let options: Vec<String> =
            (0..nodes).map(|node| format!("--name side-{node} {shared} {}", more(node))).collect();
        let launch = |node: usize| contestant.launch_with_log(settings, ports[node], &options[node], Stdio::null());
        let servers = (0..nodes).map(launch).collect::<Result<_>>()?;
        let mut ring = Self { contestant: contestant.clone(), settings: *settings, ports, options, servers };
        let deadline = Deadline::after(TOGETHER_TIME_MAX);
        while !ring.is_complete() {
            if deadline.has_passed() || (0..nodes).any(|node| ring.has_exited(node)) {
                return Err(Error::other(format!("{nodes} nodes did not come together: {}", ring.options[0])));
            }
            pause(POLL_INTERVAL);
        }
        Ok(ring)
    }

    /// Returns the response of a node's admin port if its status is 200.
    fn get(&self, node: usize, path: &str) -> Option<String> {
        let [_, _, admin] = self.ports[node];
        let answer = http_get((Ipv4Addr::LOCALHOST, admin).into(), path, Duration::from_secs(1));
        answer.ok().filter(|answer| answer.starts_with("HTTP/1.0 200"))
    }
}

pub(crate) fn all_hold_their_share(answer: &str, nodes: usize) -> bool {
    let count = |what: &str| answer.matches(what).count();
    count("\"state\":\"alive\"") == nodes && count("\"synced\":1.0") == nodes && count("\"state\":") == nodes
}

#[cfg(test)]
mod tests {
    use super::all_hold_their_share;

    #[test]
    fn nodes_are_together_when_all_are_alive_and_hold_their_share() {
        let member = |state: &str, synced: &str| format!(r#"{{"name":"n","state":"{state}","synced":{synced}}}"#);
        let both = |second: String| format!("[{},{second}]", member("alive", "1.0"));
        assert!(all_hold_their_share(&both(member("alive", "1.0")), 2));
        assert!(!all_hold_their_share(&both(member("alive", "1.0")), 3));
        assert!(!all_hold_their_share(&both(member("alive", "0.5")), 2));
        assert!(!all_hold_their_share(&both(member("failed", "1.0")), 2));
    }
}
