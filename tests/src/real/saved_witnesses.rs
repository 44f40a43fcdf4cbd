//! Three full nodes with `--cold-replicas 1` and `--data-dir` change their release, and open each other's witness records.
//!
//! An upgrade must keep the cold items. So must the way back, unless it leads to a release before 0.3.0.
//! No read may ever return an outdated value.

use std::process::Command;
use std::time::Duration;

use memring_launcher::client::{Framing, Reply};
use memring_launcher::clock::wait_for;
use memring_launcher::{Client, Cluster, Node};

use super::cluster::{NODES, connect, stats};
use super::scenarios::FaultOptions;

/// With `--unmet error`, a miss means that the item is lost.
const NODE_OPTIONS: [&str; 6] = ["-m", "16", "--cold-replicas", "1", "--unmet", "error"];

/// The values do not fit on one node, but easily on two.
const KEYS: usize = 5000;
const VALUE_BYTES: usize = 4000;

/// Each change overwrites one in so many keys, and deletes another.
const CHANGED_ONE_IN: usize = 100;

/// A node has no space for the values of a sixth of the keys, so it has more witness records than this.
const WITNESSES_MIN: u64 = KEYS as u64 / 10;

/// The goal of planned operations is to keep 99 % of the items.
const LOST_MAX: usize = KEYS / 100;

/// Half of the values. A node that starts empty fetches more, because it fills its memory.
const FETCHED_BYTES_MAX: u64 = (KEYS * VALUE_BYTES / 2) as u64;

/// Longer than a node waits for its peers when it stops or starts.
const TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Restart {
    AllAtOnce,
    NodeByNode,
}

/// Runs the scenario `witnesses`: an upgrade and the way back, of all nodes at once and node by node.
pub fn upgrade_and_roll_back(options: &FaultOptions) -> Result<(), String> {
    let Some((older, _)) = &options.older else { return Err("--older PATH names the release before".to_owned()) };
    let all_older = FaultOptions { binary: older.clone(), ..options.clone() };

    for (name, restart) in [("witnesses-at-once", Restart::AllAtOnce), ("witnesses-in-turn", Restart::NodeByNode)] {
        let mut cluster = all_older.loopback(name, &NODE_OPTIONS)?;
        for node in &mut cluster.nodes {
            node.add_options(["--data-dir".to_owned(), cluster.folder.join(&node.name).display().to_string()]);
        }
        cluster.start()?;

        let mut cache = ColdCache { name, restart, cluster, written_in: vec![None; KEYS], round: 0 };
        cache.upgrade(&options.binary).map_err(|why| format!("{name}, upgrade: {why}"))?;
        cache.roll_back(older).map_err(|why| format!("{name}, way back: {why}"))?;
    }
    Ok(())
}

/// A cluster, and what its only client has written.
struct ColdCache {
    name: &'static str,
    restart: Restart,
    cluster: Cluster,
    /// For each key, the round of its current value, or `None` if it is deleted.
    written_in: Vec<Option<usize>>,
    round: usize,
}

impl ColdCache {
    fn upgrade(&mut self, to: &str) -> Result<(), String> {
        self.fill()?;
        let missing_before = self.check("before the upgrade")?;
        if missing_before > KEYS / 20 {
            return Err(format!("{missing_before} items are missing before any restart"));
        }

        self.replace_program(to)?;
        self.check_kept("after the upgrade", missing_before)
    }

    /// Checks that the nodes have opened their snapshots, and have not fetched their items again.
    fn check_kept(&self, when: &str, missing_before: usize) -> Result<(), String> {
        let lost = self.check(when)?.saturating_sub(missing_before);
        if lost > LOST_MAX {
            return Err(format!("{lost} of {KEYS} items are lost"));
        }

        for node in &self.cluster.nodes {
            let fetched = stats(node)?["recovery_bytes"];
            if fetched > FETCHED_BYTES_MAX {
                return Err(format!("{} has fetched {fetched} bytes in spite of its saved items", node.name));
            }
        }
        self.check_witnesses()
    }

    fn roll_back(&mut self, to: &str) -> Result<(), String> {
        // The nodes then save both inherited witness records and their own.
        self.change(0)?;
        let missing_before = self.check("before the way back")?;

        self.replace_program(to)?;
        if opens_current_snapshots(to)? {
            self.check_kept("after the way back", missing_before)?;
        } else {
            self.check("after the way back")?;
        }

        self.change(0)?;
        self.check("after further writes").map(drop)
    }

    /// Writes all keys until each node has witness records. A new ring evicts instead, until its nodes know each other.
    fn fill(&mut self) -> Result<(), String> {
        wait_for(TIMEOUT, || {
            self.write(0, 0..KEYS)?;
            self.check_witnesses()
        })?;

        // This brings back what the new ring has evicted.
        self.write(0, 0..KEYS)?;
        self.change(0)?;
        self.check_witnesses()
    }

