//! Tests of a node that is alone: a ring of one, without sockets, in virtual time.

mod disks;
mod estimate;
mod events;
mod invalid_input;
mod lists;
mod lookups;
mod moves;
mod node_stats;
mod replicas;
mod stats;

use std::sync::Arc;
use std::time::Duration;

use memring_cluster::now::{Mono, Now};
use memring_engine::control::Control;
use memring_engine::effect::{Effect, Ticket};
use memring_engine::event::Event;
use memring_engine::state::{Settings, Shared};
use memring_engine::worker::Worker;
use memring_protocol::entry::UnixMillis;
use memring_protocol::ring::NodeName;
use memring_protocol::text::{ParseStep, Response, TextLimits, parse};
use memring_store::StoreConfig;

const START: UnixMillis = UnixMillis(1_800_000_000_000);

const LIMITS: TextLimits = TextLimits { item_bytes_max: 10 << 10, get_line_bytes_max: 8 << 20 };

struct SingleNode {
    shared: Arc<Shared>,
    node: Worker,
    now: Now,
    requests: u64,
}

impl SingleNode {
    fn founded() -> Self {
        Self::founded_with(settings())
    }

    fn founded_with(settings: Settings) -> Self {
        let (shared, _, now) = found(settings, START);
        Self { node: Worker::new(Arc::clone(&shared), 0), shared, now, requests: 0 }
    }

    /// Runs one command line: its answer, and the events it gave.
    fn request(&mut self, line: &str) -> (Response, Vec<Event>) {
        let command = command_of(line);
        self.submit(|node, now, ticket, effects| node.on_request(now, ticket, &command, effects))
    }

    fn submit(&mut self, submit: impl FnOnce(&mut Worker, Now, Ticket, &mut Vec<Effect>)) -> (Response, Vec<Event>) {
        self.requests += 1;
        let ticket = Ticket { connection: 9, sequence: self.requests };
        let mut effects = Vec::new();
        submit(&mut self.node, self.now, ticket, &mut effects);
        let (mut response, mut events) = (None, Vec::new());
        for effect in effects {
            match effect {
                Effect::Respond(to, answer) if to == ticket && response.is_none() => response = Some(answer),
                Effect::Event(event) => events.push(event),
                other => panic!("{other:?}"),
            }
        }
        (response.expect("a node alone answers at once"), events)
    }
}

/// Founds a ring of one and waits, in virtual time from `cluster` on, until every partition is synced.
fn found(settings: Settings, cluster: UnixMillis) -> (Arc<Shared>, Control, Now) {
    found_on(Shared::new(settings), cluster)
}

fn found_on(shared: Arc<Shared>, cluster: UnixMillis) -> (Arc<Shared>, Control, Now) {
    let mut control = Control::new(Arc::clone(&shared));
    let mut now = Now { mono: Mono(0), cluster };
    while !shared.is_synced() {
        assert!(now.mono < Mono(60_000_000), "a node alone is synced at once");
        control.on_timer(now, &mut Vec::new());
        now.mono = now.mono.after(Duration::from_millis(10));
    }
    (shared, control, now)
}

fn command_of(line: &str) -> memring_protocol::text::Command<'_> {
    let ParseStep::Command { command, .. } = parse(line.as_bytes(), &LIMITS) else { panic!("not a command: {line:?}") };
    command
}

fn settings() -> Settings {
    Settings {
        store: StoreConfig::new(1 << 20, 10 << 10),
        listen: "127.0.0.1".to_owned(),
        generation: START.0,
        ..Settings::single_node(NodeName::new("n1").expect("a legal name"))
    }
}
