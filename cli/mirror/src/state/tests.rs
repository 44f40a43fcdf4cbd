//! A mirror's decisions, against a model of the members' logs in virtual time.

use memring_client::feed::{Epoch, FeedRequest, Member, Members, Note, Notes, RingId};

use super::*;

const START: Position = Position(1_000_000_000_000);
const STEP: Duration = Duration::from_millis(100);
const ROUTE: &str = "from to";

struct Node {
    member: Member,
    since: Position,
    log: Vec<Change>,
    has_overflowed: bool,
    is_reachable: bool,
    is_stopping: bool,
}

struct World {
    nodes: Vec<Node>,
    epoch: u64,
    copies: usize,
    now: Position,
    started: Position,
    state: MirrorState,
    is_target_up: bool,
    /// What the target has got: keys, and `flush PREFIX`.
    received: Vec<String>,
}

fn policy(prefix: &str) -> Policy {
    Policy { topic: Topic::Deletes, prefixes: vec![prefix.to_owned()], may_flush_all: false, repeat_after: None }
}

fn notes_of(requests: impl IntoIterator<Item = FeedRequest>) -> Notes {
    let note = |request| match request {
        FeedRequest::Note { name, text } => Note { name, written: START, text },
        other => panic!("{other:?} is no note"),
    };
    Notes { ring: RingId(0), now: START, list: requests.into_iter().map(note).collect() }
}

/// The checkpoint of a new mirror of deletes with these prefixes.
fn named(prefixes: &str) -> Checkpoint {
    let policy = Policy { prefixes: prefixes.split(' ').map(str::to_owned).collect(), ..policy("") };
    Checkpoint::new(ROUTE, &policy, &notes_of([]), &notes_of([]))
}

impl World {
    fn new(nodes: usize, copies: usize, policy: Policy) -> Self {
        let state = MirrorState::new(policy, Checkpoint::default(), None, START);
        let mut world = Self {
            nodes: Vec::new(),
            epoch: 0,
            copies,
            now: START,
            started: START,
            state,
            is_target_up: true,
            received: Vec::new(),
        };
        for _ in 0..nodes {
            world.join();
        }
        world
    }

    fn running(nodes: usize, copies: usize, policy: Policy) -> Self {
        let mut world = Self::new(nodes, copies, policy);
        world.run(3);
        world
    }

    fn join(&mut self) {
        let name = self.nodes.len().to_string();
        let joined = (self.now > START).then(|| self.now.minus(STEP / 2));
        let client = Some(SocketAddr::from(([127, 0, 0, 1], self.nodes.len() as u16)));
        let member = Member { domain: name.clone(), name, is_up: true, joined, left: None, client };

        self.epoch += 1;
        self.nodes.push(Node {
            member,
            since: self.now,
            log: Vec::new(),
            has_overflowed: false,
            is_reachable: true,
            is_stopping: false,
        });
    }

    fn leave(&mut self, node: usize) {
        self.epoch += 1;
        self.nodes[node].member.left = Some(self.now);
    }

    fn log(&mut self, nodes: &[usize], kind: ChangeKind, key: &str) {
        self.now.0 += 1;
        for node in nodes {
            let change = Change { position: self.now, stamp: self.now.0, kind, amount: 0, key: key.to_owned().into() };
            self.nodes[*node].log.push(change);
        }
    }

    fn kill(&mut self, node: usize) {
        self.nodes[node].member.is_up = false;
    }

    fn stop(&mut self, node: usize) {
        self.nodes[node].is_stopping = true;
        self.run(1);
        self.kill(node);
    }

    fn start(&mut self, node: usize) {
        let node = &mut self.nodes[node];
        node.member.is_up = true;
        node.is_stopping = false;
        node.has_overflowed = false;
        node.since = self.now;
    }

    fn overflow(&mut self, node: usize) {
        self.now.0 += 1;
        self.nodes[node].since = self.now;
        self.nodes[node].has_overflowed = true;
    }

    fn restart_mirror(&mut self) {
        let last = self.state.next_checkpoint();
        self.state = MirrorState::new(self.state.policy.clone(), Checkpoint::default(), Some(&last), self.now);
        self.started = self.now;
    }

