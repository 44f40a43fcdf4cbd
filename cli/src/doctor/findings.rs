//! What is wrong with what nodes say. A healthy cluster has no findings.
//!
//! Must not know how nodes were asked.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::visit::{Said, Visit};

/// Clocks that differ by less disturb nobody.
const CLOCK_SECONDS_MAX: u64 = 2;

/// Of the connections that a node takes, those in use before it is told.
const CONNECTIONS_PERCENT_MAX: u64 = 90;

/// Any disk is late or fails now and then: it is told above this part of what it has done.
const TROUBLE_SHARE: u64 = 100;

/// One mistake.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Finding {
    /// A name, or an address where none is known.
    pub(super) node: String,
    pub(super) what: String,
    pub(super) remedy: &'static str,
}

fn finding(node: impl Into<String>, what: impl Into<String>, remedy: &'static str) -> Finding {
    Finding { node: node.into(), what: what.into(), remedy }
}

/// All that is found, each once.
pub(super) fn of(visits: &[Visit]) -> Vec<Finding> {
    let said: Vec<(&str, &str, &Said)> = visits
        .iter()
        .filter_map(|visit| Some((visit.server.as_str(), visit.name()?, visit.said.as_ref().ok()?)))
        .collect();
    let mut found: Vec<Finding> = visits.iter().filter_map(silent).collect();
    found.extend(said.iter().flat_map(|(_, name, said)| alone(name, said)));
    found.extend(same_names(&said));
    found.extend(states(&said));
    found.extend(rings(&said));
    found.extend(differences(&said));
    found.extend(loopback(&said));
    found.sort();
    found.dedup();
    found
}

fn silent(visit: &Visit) -> Option<Finding> {
    let why = visit.said.as_ref().err()?;
    let remedy = "Start the node, and let clients reach its port (11211) by TCP.";
    Some(finding(&visit.server, format!("it does not answer: {why}"), remedy))
}