    fn replace_program(&mut self, to: &str) -> Result<(), String> {
        for node in &mut self.cluster.nodes {
            node.set_program(to);
        }

        if self.restart == Restart::AllAtOnce {
            self.cluster.nodes.iter().try_for_each(|node| node.signal("TERM"))?;
            for node in &mut self.cluster.nodes {
                node.wait_exit()?;
            }
            self.cluster.start()?;
            return self.cluster.nodes.iter().try_for_each(wait_started);
        }

        for node in 0..NODES {
            self.cluster.nodes[node].stop()?;
            // Some of the values and witness records that it has saved become outdated.
            self.change((node + 1) % NODES)?;

            self.cluster.nodes[node].start()?;
            self.cluster.wait_healthy()?;
            wait_started(&self.cluster.nodes[node])?;
            println!("{}: {} items missing with {} replaced", self.name, self.count_missing(node)?, node + 1);
        }
        Ok(())
    }

    fn write(&mut self, node: usize, keys: impl Iterator<Item = usize>) -> Result<(), String> {
        let mut wire = self.connect(node)?;
        self.round += 1;

        for key in keys {
            let line = format!("ms item-{key} {VALUE_BYTES} T{}\r\n{}", key % 3 * 3600, value_of(key, self.round));
            request(&mut wire, &line, &["HD"])?;
            self.written_in[key] = Some(self.round);
        }
        Ok(())
    }

    /// Overwrites some keys and deletes some, different ones each time.
    fn change(&mut self, node: usize) -> Result<(), String> {
        let first = 2 * self.round % CHANGED_ONE_IN;
        self.write(node, (first..KEYS).step_by(CHANGED_ONE_IN))?;

        let mut wire = self.connect(node)?;
        for key in (first + 1..KEYS).step_by(CHANGED_ONE_IN) {
            request(&mut wire, &format!("md item-{key}"), &["HD", "NF"])?;
            self.written_in[key] = None;
        }
        Ok(())
    }

    /// Reads all keys through each node, and returns the most items that were missing through one.
    fn check(&self, when: &str) -> Result<usize, String> {
        let missing = (0..NODES).map(|node| self.count_missing(node)).collect::<Result<Vec<_>, _>>()?;
        println!("{}: {when}: {missing:?} of {KEYS} items missing, {:?} witness records", self.name, self.witnesses()?);

        Ok(missing.into_iter().max().unwrap_or(0))
    }

    /// Reads all keys through a node, without making them hot. Any value but the current one is an error.
    fn count_missing(&self, node: usize) -> Result<usize, String> {
        let mut wire = self.connect(node)?;
        let mut missing = 0;

        for (key, round) in self.written_in.iter().enumerate() {
            let Some(found) = request(&mut wire, &format!("mg item-{key} v u"), &["VA", "EN"])?.block else {
                missing += usize::from(round.is_some());
                continue;
            };

            let found = String::from_utf8_lossy(&found);
            if round.is_none_or(|round| found != value_of(key, round)) {
                return Err(format!("n{} returns {found:.30} for item-{key} of round {round:?}", node + 1));
            }
        }
        Ok(missing)
    }

    fn check_witnesses(&self) -> Result<(), String> {
        let counts = self.witnesses()?;
        if counts.iter().any(|count| *count < WITNESSES_MIN) {
            return Err(format!("the nodes have only {counts:?} witness records"));
        }
        Ok(())
    }

    fn witnesses(&self) -> Result<Vec<u64>, String> {
        self.cluster.nodes.iter().map(|node| Ok(stats(node)?["witness_records"])).collect()
    }

    fn connect(&self, node: usize) -> Result<Client, String> {
        let node = &self.cluster.nodes[node];
        connect(node.socket_address()).map_err(|error| format!("{}: {error}", node.name))
    }
}

fn opens_current_snapshots(program: &str) -> Result<bool, String> {
    let output = Command::new(program).arg("--version").output().map_err(|error| format!("{program}: {error}"))?;
    Ok(!output.stdout.starts_with(b"memring 0.2."))
}

fn value_of(key: usize, round: usize) -> String {
    format!("{:.<VALUE_BYTES$}", format!("key {key}, round {round}"))
}

fn wait_started(node: &Node) -> Result<(), String> {
    wait_for(TIMEOUT, || Ok(node.get_ok("/startupz").map(drop)?))
}

/// Sends a meta command, and expects one of these codes. Repeats it after a server error, which a change of leaders can cause.
fn request(wire: &mut Client, line: &str, codes: &[&str]) -> Result<Reply, String> {
    let command = line.lines().next().unwrap_or_default();
    let outcome = wait_for(TIMEOUT, || match wire.try_request(line, Framing::Single) {
        Ok(reply) if reply.is_in_doubt() => Err(format!("{command}: {}", reply.line)),
        outcome => Ok(outcome),
    })?;

    let reply = outcome.map_err(|error| format!("{command}: {error}"))?;
    if !codes.iter().any(|code| reply.line.starts_with(code)) {
        return Err(format!("{command}: {}", reply.line));
    }
    Ok(reply)
}