    fn elapsed(&self) -> Duration {
        self.now.since(self.started)
    }

    fn status(&mut self) -> Status {
        self.state.status(self.elapsed())
    }

    fn answer(&self, node: &Node, polls: &[Poll]) -> Polled {
        let discovery =
            Poll { name: String::new(), address: None, is_alone: false, after: Position::END, epoch: Epoch(0) };
        let poll = polls.iter().find(|poll| poll.name == node.member.name).unwrap_or(&discovery).clone();
        let knows_join = |member: &Member| member.name != node.member.name;
        let listed =
            |member: &Member| Member { joined: member.joined.filter(|_| knows_join(member)), ..member.clone() };
        let list = self.nodes.iter().map(|node| listed(&node.member)).collect();

        let page = Page {
            ring: RingId(0),
            node: node.member.name.clone(),
            since: node.since,
            upto: self.now,
            now: self.now,
            unread: 0,
            copies: self.copies,
            has_overflowed: node.has_overflowed,
            is_last: node.is_stopping,
            members: Some(Members { epoch: Epoch(self.epoch), since: START, list }),
            changes: node.log.iter().filter(|change| change.position > poll.after.max(node.since)).cloned().collect(),
        };
        Polled { poll, sent: self.elapsed(), page }
    }

    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            self.now = self.now.plus(STEP);
            let polls = self.state.coverage.polls();
            let answering = self.nodes.iter().filter(|node| node.member.is_up && node.is_reachable);
            self.state.on_pages(answering.map(|node| self.answer(node, &polls)).collect());
            self.state.on_target_notes(self.elapsed(), &notes_of([]));

            while self.is_target_up
                && let Some(batch) = self.state.next_batch(self.elapsed())
            {
                self.received.extend(batch.flushes.keys().map(|prefix| format!("flush {}", prefix.escape_ascii())));
                self.received.extend(batch.tasks.keys().map(|key| key.escape_ascii().to_string()));

                let copied = batch.tasks.iter().filter(|(_, task)| task.kind == ChangeKind::Write);
                let sent = Sent { stored: copied.map(|(key, _)| key.clone()).collect(), ..Sent::default() };
                self.state.on_sent(self.elapsed(), batch, &sent);
            }
        }
    }

    /// Runs for long enough to decide everything, and checks what the target has got since the last check.
    #[track_caller]
    fn check(&mut self, expected: &[&str]) {
        self.run(LOST_AFTER.div_duration_f64(STEP) as usize + 10);
        assert_eq!(std::mem::take(&mut self.received), expected);
        assert!(self.status().lag <= STEP, "{:?}", self.status());
    }
}

#[test]
fn crashes_of_one_node_at_a_time_leave_no_gap_at_quorum() {
    let mut world = World::running(3, 2, policy("p"));
    for node in 0..3 {
        world.log(&[node, (node + 1) % 3], ChangeKind::Delete, "p1");
        world.kill(node);
        world.check(&["p1"]);
        world.start(node);
        world.run(1);
    }
    world.check(&[]);
}

#[test]
fn two_crashes_at_once_are_a_gap_unless_they_are_in_one_zone() {
    for (domain, expected) in [("1", &["flush p"][..]), ("0", &[])] {
        let mut world = World::running(6, 2, policy("p"));
        world.nodes[1].member.domain = domain.to_owned();
        world.kill(0);
        world.kill(1);
        world.check(expected);
    }
}

#[test]
fn a_crash_at_level_one_is_one_gap_and_planned_changes_are_none() {
    let mut world = World::running(3, 1, policy("p"));
    world.stop(0);
    world.check(&[]);
    world.start(0);
    world.join();
    world.check(&[]);
    world.leave(1);
    world.stop(1);
    world.check(&[]);

    world.kill(2);
    world.check(&["flush p"]);
    world.start(2);
    world.check(&[]);
}

#[test]
fn a_first_start_flushes_nothing_although_a_node_is_down_and_the_logs_are_full() {
    let mut world = World::new(3, 1, policy("p"));
    world.kill(0);
    world.nodes[1].has_overflowed = true;
    world.check(&[]);
}

