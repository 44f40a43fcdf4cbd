//! Connections to one of the two clusters.
//!
//! Each new connection is checked for the cluster's ring. An address may pass to another cluster, and a restarted node
//! may serve a ring of its own for a moment, in which a delete would be lost.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;

use futures_util::future::{LocalBoxFuture, join_all};
use memring_client::feed::{FeedRequest, Notes, Position, RingId};
use memring_client::{Connection, Error, Limits};
use tokio::time::Instant;

use crate::state::SET_VALID_FOR;

/// Larger values are deleted in the target, which bounds the memory of a mirror.
pub(crate) const VALUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The largest value fits beside a full batch.
const LIMITS: Limits =
    Limits { deadline: SET_VALID_FOR, request_bytes_max: usize::MAX, answer_bytes_max: VALUE_BYTES_MAX / 2 * 3 };

/// The members that one attempt tries after the given addresses. From another region they may all be unreachable.
const FALLBACKS_MAX: usize = 2;

/// A connection that is being opened.
pub type Connecting<'a> = LocalBoxFuture<'a, Result<Connection, Error>>;

/// Opens connections to the nodes of one cluster.
pub trait Connector {
    /// The addresses that the operator has given; at least one.
    fn addresses(&self) -> &[String];

    /// Connects and logs in, at one of these addresses or at that of a member.
    fn connect<'a>(&'a self, address: &'a str, limits: Limits) -> Connecting<'a>;

    /// Formats an error for the operator.
    fn describe(&self, error: Error) -> String;
}

pub(crate) struct Cluster {
    connector: Rc<dyn Connector>,
    ring: Cell<RingId>,
    members: RefCell<VecDeque<String>>,
    /// The address that has last returned the notes, which a new link tries first.
    preferred: RefCell<String>,
    /// The index of the given address that has last led to the ring.
    probed: Cell<usize>,
    /// The cluster's time in the last answer, and when that arrived.
    clock: Cell<(Position, Instant)>,
}

/// A connection to any node of a cluster, which is opened when it is needed.
#[derive(Default)]
pub(crate) struct Link {
    connection: Option<(RingId, Connection)>,
    /// The last address, which the next attempt tries last.
    address: String,
}

/// A group of a node's statistics.
pub(crate) struct Stats(Vec<(String, String)>);

impl Cluster {
    /// Returns the cluster of the first given address that answers, and its notes.
    pub(crate) async fn find(connector: &Rc<dyn Connector>) -> Result<(Self, Notes), String> {
        let mut failures = Vec::new();
        for address in connector.addresses() {
            match connect(&**connector, address).await {
                Ok((_, notes)) => return Ok((Self::new(connector, &notes, address), notes)),
                Err(error) => failures.push(describe(&**connector, address, error)),
            }
        }
        Err(failures.join("; "))
    }

    fn new(connector: &Rc<dyn Connector>, notes: &Notes, preferred: &str) -> Self {
        Self {
            connector: Rc::clone(connector),
            ring: Cell::new(notes.ring),
            members: RefCell::default(),
            preferred: RefCell::new(preferred.to_owned()),
            probed: Cell::new(0),
            clock: Cell::new((notes.now, Instant::now())),
        }
    }

    /// Returns the cluster that has sent these notes from one of the same addresses.
    pub(crate) fn other(&self, notes: &Notes) -> Self {
        Self::new(&self.connector, notes, "")
    }

    /// Continues with another cluster. Links to the old one are not used again.
    pub(crate) fn switch_to(&self, other: Self) {
        self.ring.set(other.ring.get());
        self.clock.set(other.clock.get());
        self.members.swap(&other.members);
        self.preferred.swap(&other.preferred);
    }

    pub(crate) fn name(&self) -> String {
        self.connector.addresses().join(",")
    }

    pub(crate) fn ring(&self) -> RingId {
        self.ring.get()
    }

    /// The cluster's time, or a little less.
    pub(crate) fn now(&self) -> Position {
        let (time, received) = self.clock.get();
        time.plus(received.elapsed())
    }

    pub(crate) fn has_answered_since(&self, time: Instant) -> bool {
        self.clock.get().1 > time
    }

    /// Returns the notes of another ring, if a given address leads there and none leads to this one.
    pub(crate) async fn probe(&self) -> Option<Notes> {
        let addresses = self.connector.addresses();
        let notes_at = async |index: usize| Some((index, connect(&*self.connector, &addresses[index]).await.ok()?.1));
        let is_own = |(_, notes): &(usize, Notes)| notes.ring == self.ring();

        let first = notes_at(self.probed.get()).await;
        if first.as_ref().is_some_and(is_own) {
            return None;
        }

        let others = (0..addresses.len()).filter(|index| *index != self.probed.get());
        let others = Vec::from_iter(join_all(others.map(notes_at)).await.into_iter().flatten());
        if let Some((index, _)) = others.iter().find(|answer| is_own(answer)) {
            self.probed.set(*index);
            return None;
        }
        first.into_iter().chain(others).next().map(|(_, notes)| notes)
    }

    /// Connects to one member.
    pub(crate) async fn connect_to(&self, address: &str) -> Result<Connection, Error> {
        let (connection, notes) = connect(&*self.connector, address).await?;
        self.check_ring(&notes)?;
        Ok(connection)
    }

