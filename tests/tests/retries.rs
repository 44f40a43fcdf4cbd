//! A write whose answer is lost takes effect once, and succeeds if its leader dies.

use memring_protocol::text::Response;
use memring_tests::sim::steps::{is_error, millis, seconds};
use memring_tests::sim::{Cluster, ClusterOptions};

const WRITE: u64 = 1;
const SET: &str = "set key 0 0 1\r\n5";

struct Ring {
    cluster: Cluster,
    leader: usize,
    /// The other replicas of "key". The first takes over from the leader.
    followers: Vec<usize>,
    /// A node without a copy.
    coordinator: usize,
}

impl Ring {
    /// Returns a ring in which "key" has the value "1".
    fn with_replicas(replicas: u8) -> Self {
        Self::after(replicas, "set key 0 0 1\r\n1")
    }

    /// Returns a ring that has run one command on "key".
    fn after(replicas: u8, line: &str) -> Self {
        let options = ClusterOptions { replicas, hint_memory_bytes: 0, ..ClusterOptions::ring_of(4) };
        let mut cluster = Cluster::started(options, 1);
        let replicas = cluster.replicas_of(0, "key");
        let coordinator = (0..4).find(|node| !replicas.contains(node)).expect("a node without a copy");

        assert!(!is_error(&cluster.call(coordinator, line).expect("an answer")));
        cluster.run_for(seconds(1));
        Self { cluster, leader: replicas[0], followers: replicas[1..].to_vec(), coordinator }
    }

    /// Starts a write, and loses what `from` sends to `to` meanwhile.
    fn write_with_loss(&mut self, line: &str, from: usize, to: usize) {
        self.cluster.network.cut(from, to);
        assert!(self.cluster.request_line(self.coordinator, WRITE, line));
        self.cluster.run_for(millis(10));
        self.cluster.network.heal();
    }

    fn lose_answer(&mut self, line: &str) {
        self.write_with_loss(line, self.leader, self.coordinator);
    }

    fn lose_request(&mut self, line: &str) {
        self.write_with_loss(line, self.coordinator, self.leader);
    }

    /// Runs another client's command.
    fn meanwhile(&mut self, line: &str) -> Response {
        self.cluster.call(self.leader, line).expect("an answer")
    }

    /// Makes the coordinator retry. Returns its answer, and the key's value after that.
    fn finish(&mut self) -> (Response, Option<String>) {
        self.cluster.run_for(millis(5));
        if self.followers.is_empty() {
            self.cluster.reset_links(self.leader, self.coordinator);
        } else {
            self.cluster.crash(self.leader);
        }

        self.cluster.run_for(seconds(4));
        let answer = self.cluster.take_answers_to(WRITE..WRITE + 1).pop().expect("an answer");
        (answer.response, self.cluster.get(self.coordinator, "key"))
    }
}

#[test]
fn a_retried_delete_leaves_the_lock_of_the_next_holder() {
    for replicas in [3, 1] {
        let mut ring = Ring::with_replicas(replicas);
        ring.lose_answer("delete key");
        assert_eq!(ring.meanwhile("add key 0 0 1\r\n2"), Response::Stored);
        assert_eq!(ring.finish(), (Response::Deleted, Some("2".into())), "{replicas} replicas");
    }
}

#[test]
fn a_retried_delete_that_finds_nothing_cannot_take_effect_later() {
    let Ring { mut cluster, leader, followers, coordinator } = Ring::after(3, "delete key");

    // Only the leader holds these three writes.
    for follower in followers {
        cluster.network.cut(leader, follower);
    }
    let writes = [(leader, SET), (coordinator, "delete key"), (leader, "add key 0 0 1\r\n2")];
    for (operation, (node, line)) in (WRITE..).zip(writes) {
        assert!(cluster.request_line(node, operation, line));
        cluster.run_for(millis(5));
    }

    // The followers no longer hear the leader, which has yet to find them silent.
    cluster.run_for(millis(250));
    cluster.network.cut(coordinator, leader);
    cluster.reset_links(leader, coordinator);
    cluster.run_for(millis(20));
    let delete = cluster.take_answers_to(WRITE + 1..WRITE + 2).pop().expect("an answer to the delete");
    assert_eq!(delete.response, Response::NotFound);

    cluster.network.heal();
    cluster.run_for(seconds(4));
    let set = cluster.take_answers_to(WRITE..WRITE + 1).pop().expect("an answer to the set");
    assert_eq!((set.response, cluster.get(coordinator, "key")), (Response::Stored, Some("5".into())));
}