/// What one node says of itself.
fn alone(name: &str, said: &Said) -> Vec<Finding> {
    let mut found = Vec::new();
    let stat = |name: &str| said.stats.get(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    let setting = |name: &str| said.settings.get(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    if let Some(waiting) = &said.cluster.waiting {
        found.push(finding(
            name,
            format!("it has no ring: {waiting}"),
            "Check --join and --expect, and whether those nodes run.",
        ));
    }
    let offset = said.stats.get("clock_offset_ms").and_then(|value| value.parse::<i64>().ok()).unwrap_or(0);
    let ahead = said.at_s.abs_diff(stat("time").saturating_add_signed(-offset / 1000));
    if stat("time") > 0 && ahead > CLOCK_SECONDS_MAX {
        found.push(finding(name, format!("its clock and the one here differ by {ahead} s"), "Set both clocks by NTP."));
    }
    let (used, most) = (stat("curr_connections"), stat("max_connections"));
    if stat("rejected_connections") > 0 {
        let what = format!("it has refused {} connections; it takes {most}", stat("rejected_connections"));
        found.push(finding(
            name,
            what,
            "Raise --conn-limit, and the limit of open files (ulimit -n) if the log names it.",
        ));
    } else if most > 0 && used * 100 >= most * CONNECTIONS_PERCENT_MAX {
        let what = format!("{used} of {most} connections are in use");
        found.push(finding(
            name,
            what,
            "Raise --conn-limit, and the limit of open files (ulimit -n) if the log names it.",
        ));
    }
    if stat("store_too_large") > 0 {
        let what =
            format!("it has refused {} values above {} bytes", stat("store_too_large"), setting("item_size_max"));
        found.push(finding(name, what, "Raise --max-item-size (-I) on all nodes, or lower the clients' limit."));
    }
    if stat("store_no_memory") > 0 {
        let what = format!("it had no memory for {} values", stat("store_no_memory"));
        found.push(finding(name, what, "Raise --memory-limit (-m), or allow evictions (without -M)."));
    }
    found.extend(disks(name, stat));
    found.extend(
        said.cluster.other_rings.iter().map(super::split::describe).map(|(what, remedy)| finding(name, what, remedy)),
    );
    let (nodes, copies) = (said.cluster.members.len() as u64, setting("replicas"));
    if nodes > 0 && nodes < copies {
        let what = format!("the ring has {nodes} nodes for {copies} copies");
        found.push(finding(
            "the ring",
            what,
            "Run as many nodes as copies at least; set an autoscaler's minimum to that.",
        ));
    }
    for (member, peer) in &said.unreached {
        let remedy = "Let nodes reach each other's peer port (11212) by TCP and UDP, both ways.";
        found.push(finding(member, format!("its port for other nodes ({peer}) cannot be reached from here"), remedy));
    }
    found
}

/// What its figures say of its disks for values.
fn disks(name: &str, stat: impl Fn(&str) -> u64) -> Vec<Finding> {
    let mut found = Vec::new();
    if stat("disks_full") > 0 {
        let what = "the file system of a disk for values is full".to_owned();
        found.push(finding(name, what, "Make room, or give --disk a smaller size. The node's log names the file."));
    }
    if stat("disks_failing") > 0 {
        let what = "a disk for values takes no writes".to_owned();
        let remedy = "The node's log names the file and the cause. Make room, make it writable, or replace it.";
        found.push(finding(name, what, remedy));
    }
    if stat("miss_from_extstore") > stat("extstore_objects_read") / TROUBLE_SHARE {
        let what = format!("its disk for values has failed {} reads", stat("miss_from_extstore"));
        found.push(finding(name, what, "Replace the disk. The node's log names the file and the cause."));
    }
    let late = stat("disk_refused_writes").saturating_add(stat("get_aborted_extstore"));
    let done = stat("extstore_objects_written").saturating_add(stat("extstore_objects_read"));
    if late > done / TROUBLE_SHARE {
        let what = format!("its disk for values was too slow for {late} reads and writes");
        found.push(finding(name, what, "Use a faster disk, or raise --memory-limit (-m)."));
    }
    found
}

fn same_names(said: &[(&str, &str, &Said)]) -> Vec<Finding> {
    let mut places: BTreeMap<&str, BTreeMap<(&str, &str), &str>> = BTreeMap::new();
    for (server, name, said) in said {
        // One process can be asked at several addresses.
        let process = |what: &str| said.stats.get(what).map_or("", String::as_str);
        places
            .entry(name)
            .or_default()
            .insert((process("pid"), said.settings.get("peer_port").map_or("", String::as_str)), server);
    }
    let several = places.into_iter().filter(|(_, places)| places.len() > 1);
    let tell = |(name, places): (&str, BTreeMap<_, &str>)| {
        let places: Vec<&str> = places.into_values().collect();
        finding(
            name,
            format!("several nodes have this name: {}", places.join(", ")),
            "Give each node a --name of its own.",
        )
    };
    several.map(tell).collect()
}

/// What nodes say of each other.
fn states(said: &[(&str, &str, &Said)]) -> Vec<Finding> {
    let mut found = Vec::new();
    for (_, from, told) in said {
        for member in told.cluster.members.iter().filter(|member| matches!(member.state.as_str(), "failed" | "suspect"))
        {
            let answers = said.iter().any(|(_, name, _)| *name == member.name);
            found.push(if answers {
                let what = format!("{from} takes it for {}, yet it answers", member.state);
                finding(&member.name, what, "Let nodes reach each other's peer port (11212) by TCP and UDP, both ways.")
            } else {
                finding(
                    &member.name,
                    format!("it is {}", member.state),
                    "Start it again, or remove it with `memring drain`.",
                )
            });
        }
    }
    found
}

fn rings(said: &[(&str, &str, &Said)]) -> Option<Finding> {
    let mut rings: BTreeMap<&str, &str> = BTreeMap::new();
    for (_, name, said) in said {
        if let Some(ring) = said.cluster.ring_id.as_deref().filter(|ring| !ring.is_empty()) {
            rings.entry(ring).or_insert(name);
        }
    }
    let names: Vec<&str> = rings.into_values().collect();
    (names.len() > 1).then(|| {
        let remedy = "Restart the nodes of the smaller ring with --join and --rejoin-empty.";
        finding(
            "the cluster",
            format!("there are several rings: {} are in different ones", names.join(" and ")),
            remedy,
        )
    })
}

/// What should be the same on all nodes.
fn differences(said: &[(&str, &str, &Said)]) -> Vec<Finding> {
    let rows = [
        ("node_version", "releases", "Finish the upgrade: some features wait for the last node."),
        ("item_size_max", "limits for values (-I)", "Set the same --max-item-size on all nodes."),
        ("maxbytes", "memory limits (-m)", "Set the same --memory-limit on all nodes, or shares by --weight."),
        ("replicas", "numbers of copies", "Set the same --replicas on all nodes."),
        ("read_level", "levels of reads", "Set the same --read on all nodes."),
        ("write_level", "levels of writes", "Set the same --write on all nodes."),
    ];
    let differ = |(setting, what, remedy): (&str, &str, &'static str)| {
        let mut values: BTreeMap<&str, &str> = BTreeMap::new();
        for (_, name, said) in said {
            let value = said.settings.get(setting).map_or("unknown", String::as_str);
            values.entry(value).or_insert(name);
        }
        let shown: Vec<String> = values.iter().map(|(value, name)| format!("{value} on {name}")).collect();
        (values.len() > 1)
            .then(|| finding("the cluster", format!("nodes have different {what}: {}", shown.join(", ")), remedy))
    };
    rows.into_iter().filter_map(differ).collect()
}

/// Nodes on several hosts that are told to find each other on their own.
fn loopback(said: &[(&str, &str, &Said)]) -> Vec<Finding> {
    let ip = |address: &str| address.parse::<SocketAddr>().ok().map(|address| address.ip());
    let is_here = |server: &str| {
        ip(server).map_or(server.starts_with("localhost") || server.starts_with('/'), |ip| ip.is_loopback())
    };
    let mut found = Vec::new();
    for (server, _, said) in said {
        let peers = || said.cluster.members.iter().filter_map(|member| Some((member, ip(member.peer.as_deref()?)?)));
        let has_others = !is_here(server) || peers().any(|(_, ip)| !ip.is_loopback());
        for (member, _) in peers().filter(|(_, ip)| has_others && IpAddr::is_loopback(ip)) {
            let what = "it tells other hosts a loopback address";
            found.push(finding(&member.name, what, "Set --peer-listen to an address that other hosts can reach."));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::{ClusterState, Member};

    fn healthy() -> Vec<Visit> {
        let member = |number: u8| Member {
            name: format!("n{number}"),
            state: "alive".to_owned(),
            client: Some(format!("10.0.0.{number}:11211")),
            peer: Some(format!("10.0.0.{number}:11212")),
            ..Member::default()
        };
        let map = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let visit = |number: u8| {
            let said = Said {
                cluster: ClusterState {
                    ring_id: Some("1".to_owned()),
                    members: [1, 2, 3].map(member).to_vec(),
                    ..ClusterState::default()
                },
                stats: map(&[
                    ("pid", "1"),
                    ("time", "1000"),
                    ("clock_offset_ms", "0"),
                    ("curr_connections", "5"),
                    ("max_connections", "1024"),
                    ("rejected_connections", "0"),
                    ("store_too_large", "0"),
                    ("store_no_memory", "0"),
                    ("extstore_objects_written", "500"),
                    ("disk_refused_writes", "5"),
                    ("disk_failed_writes", "3"),
                ]),
                settings: map(&[
                    ("node_name", &format!("n{number}")),
                    ("peer_port", "11212"),
                    ("node_version", "0.2.0"),
                    ("item_size_max", "1048576"),
                    ("maxbytes", "67108864"),
                    ("replicas", "3"),
                    ("read_level", "quorum"),
                    ("write_level", "quorum"),
                ]),
                at_s: 1001,
                unreached: Vec::new(),
            };
            Visit { server: format!("10.0.0.{number}:11211"), said: Ok(said) }
        };
        [1, 2, 3].map(visit).to_vec()
    }

    /// Changes what the second of three healthy nodes says.
    type Mistake = fn(&mut Said);

    #[test]
    fn each_mistake_is_named() {
        assert_eq!(of(&healthy()), []);
        let rows: &[(&str, &str, Mistake)] = &[
            ("n2", "its clock and the one here differ by 6 s", |said| put(&mut said.stats, "time", "1007")),
            ("n2", "it has refused 7 connections; it takes 1024", |said| {
                put(&mut said.stats, "rejected_connections", "7")
            }),
            ("n2", "1000 of 1024 connections are in use", |said| put(&mut said.stats, "curr_connections", "1000")),
            ("n2", "it has refused 9 values above 1048576 bytes", |said| put(&mut said.stats, "store_too_large", "9")),
            ("n2", "it had no memory for 4 values", |said| put(&mut said.stats, "store_no_memory", "4")),
            ("n2", "the file system of a disk for values is full", |said| put(&mut said.stats, "disks_full", "1")),
            ("n2", "a disk for values takes no writes", |said| put(&mut said.stats, "disks_failing", "1")),
            ("n2", "its disk for values has failed 3 reads", |said| put(&mut said.stats, "miss_from_extstore", "3")),
            ("n2", "its disk for values was too slow for 6 reads and writes", |said| {
                put(&mut said.stats, "get_aborted_extstore", "1")
            }),
            ("n2", "it has no ring: waits for n1", |said| said.cluster.waiting = Some("waits for n1".to_owned())),
            ("n3", "n2 takes it for suspect, yet it answers", |said| {
                said.cluster.members[2].state = "suspect".to_owned()
            }),
            ("n4", "it is failed", |said| {
                said.cluster.members.push(Member {
                    name: "n4".to_owned(),
                    state: "failed".to_owned(),
                    ..Member::default()
                });
            }),
            ("the cluster", "there are several rings: n1 and n2 are in different ones", |said| {
                said.cluster.ring_id = Some("2".to_owned());
            }),
            ("the ring", "the ring has 2 nodes for 3 copies", |said| {
                said.cluster.members.pop();
            }),
            ("n3", "its port for other nodes (10.0.0.3:11212) cannot be reached from here", |said| {
                said.unreached.push(("n3".to_owned(), "10.0.0.3:11212".to_owned()));
            }),
            ("n1", "several nodes have this name: 10.0.0.1:11211, 10.0.0.2:11211", |said| {
                put(&mut said.settings, "node_name", "n1");
                put(&mut said.stats, "pid", "2");
            }),
            ("n3", "it tells other hosts a loopback address", |said| {
                said.cluster.members[2].peer = Some("127.0.0.1:11212".to_owned());
            }),
            ("the cluster", "nodes have different releases: 0.1.0 on n2, 0.2.0 on n1", |said| {
                put(&mut said.settings, "node_version", "0.1.0");
            }),
            ("the cluster", "nodes have different limits for values (-I): 1048576 on n1, 2097152 on n2", |said| {
                put(&mut said.settings, "item_size_max", "2097152");
            }),
            ("the cluster", "nodes have different memory limits (-m): 1 on n2, 67108864 on n1", |said| {
                put(&mut said.settings, "maxbytes", "1");
            }),
        ];
        for (node, what, mistake) in rows {
            let mut visits = healthy();
            visits[1].said.as_mut().map(mistake).expect("it has answered");
            let found: Vec<(String, String)> = of(&visits).into_iter().map(|found| (found.node, found.what)).collect();
            assert_eq!(found, [((*node).to_owned(), (*what).to_owned())]);
        }
        let mut visits = healthy();
        visits[0].said = Err("connection refused".to_owned());
        assert_eq!(of(&visits)[0].what, "it does not answer: connection refused");
    }

    #[test]
    fn a_full_disk_does_not_hide_a_failing_one() {
        let found = disks("n1", |stat| u64::from(matches!(stat, "disks_full" | "disks_failing")));
        let found: Vec<String> = found.into_iter().map(|found| found.what).collect();
        assert_eq!(found, ["the file system of a disk for values is full", "a disk for values takes no writes"]);
    }

    fn put(map: &mut BTreeMap<String, String>, name: &str, value: &str) {
        map.insert(name.to_owned(), value.to_owned());
    }
}