#[test]
fn the_mirror_waits_for_nodes_that_only_it_cannot_reach() {
    let mut world = World::running(3, 2, policy("p"));
    world.nodes[0].is_reachable = false;
    world.nodes[1].is_reachable = false;
    world.log(&[0, 1], ChangeKind::Delete, "p1");
    world.run(100);
    assert!(!world.status().is_caught_up);

    world.nodes[1].is_reachable = true;
    world.check(&["p1"]);
}

#[test]
fn a_member_that_has_joined_as_the_mirror_stopped_has_lost_nothing_unless_it_has_restarted() {
    for (steps_until_start, expected) in [(0, &[][..]), (20, &["flush p"])] {
        let mut world = World::running(3, 2, policy("p"));
        world.join();
        world.nodes[3].is_reachable = false;
        world.run(1);

        world.restart_mirror();
        world.now = world.now.plus(STEP * (1 + steps_until_start));
        world.start(3);
        world.nodes[3].is_reachable = true;
        world.leave(0);
        world.kill(0);
        world.check(expected);
    }
}

#[test]
fn nodes_that_have_left_while_the_mirror_was_away_count_as_lost() {
    for (leaving, expected) in [(1, &[][..]), (2, &["flush p"])] {
        let mut world = World::running(5, 2, policy("p"));
        world.now = world.now.plus(STEP);
        for node in 0..leaving {
            world.leave(node);
            world.kill(node);
        }

        world.restart_mirror();
        world.check(expected);
    }
}

#[test]
fn a_gap_without_the_right_to_flush_stays_open_until_it_is_acknowledged() {
    let mut world = World::running(1, 1, policy(""));
    world.overflow(0);
    world.log(&[0], ChangeKind::Delete, "later");
    world.check(&["later"]);

    world.restart_mirror();
    world.check(&[]);
    assert!(world.status().has_open_gap() && !world.status().is_caught_up);

    let acknowledgement = notes_of(world.state.checkpoint.acknowledgement());
    world.state.on_target_notes(world.elapsed(), &acknowledgement);
    assert!(world.status().is_caught_up);

    world.overflow(0);
    world.check(&[]);
    world.state.on_target_notes(world.elapsed(), &acknowledgement);
    assert!(world.status().has_open_gap(), "a later gap needs its own acknowledgement");

    world.state.policy.may_flush_all = true;
    world.restart_mirror();
    world.check(&["flush "]);
}

#[test]
fn a_restart_sends_the_pending_repeats_and_no_flush_twice() {
    let mut world = World::running(3, 2, Policy { repeat_after: Some(Duration::from_secs(45)), ..policy("p") });
    world.log(&[0, 1, 2], ChangeKind::Delete, "p1");
    world.log(&[0, 1, 2], ChangeKind::Flush, "");
    world.check(&["flush p", "p1"]);

    world.restart_mirror();
    world.check(&["p1"]);
    world.check(&["p1"]);
    world.restart_mirror();
    world.check(&[]);
}

#[test]
fn a_value_in_doubt_is_copied_again_when_the_lost_set_can_no_longer_arrive() {
    let mut world = World::running(1, 1, Policy { topic: Topic::Values, ..policy("p") });
    world.state.on_listed(vec![("p1".into(), Task::copy(1))], None);
    let batch = world.state.next_batch(world.elapsed()).unwrap();
    world.state.on_sent(world.elapsed(), batch, &Sent { unsettled: ["p1".into()].into(), ..Sent::default() });

    world.run(80);
    assert!(world.received.is_empty() && world.status().copy_from.is_some());
    world.check(&["p1"]);
    assert!(world.status().is_caught_up);

    world.overflow(0);
    world.check(&["flush p"]);
    assert_eq!(world.state.copy.unlisted_from(), Some(0));
}

