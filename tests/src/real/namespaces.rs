//! Network namespaces: one for each node, and a hub with a bridge, in which this program and its clients run.
//!
//! nft rules in the nodes' namespaces drop packets between nodes, while clients in the hub always reach every node.
//! Needs root, iproute2 and nftables. The names contain the id of the process that created them.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};

use memring_launcher::KILL_WITH_PARENT;

use super::cluster::NODES;

/// The most nodes of a scenario with namespaces.
pub(super) const HOSTS: usize = 5;

/// The directory of named network namespaces.
const NETNS_DIR: &str = "/run/netns";

/// The namespaces of one process.
#[derive(Clone, Debug)]
pub struct NetNamespaces {
    owner_pid: u32,
}

/// Owns the namespaces and removes them on drop.
#[derive(Debug)]
pub struct NamespaceGuard(NetNamespaces);

impl NamespaceGuard {
    /// Creates the namespaces, after removing those of processes that have exited.
    pub fn create() -> Result<Self, String> {
        remove_stale();
        let guard = Self(NetNamespaces::of_process(std::process::id()));
        guard.0.build()?;
        Ok(guard)
    }

    /// Returns a command prefix that runs a program in the hub and kills it when this thread exits.
    pub fn in_hub(&self) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.0.hub()]).args(KILL_WITH_PARENT);
        command
    }
}

impl Drop for NamespaceGuard {
    fn drop(&mut self) {
        self.0.remove();
    }
}

impl NetNamespaces {
    /// Refers to the namespaces that the process with this id has created.
    pub fn of_process(of_process: u32) -> Self {
        Self { owner_pid: of_process }
    }

    /// The address of node number `node`.
    pub fn address(&self, node: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 78, 0, 1 + node as u8)
    }

    /// Returns the command prefix that runs a program in a node's namespace.
    pub fn exec_prefix(&self, node: usize) -> Vec<String> {
        ["ip", "netns", "exec", &self.name(node)].map(str::to_owned).to_vec()
    }

    /// Drops all packets from `from` to `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) -> Result<(), String> {
        self.drop_arrivals(to, &[from], "")
    }

    /// Drops all packets between two nodes.
    pub fn cut(&self, one: usize, other: usize) -> Result<(), String> {
        self.cut_one_way(one, other)?;
        self.cut_one_way(other, one)
    }

    /// Drops this percentage of the packets between any two nodes.
    pub fn drop_packets(&self, percent: u8) -> Result<(), String> {
        for node in 0..NODES {
            let others: Vec<usize> = (0..NODES).filter(|other| *other != node).collect();
            self.drop_arrivals(node, &others, &format!("numgen random mod 100 < {percent} "))?;
        }
        Ok(())
    }

    /// Removes all rules. Returns the number of packets dropped since the last call.
    pub fn heal(&self) -> Result<u64, String> {
        let mut dropped = 0;
        for node in 0..HOSTS {
            let rules = self.nft(node, "list ruleset\n")?;
            self.nft(node, "flush ruleset\n")?;
            let counts =
                rules.split("counter packets ").skip(1).filter_map(|text| text.split(' ').next()?.parse::<u64>().ok());
            dropped += counts.sum::<u64>();
        }
        Ok(dropped)
    }

    fn drop_arrivals(&self, at: usize, from: &[usize], condition: &str) -> Result<(), String> {
        let mut rules = "add table ip faults\n\
                         add chain ip faults arrivals { type filter hook input priority 0; policy accept; }\n"
            .to_owned();
        for &from in from {
            rules += &format!("add rule ip faults arrivals ip saddr {} {condition}counter drop\n", self.address(from));
        }
        self.nft(at, &rules).map(|_| ())
    }

    /// Runs nft commands in a node's namespace and returns their output.
    fn nft(&self, node: usize, commands: &str) -> Result<String, String> {
        let describe = |error: std::io::Error| format!("nft: {error}");
        let args = self.exec_prefix(node);
        let mut command = Command::new(&args[0]);
        command.args(&args[1..]).args(["nft", "-f", "-"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().map_err(describe)?;
        // Closes stdin at once, because nft reads it to the end.
        process.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(commands.as_bytes())).map_err(describe)?;
        let done = process.wait_with_output().map_err(describe)?;
        if done.status.success() {
            return Ok(String::from_utf8_lossy(&done.stdout).into_owned());
        }
        Err(format!("nft: {}", String::from_utf8_lossy(&done.stderr)))
    }

    fn hub(&self) -> String {
        format!("memring-{}-hub", self.owner_pid)
    }

    fn name(&self, node: usize) -> String {
        format!("memring-{}-n{}", self.owner_pid, node + 1)
    }

    fn build(&self) -> Result<(), String> {
        let hub = self.hub();
        ip(&["netns", "add", &hub])?;
        ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"])?;
        ip(&["-n", &hub, "address", "add", "10.78.0.254/24", "dev", "bridge"])?;
        for link in ["lo", "bridge"] {
            ip(&["-n", &hub, "link", "set", link, "up"])?;
        }
        for node in 0..HOSTS {
            let (namespace, plug) = (self.name(node), format!("plug{node}"));
            ip(&["netns", "add", &namespace])?;
            ip(&["-n", &hub, "link", "add", &plug, "type", "veth", "peer", "name", "cable", "netns", &namespace])?;
            ip(&["-n", &hub, "link", "set", &plug, "master", "bridge", "up"])?;
            ip(&["-n", &namespace, "address", "add", &format!("{}/24", self.address(node)), "dev", "cable"])?;
            for link in ["lo", "cable"] {
                ip(&["-n", &namespace, "link", "set", link, "up"])?;
            }
        }
        Ok(())
    }

    fn remove(&self) {
        let names = (0..HOSTS).map(|node| self.name(node)).chain([self.hub()]);
        for name in names.filter(|name| Path::new(NETNS_DIR).join(name).exists()) {
            if let Err(why) = ip(&["netns", "delete", &name]) {
                eprintln!("faults: {why}");
            }
        }
    }
}

/// Removes the namespaces that a killed run left behind.
fn remove_stale() {
    let Ok(names) = std::fs::read_dir(NETNS_DIR) else { return };
    for name in names.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
        let parts: Vec<&str> = name.split('-').collect();
        let ["memring", process, "hub" | "n1" | "n2" | "n3" | "n4" | "n5"] = parts[..] else { continue };
        if process.parse::<u32>().is_ok() && !Path::new("/proc").join(process).exists() {
            // Another run may be removing it at the same time.
            let _ = ip(&["netns", "delete", &name]);
        }
    }
}

fn ip(args: &[&str]) -> Result<(), String> {
    let done = Command::new("ip").args(args).output().map_err(|error| format!("ip: {error}"))?;
    let why = String::from_utf8_lossy(&done.stderr);
    if done.status.success() { Ok(()) } else { Err(format!("ip {}: {}", args.join(" "), why.trim())) }
}
