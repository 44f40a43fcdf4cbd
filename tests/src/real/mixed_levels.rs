//! The scenario `levels`: clients send all commands to the same keys at mixed consistency levels, while one node after
//! the other is cut off for about a second.
//!
//! No order is guaranteed for these keys. But no node may exit, each value must come from clients' commands, and after
//! the last cut the copies must become equal and all commands succeed.

use std::time::Duration;

use memring_launcher::Cluster;
use memring_launcher::clock::pause;
use rand::rngs::StdRng;

use super::cluster::{NODES, Networking, prepare};
use super::context::{ClientContext, UnmetReply};
use super::copies::wait_equal;
use super::namespaces::NetNamespaces;
use super::pressure;
use super::scenarios::{FaultOptions, between};
use super::transcript::RecordingClient;
use crate::check::provenance::{ValueOp, ValueOutcome, check_provenance};
use crate::sim::all_commands::{CommandGenerator, KEYS, KeyCommand};

/// The levels of each node. Meta commands also name their own.
const LEVELS: [&[&str]; NODES] =
    [&["--read", "one", "--write", "one"], &["--read", "quorum", "--write", "one"], &["--read", "one", "--sloppy"]];

/// The first client of each node sends only sets, and so goes on while a cut holds up the others.
const CLIENTS: usize = 4 * NODES;

/// How many copies of [`KEYS`] there are. After a cut, most partitions then get their next command only some time later.
const KEY_GROUPS: usize = 8;

/// The most commands of one client for one group of keys, which gives each its own range of ids.
const COMMANDS_MAX: u64 = 100_000;

/// The pause between two pipelines of a client. Without it, an idle machine would make millions of commands.
const PIPELINE_INTERVAL: Duration = Duration::from_millis(20);

/// The cuts for each second of [`FaultOptions::fault`].
const CUTS_PER_SECOND: u64 = 5;

/// The pipelines that a healthy cluster must answer at the end.
const FINAL_PIPELINES: usize = 90;

/// Runs the scenario `levels`.
pub fn mixed_levels(options: &FaultOptions, namespaces: &NetNamespaces) -> Result<(), String> {
    let networking = Networking::Namespaces(namespaces);
    let mut cluster = prepare(options.programs(), networking, &["--unmet", "error"], &options.logs.join("levels"))?;
    for (node, levels) in cluster.nodes.iter_mut().zip(LEVELS) {
        node.add_options(levels.iter().copied());
    }
    options.start(&mut cluster)?;

    let ctx = &options.context(&cluster, UnmetReply::Error);
    let cuts = (CUTS_PER_SECOND * options.fault.as_secs()) as usize;
    let mut history = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || run_client(ctx, number))).collect();
        scope.spawn(|| pressure::keep_full(ctx));

        let outcome = cut_in_turn(&mut cluster, namespaces, &mut options.random("levels"), cuts);
        ctx.stop();

        let histories = clients.into_iter().flat_map(|client| client.join().expect("a client does not panic"));
        outcome.map(|()| Vec::from_iter(histories))
    })?;

    cluster.wait_healthy()?;
    wait_equal(&ctx.clients, ctx.memory)?;
    history.extend(send_final_commands(ctx)?);
    check_nodes_run(&mut cluster)?;

    let violations = check_provenance(&history);
    if let Some(first) = violations.first() {
        return Err(format!("{} values that nobody wrote, such as {}", violations.len(), first.0));
    }

    let in_doubt = history.iter().filter(|operation| operation.outcome == ValueOutcome::InDoubt).count();
    println!("levels: ok, {} commands through {cuts} cuts, {in_doubt} in doubt", history.len());
    Ok(())
}

fn cut_in_turn(
    cluster: &mut Cluster,
    namespaces: &NetNamespaces,
    random: &mut StdRng,
    cuts: usize,
) -> Result<(), String> {
    for node in (0..NODES).cycle().take(cuts) {
        pause(between(random, 1000, 2000));
        (1..NODES).try_for_each(|distance| namespaces.cut_one_way((node + distance) % NODES, node))?;

        pause(between(random, 500, 1500));
        if namespaces.heal()? == 0 {
            return Err("no packet was dropped".to_owned());
        }
        check_nodes_run(cluster)?;
    }
    Ok(())
}

fn check_nodes_run(cluster: &mut Cluster) -> Result<(), String> {
    for node in &mut cluster.nodes {
        if node.has_exited() {
            return Err(format!("{} has exited; logs: {}", node.name, cluster.folder.display()));
        }
    }
    Ok(())
}

fn run_client(ctx: &ClientContext, number: usize) -> Vec<ValueOp> {
    let mut client = LevelsClient::new(ctx, number);
    let mut history = Vec::new();

    // Each set skips about ten other commands.
    for _ in (0..COMMANDS_MAX / 20).take_while(|_| !ctx.is_done()) {
        history.extend(client.send_pipeline(number % NODES).unwrap_or_default());
        pause(PIPELINE_INTERVAL);
    }
    history
}

fn send_final_commands(ctx: &ClientContext) -> Result<Vec<ValueOp>, String> {
    let mut client = LevelsClient::new(ctx, CLIENTS);

    let mut history = Vec::new();
    for node in (0..NODES).cycle().take(FINAL_PIPELINES) {
        history.extend(client.send_pipeline(node)?);
    }

    match history.iter().find(|operation| operation.outcome == ValueOutcome::InDoubt) {
        Some(failed) => Err(format!("a stable cluster did not answer {failed:?}")),
        None => Ok(history),
    }
}

struct LevelsClient<'a> {
    client: RecordingClient<'a>,
    /// One for each group of keys.
    generators: Vec<CommandGenerator>,
    sends_only_sets: bool,
}

impl<'a> LevelsClient<'a> {
    fn new(ctx: &'a ClientContext, number: usize) -> Self {
        let generator = |group| {
            let first_id = (number * KEY_GROUPS + group) as u64 * COMMANDS_MAX;
            CommandGenerator::new(ctx.seed ^ first_id, first_id, NODES)
        };

        let generators = (0..KEY_GROUPS).map(generator).collect();
        Self { client: RecordingClient::new(&ctx.clients), generators, sends_only_sets: number < NODES }
    }

    /// Sends a random command for each group of keys, and waits for the replies. Fails if it cannot connect.
    fn send_pipeline(&mut self, node: usize) -> Result<Vec<ValueOp>, String> {
        let commands: Vec<KeyCommand> = (0..KEY_GROUPS).map(|group| self.next_command(group)).collect();
        for (group, command) in commands.iter().enumerate() {
            let name = format!("{}-{group}", KEYS[command.key]);
            self.client.send(node, &name, command.line.replacen(KEYS[command.key], &name, 1))?;
        }

        let mut history = Vec::new();
        for (group, exchange) in self.client.receive().iter().enumerate() {
            let KeyCommand { key, action, .. } = commands[group];
            let outcome = match &exchange.reply {
                Some(reply) => self.generators[group].on_reply(key, &reply.line, reply.block.as_deref()),
                None => ValueOutcome::InDoubt,
            };

            let key = group * KEYS.len() + key;
            let end_us = if outcome == ValueOutcome::InDoubt { u64::MAX } else { exchange.end_us };
            history.push(ValueOp { key, action, node, start_us: exchange.start_us, end_us, outcome });
        }
        Ok(history)
    }

    fn next_command(&mut self, group: usize) -> KeyCommand {
        loop {
            let command = self.generators[group].command();
            if !self.sends_only_sets || command.line.starts_with("set ") {
                return command;
            }
        }
    }
}
