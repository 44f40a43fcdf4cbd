//! Lists all keys of a ring, or fails. Each member *dumps* its own copies in the order of their partitions.
//!
//! A dump does not show that copies are missing. So only members with complete copies count, and the ring config must
//! stay the same, because a member drops the partitions that have moved.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use memring_client::feed::{Epoch, RingId};
use memring_client::{Connection, Error, Listed, MemberState, Partition, RingDescription};
use tokio::time::{Instant, timeout_at};

use crate::cluster::{Cluster, Link};
use crate::dumps::{DumpError, MergedDumps, ServerDump};

/// The limits of one step.
const STEP_KEYS_MAX: usize = 256;
const STEP_BYTES_MAX: u64 = 2 * 1024 * 1024;

/// A stopping node sends its last page of the feed only if its dump is closed within a second.
const CHECK_EVERY: Duration = Duration::from_millis(400);

const ALL_SYNCED_PERMILLE: u16 = 1000;

pub(crate) struct Listing<'a> {
    cluster: &'a Cluster,
    /// `None` for a single node that does not advertise its ring.
    config: Option<(RingId, Epoch)>,
    dumps: MergedDumps,
    /// A second connection to each member that dumps, for the checks.
    members: Vec<Member>,
    /// The remaining keys of the current partition.
    ready: VecDeque<ListedKey>,
    partition: usize,
    checked_partition: usize,
    next_check: Instant,
}

pub(crate) struct ListedKey {
    pub(crate) key: Bytes,
    pub(crate) partition: usize,
    pub(crate) bytes: u32,
}

struct Member {
    name: String,
    connection: Connection,
}

struct MemberDump {
    member: Member,
    dump: ServerDump,
}

impl<'a> Listing<'a> {
    /// `copies` is the fewest nodes that hold an acknowledged write, if that can be less than a majority.
    pub(crate) async fn open(cluster: &'a Cluster, copies: usize) -> Result<Self, String> {
        let mut link = Link::default();
        let settings = link.stats(cluster, "settings").await?;
        let ring = link.open(cluster).await?.ring().await.map_err(|error| link.fail(cluster, error))?;

        let opened = match &ring {
            Some(ring) => open_dumps(cluster, ring, if settings.has_cold_replicas() { 1 } else { copies }).await?,
            None if link.stats(cluster, "cluster").await?.number("nodes") == Some(1) => {
                vec![MemberDump::open(cluster, settings.node_name(), None, true).await?]
            }
            None => return Err("its nodes advertise no addresses".to_owned()),
        };

        let mut dumps = MergedDumps::default();
        let mut members = Vec::new();
        for MemberDump { member, dump } in opened {
            dumps.add(dump);
            members.push(member);
        }

        Ok(Self {
            cluster,
            config: ring.as_ref().map(config_of),
            dumps,
            members,
            ready: VecDeque::new(),
            partition: 0,
            checked_partition: 0,
            next_check: Instant::now() + CHECK_EVERY,
        })
    }

    /// All keys of the partitions before this one have been returned.
    pub(crate) fn checked_partition(&self) -> usize {
        self.checked_partition
    }

    /// Returns some keys, or `None` once all have been returned.
    pub(crate) async fn next_keys(&mut self) -> Result<Option<Vec<ListedKey>>, String> {
        let mut keys = Vec::new();
        let mut bytes = 0;
        while keys.len() < STEP_KEYS_MAX && bytes < STEP_BYTES_MAX {
            if self.ready.is_empty() {
                self.read_partition().await?;
            }

            let Some(listed) = self.ready.pop_front() else { break };
            bytes += u64::from(listed.bytes);
            keys.push(listed);
        }

        if keys.is_empty() || Instant::now() >= self.next_check {
            self.check().await?;
        }
        Ok(Some(keys).filter(|keys| !keys.is_empty()))
    }

    /// Waits for something else, and goes on checking the members.
    pub(crate) async fn wait_for(&mut self, event: impl Future<Output = ()>) -> Result<(), String> {
        let mut event = pin!(event);
        while timeout_at(self.next_check, &mut event).await.is_err() {
            self.check().await?;
        }
        Ok(())
    }

    async fn read_partition(&mut self) -> Result<(), String> {
        let mut sizes = BTreeMap::new();
        let collect = |listed: Listed| {
            // A slice would keep the whole buffer of the dump in memory.
            sizes.insert(Bytes::copy_from_slice(&listed.key), listed.bytes as u32);
        };

        let read = self.dumps.read_partition(collect).await;
        let read = read.map_err(|DumpError { server, error }| self.cluster.describe(&server, error))?;
        let Some(partition) = read.map(Partition::index) else { return Ok(()) };

        self.partition = partition;
        self.ready = sizes.into_iter().map(|(key, bytes)| ListedKey { key, partition, bytes }).collect();
        Ok(())
    }

    async fn check(&mut self) -> Result<(), String> {
        let Self { cluster, config, .. } = *self;
        let checks = self.members.iter_mut().map(async |member| {
            let ring = member.connection.ring().await.map_err(|error| cluster.describe(&member.name, error))?;
            if ring.as_ref().map(config_of) == config { Ok(()) } else { Err("the ring has changed".to_owned()) }
        });
        try_join_all(checks).await?;

        self.checked_partition = self.partition;
        self.next_check = Instant::now() + CHECK_EVERY;
        Ok(())
    }
}

/// Opens the dumps of so many members that one of them has each item.
async fn open_dumps(cluster: &Cluster, ring: &RingDescription, copies: usize) -> Result<Vec<MemberDump>, String> {
    let count = ring.members.len();
    let attempts = ring.config.members.iter().zip(&ring.members).map(async |(member, health)| {
        if health.state == MemberState::Failed {
            return Err(format!("{} is down", member.name));
        }
        MemberDump::open(cluster, member.name.as_str(), health.client, count == 1).await
    });

    let mut dumps = Vec::new();
    let mut failures = Vec::new();
    for attempt in join_all(attempts).await {
        match attempt {
            Ok(dump) => dumps.push(dump),
            Err(why) => failures.push(why),
        }
    }

    let half_of_replicas = usize::from(ring.config.replicas).min(count).div_ceil(2);
    if failures.len() < copies.min(half_of_replicas) { Ok(dumps) } else { Err(failures.join("; ")) }
}

fn config_of(ring: &RingDescription) -> (RingId, Epoch) {
    (ring.config.ring_id, ring.config.epoch)
}

fn is_synced(ring: &RingDescription, name: &str) -> bool {
    let mut members = ring.config.members.iter().zip(&ring.members);
    members.any(|(member, health)| member.name.as_str() == name && health.synced_permille == ALL_SYNCED_PERMILLE)
}

impl MemberDump {
    async fn open(cluster: &Cluster, name: &str, address: Option<SocketAddr>, is_alone: bool) -> Result<Self, String> {
        let describe = |error| cluster.describe(name, error);
        let connect = async || match address {
            _ if is_alone => cluster.connect_to_only(name, address).await,
            Some(address) => cluster.connect_to(&address.to_string()).await,
            None => Err(Error::NotSent("it advertises no address")),
        };

        let mut connection = connect().await.map_err(describe)?;
        if connection.ring().await.map_err(describe)?.is_some_and(|ring| !is_synced(&ring, name)) {
            return Err(format!("{name} is still fetching its copies"));
        }

        let dump = connect().await.map_err(describe)?.dump().await.map_err(describe)?;
        let dump = ServerDump::start(name, dump).await.map_err(describe)?;
        Ok(Self { member: Member { name: name.to_owned(), connection }, dump })
    }
}