#[test]
fn a_retried_set_leaves_a_later_increment_that_the_new_leader_has_missed() {
    let mut ring = Ring::with_replicas(3);
    ring.cluster.network.cut(ring.leader, ring.followers[0]);
    ring.lose_answer(SET);

    ring.cluster.network.cut(ring.leader, ring.followers[0]);
    assert_eq!(ring.meanwhile("incr key 1"), Response::Number(6));

    // The follower must notice the crash at once, or the other one takes over.
    ring.cluster.network.heal();
    assert_eq!(ring.finish(), (Response::Stored, Some("6".into())));
}

#[test]
fn a_retried_touch_leaves_the_expiry_of_a_later_set() {
    let mut ring = Ring::with_replicas(3);
    ring.lose_answer("touch key 2");
    ring.meanwhile(SET);
    assert_eq!(ring.finish(), (Response::Touched, Some("5".into())));
}

#[test]
fn a_write_that_never_arrived_runs_after_those_of_other_clients() {
    for (line, expected) in [(SET, (Response::Stored, Some("5".into()))), ("delete key", (Response::NotFound, None))] {
        let mut ring = Ring::with_replicas(3);
        ring.lose_request(line);
        assert_eq!(ring.meanwhile("delete key"), Response::Deleted);
        assert_eq!(ring.finish(), expected);
    }
}

#[test]
fn a_retried_set_does_not_return_after_a_flush() {
    let mut ring = Ring::with_replicas(3);
    ring.lose_answer(SET);
    assert_eq!(ring.meanwhile("flush_all"), Response::Ok);
    assert_eq!(ring.finish(), (Response::Stored, None));
}

#[test]
fn a_retried_set_does_not_return_after_its_successor_was_evicted() {
    let mut ring = Ring::with_replicas(3);
    ring.lose_answer(SET);
    ring.meanwhile("set key 0 0 1\r\n7");

    ring.cluster.run_for(millis(5));
    ring.followers.iter().for_each(|node| ring.cluster.evict(*node, "key"));
    assert_eq!(ring.finish(), (Response::Stored, None));
}

#[test]
fn a_retry_that_cannot_find_out_is_in_doubt_and_changes_nothing() {
    let mut ring = Ring::with_replicas(3);
    ring.followers.iter().for_each(|node| ring.cluster.network.cut(ring.leader, *node));
    ring.lose_answer(SET);
    assert_eq!(ring.meanwhile("incr key 1"), Response::Number(6));

    let (answer, value) = ring.finish();
    assert!(is_error(&answer), "{answer:?}");
    assert_eq!(value.as_deref(), Some("6"));
}

#[test]
fn a_client_whose_lease_was_lost_does_not_wait_for_itself() {
    let mut ring = Ring::with_replicas(3);
    ring.meanwhile("delete key");
    // With this level, no read precedes the write.
    ring.lose_answer("mg key N30 L2");

    let (answer, _) = ring.finish();
    assert!(is_error(&answer), "{answer:?}");
}

#[test]
fn a_client_that_has_won_the_lease_of_a_stale_item_learns_so_from_the_retry() {
    let mut ring = Ring::with_replicas(3);
    ring.meanwhile("md key I");
    ring.lose_answer("mg key L2");

    let (answer, _) = ring.finish();
    assert!(matches!(&answer, Response::Meta(line, _) if line.contains(&b'W')), "{answer:?}");
}

/// An older release would apply a retry again, and a second client would then win the lease for the stale item.
#[test]
fn an_invalidation_in_doubt_is_not_retried() {
    let mut ring = Ring::with_replicas(3);
    ring.lose_answer("md key I");

    let (answer, _) = ring.finish();
    assert!(is_error(&answer), "{answer:?}");
}

#[test]
fn a_client_can_repeat_a_delete_with_a_cas_token_but_not_a_plain_one() {
    let mut ring = Ring::with_replicas(3);
    let Response::Values { values, .. } = ring.meanwhile("gets key") else { panic!("a hit") };
    let release = format!("md key C{}", values[0].1.cas);

    ring.meanwhile(&release);
    assert_eq!(ring.meanwhile("add key 0 0 1\r\n2"), Response::Stored);

    ring.meanwhile(&release);
    assert_eq!(ring.meanwhile("delete key"), Response::Deleted);
}

#[test]
fn a_retried_set_whose_item_was_evicted_has_the_cas_token_that_readers_saw() {
    let mut ring = Ring::with_replicas(3);
    ring.cluster.network.cut(ring.leader, ring.followers[0]);
    ring.lose_answer("ms key 1 c\r\n5");

    let (version, _) = ring.cluster.held(ring.followers[1], "key").expect("a copy");
    ring.followers.iter().for_each(|node| ring.cluster.evict(*node, "key"));

    let (Response::Meta(line, _), None) = ring.finish() else { panic!("the set succeeds, and is evicted") };
    assert_eq!(line.trim_ascii_end(), format!("HD c{}", version.stamp.0).as_bytes());
}