#[test]
fn after_any_faults_each_delete_has_arrived_or_a_later_flush_has() {
    let mut runs_without_flush = 0;
    for seed in 0..200 {
        let mut random = memring_splitmix::SplitMix64(seed);
        let copies = 1 + seed as usize % 2;
        let mut world = World::running(4, copies, policy("p"));
        let mut deleted = Vec::new();

        for step in 0..60 {
            let node = random.below(4) as usize;
            let is_up = world.nodes[node].member.is_up;
            match random.below(40) {
                0 => world.kill(node),
                1 => world.stop(node),
                2 if is_up => world.overflow(node),
                3 => world.restart_mirror(),
                4 => world.is_target_up ^= true,
                5 | 6 => world.nodes[node].is_reachable ^= true,
                7 => world.run(if step % 4 == 0 { 310 } else { 60 }),
                8..20 if !is_up => {
                    world.start(node);
                    // A process that starts, serves and dies between two polls is beyond the mirror's knowledge.
                    world.nodes[node].is_reachable = true;
                    world.run(2);
                }
                8..25 => world.run(1),
                _ => {
                    let replicas = Vec::from_iter((node..node + copies).map(|node| node % 4));
                    if replicas.iter().all(|node| world.nodes[*node].member.is_up) {
                        world.log(&replicas, ChangeKind::Delete, &format!("p{step}"));
                        deleted.push((format!("p{step}"), world.received.len()));
                    }
                }
            }
        }

        world.is_target_up = true;
        for node in 0..4 {
            world.nodes[node].is_reachable = true;
            if !world.nodes[node].member.is_up {
                world.start(node);
            }
        }
        world.run(3);

        assert!(world.status().is_caught_up, "seed {seed}");
        for (key, before) in deleted {
            assert!(world.received[before..].iter().any(|got| *got == key || got == "flush p"), "seed {seed}: {key}");
        }
        runs_without_flush += usize::from(world.received.iter().all(|got| got != "flush p"));
    }
    assert!(runs_without_flush > 20, "{runs_without_flush}");
}

#[test]
fn only_the_youngest_mirror_of_a_circle_of_values_stops() {
    let mirror = |from_ring, to_ring, prefix: &str| Checkpoint {
        mode: "values".to_owned(),
        prefixes: vec![prefix.to_owned()],
        from_ring,
        to_ring,
        sequence: 1,
        is_running: true,
        started_ms: from_ring,
        ..Checkpoint::default()
    };

    for (prefix, expected) in [("ab", [false, false, true]), ("b", [false; 3])] {
        let mut circle = [mirror(1, 2, "a"), mirror(2, 3, "a"), mirror(3, 1, prefix)];
        for turn in 0..9 {
            let notes = notes_of(circle.iter().map(Checkpoint::to_request));
            circle[turn % 3].find_upstream(&notes);
        }
        assert_eq!(circle.map(|checkpoint| checkpoint.closes_circle()), expected);
    }
}

#[test]
fn a_checkpoint_of_format_1_is_read_and_the_largest_fits_a_note() {
    let text = concat!(
        r#"{"id":0,"mode":"deletes","prefixes":[""],"from_ring":X,"to_ring":X,"sequence":X,"applied":X,"resume":X,"#,
        r#""copy_from":16383,"open_gap":X,"is_running":false,"started_ms":X,"upstream":{}}"#
    );
    let note = FeedRequest::Note { name: "mirror/1/0".to_owned(), text: text.replace('X', &u64::MAX.to_string()) };
    let mut largest = Checkpoint { from_ring: u64::MAX, to_ring: u64::MAX, ..named("") }
        .find_last(ROUTE, &[&notes_of([note])])
        .unwrap();

    largest.id = u64::MAX;
    largest.prefixes = vec!["\"".repeat(16); 32];
    largest.upstream = (0..12).map(|ring| (u64::MAX - ring, 1 << 42)).collect();
    largest.flushes = vec![u64::MAX; 32];
    (largest.target_flush, largest.older_items) = (Some(u64::MAX), Some(u64::MAX));
    assert!(FeedRequest::parse(&largest.to_request().to_line()).is_some());
}

#[test]
fn a_new_mirror_has_not_caught_up_before_it_has_read_the_source() {
    let mut world = World::new(2, 1, policy("p:"));
    assert!(!world.status().is_caught_up);

    world.run(3);
    assert!(world.status().is_caught_up);
}

#[test]
fn a_member_that_was_read_to_its_end_is_no_gap_when_another_node_dates_its_departure_later() {
    let mut world = World::running(2, 1, policy("p:"));
    world.leave(1);
    world.run(1);
    world.kill(1);

    let later = world.now.plus(STEP);
    world.nodes[1].member.left = Some(later);
    world.nodes[1].member.client = None;
    let list = world.nodes.iter().map(|node| node.member.clone()).collect();
    world.state.coverage.on_members(later, &Members { epoch: Epoch(world.epoch), since: START, list });

    world.check(&[]);
}

