//! The scenario `races`: clients of all nodes of a healthy cluster change the same keys at the same time.
//!
//! The scenario `control` runs these clients against memcached, which tests the checker and its model.

use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::clock::pause;
use memring_launcher::prerequisite;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::cluster::{NODES, Networking, start_memcached};
use super::contention::{CONTENDERS, ContendedKeys};
use super::context::{ClientContext, UnmetReply};
use super::scenarios::FaultOptions;
use super::transcript::{Exchange, RecordingClient, add_final_reads, check_none_failed};
use super::{porcupine, pressure};
use crate::check::evictable::Memory;
use crate::check::key_order::KeyAction;
use crate::sim::contention::{classic, meta, random_action};

/// Each new key has one race. In a full cache, its leader cannot know that it is new, and asks the other replicas.
const NEW_KEYS: u64 = 1500;

/// How long the clients contend for a few keys.
const CONTENTION_TIME: Duration = Duration::from_secs(2);

/// Runs the scenario `races`.
pub fn races(options: &FaultOptions) -> Result<(), String> {
    let cluster = options.cluster("races", Networking::Loopback, UnmetReply::Error)?;
    let transcript = run_clients(&options.context(&cluster, UnmetReply::Error))?;

    porcupine::check("races", &transcript, options.memory, &cluster.folder)
}

/// Runs the scenario `control`: one memcached must pass, and three must fail even if evictions are allowed.
pub fn control(options: &FaultOptions) -> Result<(), String> {
    let program = prerequisite::memcached().ok_or("needs memcached")?;

    for (servers, model) in [(1, Memory::Free), (NODES, Memory::Full)] {
        let name = format!("control: {servers} memcached");
        let logs = options.logs.join(format!("control-{servers}"));
        let running = start_memcached(&program, servers, &logs)?;

        let addresses = running.iter().map(|server| server.socket_address()).cycle().take(NODES).collect();
        let transcript = run_clients(&ClientContext::new(addresses, UnmetReply::Error, options.seed))?;

        match porcupine::violations(&name, &transcript, model, &logs)? {
            Some(violations) if servers == 1 => return Err(violations),
            None if servers > 1 => return Err("servers without replication pass for one".to_owned()),
            _ => {}
        }
    }
    Ok(())
}

fn run_clients(ctx: &ClientContext) -> Result<Vec<Exchange>, String> {
    let mut transcript = race_on_new_keys(&ctx.clients, ctx.seed)?;
    transcript.extend(race_on_few_keys(ctx));
    check_none_failed("requests to healthy servers", &transcript)?;

    add_final_reads(&mut transcript, &ctx.clients)?;
    Ok(transcript)
}

/// Creates each key through one node while the other nodes get any commands for it, and then reads it.
fn race_on_new_keys(nodes: &[SocketAddr], seed: u64) -> Result<Vec<Exchange>, String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut client = RecordingClient::new(nodes);

    for number in 0..NEW_KEYS {
        let key = format!("new-{number}");
        let creations = [KeyAction::Set(100), KeyAction::Set(102), KeyAction::Add(100)];
        let creation = *creations.choose(&mut random).expect("it is not empty");
        let mut actions = [creation, random_action(&mut random, 200, None), random_action(&mut random, 300, None)];
        actions.shuffle(&mut random);

        // One thread sends all requests, so that they are only microseconds apart.
        let first = random.random_range(0..nodes.len());
        for (node, action) in (first..).zip(actions) {
            let request = if random.random_bool(0.5) { meta(&key, action) } else { classic(&key, action) };
            client.send(node % nodes.len(), &key, request)?;
        }
        client.receive();

        client.request(random.random_range(0..nodes.len()), &key, meta(&key, KeyAction::Read))?;
    }
    Ok(client.finish())
}

fn race_on_few_keys(ctx: &ClientContext) -> Vec<Exchange> {
    let keys = &ContendedKeys::default();

    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CONTENDERS).map(|number| scope.spawn(move || keys.run(ctx, number))).collect();
        scope.spawn(|| pressure::keep_full(ctx));

        pause(CONTENTION_TIME);
        ctx.stop();
        clients.into_iter().flat_map(|client| client.join().expect("a client does not panic").transcript).collect()
    })
}
