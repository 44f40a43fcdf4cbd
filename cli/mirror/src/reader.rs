//! Polls the feeds of all members of the source, in rounds. A silent member delays no other.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use memring_client::Connection;
use memring_client::feed::{Epoch, PageRequest, Position};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::cluster::{Cluster, Link, has_no_feed};
use crate::context::Mirror;
use crate::state::{Policy, Poll, Polled};

/// Each round wakes every node of the source. Half of this time is added to the mean lag.
const ROUND_EVERY: Duration = Duration::from_millis(100);

/// Later answers belong to a later round.
const ROUND_TIMEOUT: Duration = Duration::from_millis(200);

/// The bytes of logs that one round reads from all members together.
const ROUND_BYTES: usize = 1024 * 1024;

pub(crate) struct Subscription {
    /// From here on, all members that were reached log their changes.
    pub(crate) now: Position,
    /// The fewest members that log a write.
    pub(crate) copies: usize,
    /// Why a member that is up was not reached.
    pub(crate) failure: Option<String>,
}

pub(crate) async fn subscribe(source: &Cluster, policy: &Policy) -> Result<Subscription, String> {
    let request = request_of(source, policy, &discovery(), 0);
    let mut link = Link::default();
    link.open(source).await?;
    link.refresh_members(source).await;
    let page = link.open(source).await?.read_feed(request.clone()).await.map_err(|error| link.fail(source, error))?;

    let members = page.members.map(|members| members.list).unwrap_or_default();
    let is_alone = members.iter().all(|member| member.left.is_some() || member.name == page.node);
    let reads = members.iter().filter(|member| !is_alone && member.is_up).map(async |member| {
        let failure = |why| format!("a mirror must reach every node of --from, and {} fails: {why}", member.name);
        let address = member.client.ok_or_else(|| failure("it advertises no address".to_owned()))?.to_string();

        let read = async { source.connect_to(&address).await?.read_feed(request.clone()).await };
        read.await.map(|page| page.now).map_err(|error| failure(source.describe(&address, error)))
    });

    let results = join_all(reads).await;
    let now = results.iter().flatten().copied().fold(page.now, Position::max);
    Ok(Subscription { now, copies: page.copies, failure: results.into_iter().find_map(Result::err) })
}

pub(crate) async fn run(mirror: &Rc<Mirror>) -> ! {
    let mut reader = Reader::default();
    loop {
        let began = Instant::now();
        let wants_changes = mirror.state.borrow().wants_changes();
        reader.start_polls(mirror, wants_changes);

        let round = reader.collect(mirror, began + ROUND_TIMEOUT).await;
        let has_more = round.iter().any(|polled| polled.page.unread > 0 && polled.page.upto > polled.poll.after);
        mirror.state.borrow_mut().on_pages(round);
        mirror.has_work.notify_one();

        if !(has_more && wants_changes) || mirror.state.borrow().is_stopping() {
            sleep_until(began + ROUND_EVERY).await;
        }
    }
}

/// A member's page and the connection for its next poll, or why there is none.
type PollResult = Result<(Polled, Connection), String>;

#[derive(Default)]
struct Reader {
    polls: JoinSet<(String, PollResult)>,
    /// The members with a poll in flight.
    awaited: BTreeSet<String>,
    /// The connections of the members that have answered in the last round.
    idle: BTreeMap<String, Connection>,
    rounds: usize,
}

impl Reader {
    fn start_polls(&mut self, mirror: &Rc<Mirror>, wants_changes: bool) {
        let state = mirror.state.borrow();
        let mut polls = state.coverage.polls();
        let mut idle = std::mem::take(&mut self.idle);
        self.rounds += 1;

        // While a member is silent, the others take turns to say whether it is up, and where.
        let mut answering: Vec<&mut Poll> = polls.iter_mut().filter(|poll| idle.contains_key(&poll.name)).collect();
        match answering.len() {
            0 => polls.push(discovery()),
            count if count < state.coverage.member_count() => answering[self.rounds % count].epoch = Epoch(0),
            _ => {}
        }

        let bytes = if wants_changes { ROUND_BYTES / polls.len() } else { 0 };
        for poll in polls {
            if self.awaited.insert(poll.name.clone()) {
                let connection = idle.remove(&poll.name);
                let mirror = Rc::clone(mirror);
                self.polls
                    .spawn_local(async move { (poll.name.clone(), read(&mirror, poll, bytes, connection).await) });
            }
        }
    }

    async fn collect(&mut self, mirror: &Mirror, until: Instant) -> Vec<Polled> {
        let mut round = Vec::new();
        while let Ok(Some(joined)) = timeout_at(until, self.polls.join_next()).await {
            let (name, answer) = joined.expect("a poll does not panic");
            self.awaited.remove(&name);

            match answer {
                Ok((polled, connection)) => {
                    if name.is_empty() || name == polled.page.node {
                        self.idle.insert(name, connection);
                    }
                    round.push(polled);
                }
                Err(why) => mirror.warn("cannot read the feed of a node", &why),
            }
        }
        round
    }
}

async fn read(mirror: &Mirror, poll: Poll, bytes: usize, connection: Option<Connection>) -> PollResult {
    let source = &mirror.source;
    let address = poll.address.map_or_else(|| source.name(), |address| address.to_string());
    let describe = |error| {
        if has_no_feed(&error) {
            mirror.state.borrow_mut().coverage.on_member_without_feed();
        }
        source.describe(&address, error)
    };

    let is_new = connection.is_none();
    let mut connection = match connection {
        Some(connection) => connection,
        None if poll.is_alone => source.connect_to_only(&poll.name, poll.address).await.map_err(describe)?,
        None if poll.address.is_some() => source.connect_to(&address).await.map_err(describe)?,
        None => Link::default().connect(source).await?,
    };

    // This makes the node learn which port of each member has TLS, which its list of members needs.
    if is_new {
        connection.ring().await.map_err(describe)?;
    }

    let request = request_of(source, &mirror.setup.policy, &poll, bytes);
    let sent = mirror.now();
    let page = connection.read_feed(request).await.map_err(describe)?;
    Ok((Polled { poll, sent, page }, connection))
}

/// Asks any node for the members.
fn discovery() -> Poll {
    Poll { name: String::new(), address: None, is_alone: false, after: Position::END, epoch: Epoch(0) }
}

fn request_of(source: &Cluster, policy: &Policy, poll: &Poll, bytes: usize) -> PageRequest {
    let prefixes = policy.prefixes.iter().cloned().map(Bytes::from).collect();
    PageRequest {
        topic: policy.topic,
        ring: Some(source.ring()),
        epoch: poll.epoch,
        after: poll.after,
        bytes,
        prefixes,
    }
}