#[test]
fn a_paused_member_is_awaited_and_is_no_gap() {
    let mut world = World::running(3, 1, policy("p"));
    world.log(&[0], ChangeKind::Delete, "p1");
    world.kill(0);
    world.run(250);
    assert!(!world.status().is_caught_up);

    world.nodes[0].member.is_up = true;
    world.check(&["p1"]);
}

#[test]
fn a_member_that_leaves_and_returns_is_no_gap_however_long_it_is_away() {
    let mut world = World::running(2, 1, policy("p"));
    for steps in [0, 1, 2, 100] {
        world.leave(1);
        world.stop(1);
        world.run(steps);

        world.now = world.now.plus(STEP / 2);
        world.epoch += 1;
        world.nodes[1].member.left = None;
        world.start(1);
        world.log(&[1], ChangeKind::Delete, "p1");
        world.check(&["p1"]);
    }
}

#[test]
fn the_only_log_of_a_write_counts_although_the_ring_has_grown_while_the_mirror_was_away() {
    let mut world = World::running(1, 1, policy("p"));
    world.log(&[0], ChangeKind::Delete, "p1");
    world.now = world.now.plus(STEP);
    world.join();
    world.copies = 2;
    world.now = world.now.plus(STEP);
    world.start(0);

    world.restart_mirror();
    world.check(&["flush p"]);
}

#[test]
fn a_flush_that_a_member_logs_late_is_not_sent_again_after_a_restart() {
    let mut world = World::running(3, 2, policy("p"));
    world.log(&[0, 1], ChangeKind::Flush, "p");
    world.check(&["flush p"]);

    world.restart_mirror();
    let late = Change { position: world.now.plus(STEP), ..world.nodes[0].log[0].clone() };
    world.nodes[2].log.push(late);
    world.check(&[]);
}

#[test]
fn only_the_keys_that_race_with_a_flush_are_copied_again() {
    let mut world = World::running(1, 1, Policy { topic: Topic::Values, ..policy("p") });
    world.log(&[0], ChangeKind::Write, "p1:racing");
    world.run(1);

    world.log(&[0], ChangeKind::Flush, "p1:");
    world.log(&[0], ChangeKind::Write, "p2:other");
    world.run(1);
    assert_eq!(std::mem::take(&mut world.received), ["p1:racing", "flush p1:", "p1:racing", "p2:other"]);

    world.check(&["p1:racing"]);
}

#[test]
#[ignore = "slow: fills the memory for repeats"]
fn repeats_beyond_their_memory_are_sent_early_and_hold_nothing_back() {
    let mut world = World::running(1, 1, Policy { repeat_after: Some(Duration::from_secs(300)), ..policy("p") });
    for _ in 0..70 {
        world.nodes[0].log.clear();
        world.received.clear();
        for number in 0..4000 {
            world.log(&[0], ChangeKind::Delete, &format!("p{number:0249}"));
        }

        world.run(1);
        assert!(world.state.wants_changes() && world.status().lag <= STEP);
    }
    assert_eq!(world.status().totals.early_repeats, 5 * 4000);
}

#[test]
fn each_prefix_continues_after_the_last_mirror_that_had_it() {
    let ran = |prefixes, from_ms, to_ms| {
        let end = Position::at(to_ms).0;
        Checkpoint { started_ms: from_ms, sequence: to_ms, applied: end, resume: end, ..named(prefixes) }.to_request()
    };
    let notes = notes_of([ran("a", 1, 2), ran("a b", 3, 4), ran("c", 5, 6), ran("c1", 5, 7)]);

    for (prefixes, expected_ms) in [("a", Some(4)), ("b d", Some(4)), ("a c", Some(4)), ("c", Some(6)), ("d", None)] {
        let last = named(prefixes).find_last(ROUTE, &[&notes]);
        assert_eq!(last.map(|last| Position(last.resume)), expected_ms.map(Position::at), "{prefixes}");
    }
}