    /// Connects to a ring's only member, which may not know how others reach it. The given addresses may also lead to
    /// nodes that have left.
    pub(crate) async fn connect_to_only(&self, name: &str, own: Option<SocketAddr>) -> Result<Connection, Error> {
        let attempt = async |address: String| {
            let mut connection = self.connect_to(&address).await?;
            if Stats::of(&mut connection, "settings").await?.node_name() != name {
                return Err(Error::Failed(format!("it is not the node {name}")));
            }
            Ok(connection)
        };

        let mut first_error = None;
        for address in self.connector.addresses().iter().cloned().chain(own.map(|own| own.to_string())) {
            match attempt(address).await {
                Ok(connection) => return Ok(connection),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.expect("there is an address"))
    }

    fn check_ring(&self, notes: &Notes) -> Result<(), Error> {
        if self.ring() != notes.ring {
            return Err(Error::Failed(format!("it is in another ring, {}", notes.ring)));
        }

        self.clock.set((notes.now, Instant::now()));
        Ok(())
    }

    /// The given addresses and some members, which take turns.
    fn candidates(&self) -> Vec<String> {
        let mut members = self.members.borrow_mut();
        let count = members.len().min(FALLBACKS_MAX);
        members.rotate_left(count);

        let mut all = Vec::from_iter(self.connector.addresses().iter().chain(members.range(..count)).cloned());
        all.sort_by_key(|address| *address != *self.preferred.borrow());
        all
    }

    pub(crate) fn describe(&self, address: &str, error: Error) -> String {
        describe(&*self.connector, address, error)
    }
}

async fn connect(connector: &dyn Connector, address: &str) -> Result<(Connection, Notes), Error> {
    let mut connection = connector.connect(address, LIMITS).await?;
    let notes = connection.feed_notes(&FeedRequest::Notes).await?;
    Ok((connection, notes))
}

/// Formats an error, with its remedy if the node's configuration is the cause.
fn describe(connector: &dyn Connector, address: &str, error: Error) -> String {
    let why = match &error {
        _ if has_no_feed(&error) => "it has no feed of changes: all nodes must run memring 0.3 or newer".to_owned(),
        Error::Refused(why) if why.ends_with("not allowed") => {
            format!("{why}: a mirror cannot read a node that runs with -W or -X")
        }
        Error::Refused(why) if why.contains("not allowed") => {
            format!("{why}: a mirror needs the role admin, and a user and a port without a key prefix")
        }
        _ => connector.describe(error),
    };
    format!("{address}: {why}")
}

/// Whether a server does not know the command `feed`.
pub(crate) fn has_no_feed(error: &Error) -> bool {
    matches!(error, Error::Refused(why) if why == "ERROR")
}

impl Link {
    /// Returns the connection, after opening one if the last has failed.
    pub(crate) async fn open(&mut self, cluster: &Cluster) -> Result<&mut Connection, String> {
        let connection = match self.connection.take() {
            Some((ring, connection)) if ring == cluster.ring() && connection.is_in_step() => connection,
            _ => self.connect(cluster).await?,
        };
        Ok(&mut self.connection.insert((cluster.ring(), connection)).1)
    }

    /// Opens a connection that the caller keeps.
    pub(crate) async fn connect(&mut self, cluster: &Cluster) -> Result<Connection, String> {
        let mut candidates = cluster.candidates();
        candidates.sort_by_key(|address| *address == self.address);

        let mut failures = Vec::new();
        for address in candidates {
            match cluster.connect_to(&address).await {
                Ok(connection) => {
                    self.address = address;
                    return Ok(connection);
                }
                Err(error) => failures.push(cluster.describe(&address, error)),
            }
        }

        self.address.clear();
        Err(failures.join("; "))
    }

    /// Gives the connection up, and describes its error.
    pub(crate) fn fail(&mut self, cluster: &Cluster, error: Error) -> String {
        self.connection = None;
        cluster.describe(&self.address, error)
    }

    pub(crate) async fn notes(&mut self, cluster: &Cluster, request: &FeedRequest) -> Result<Notes, String> {
        let answer = self.open(cluster).await?.feed_notes(request).await;
        let checked = answer.and_then(|notes| cluster.check_ring(&notes).map(|()| notes));
        let notes = checked.map_err(|error| self.fail(cluster, error))?;

        cluster.preferred.replace(self.address.clone());
        Ok(notes)
    }

    pub(crate) async fn stats(&mut self, cluster: &Cluster, group: &str) -> Result<Stats, String> {
        Stats::of(self.open(cluster).await?, group).await.map_err(|error| self.fail(cluster, error))
    }

    /// Learns the addresses that help when the given ones fail.
    pub(crate) async fn refresh_members(&mut self, cluster: &Cluster) {
        let Some((_, connection)) = &mut self.connection else { return };
        let Ok(Some(ring)) = connection.ring().await else { return };

        let addresses = ring.members.iter().filter_map(|member| member.client).map(|address| address.to_string());
        cluster.members.replace(addresses.filter(|address| !cluster.connector.addresses().contains(address)).collect());
    }
}

impl Stats {
    pub(crate) async fn of(connection: &mut Connection, group: &str) -> Result<Self, Error> {
        connection.stats(group).await.map(Self)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    /// The node's name in its settings.
    pub(crate) fn node_name(&self) -> &str {
        self.text("node_name").unwrap_or_default()
    }

    /// Whether the settings let fewer replicas than all keep a value.
    pub(crate) fn has_cold_replicas(&self) -> bool {
        self.number("cold_replicas").is_some()
    }
}
