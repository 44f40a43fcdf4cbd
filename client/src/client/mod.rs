//! The cluster client: one handle for many tasks, which sends each key to a server that has it.
//!
//! It combines routing (`topology`, `routing`) and connections (`link`) into calls with deadlines.
//!
//! ```text
//! typed ── batch, load ── lease ── commands, many ── attempts ── routing ── link
//! builder ── startup ── refresh: the topology, and trials of failed servers
//! ```

mod attempts;
pub(crate) mod batch;
pub(crate) mod budget;
pub(crate) mod builder;
mod commands;
mod lease;
pub(crate) mod load;
pub(crate) mod many;
pub(crate) mod options;
mod refresh;
mod span;
mod startup;
#[cfg(feature = "json")]
pub(crate) mod typed;
mod view;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use arc_swap::ArcSwap;
use memring_protocol::level::Level;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::budget::RetryBucket;
use self::load::Loads;
use self::options::Options;
use self::startup::Startup;
use self::view::ClusterView;
use crate::link::LinkConfig;
use crate::topology::Topology;
use crate::transport::access::Access;

/// A cache: a memring cluster, or memcached servers. It is cheap to clone, and all clones share their connections. Tasks
/// of a tokio runtime serve these, until the last clone is dropped.
///
/// Every call has a deadline, and its error says whether it may have been applied
/// ([`may_have_been_applied`](crate::Error::may_have_been_applied)). A future may be dropped at any time. Its request
/// may have been sent.
///
/// ```no_run
/// use memring_client::{Client, Level};
///
/// # async fn example() -> Result<(), memring_client::Error> {
/// let cache = Client::builder().url("memring://10.0.0.1,10.0.0.2")?.connect_lazy()?;
/// cache.set("greeting", "hello", 0, 60).await?;
/// let value = cache.get("greeting").await?;
/// assert_eq!(value.map(|value| value.bytes), Some("hello".into()));
/// // One copy is enough for this one.
/// let views = cache.at(Level::One).get("views").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    shared: Arc<ClientState>,
    call_options: CallOptions,
}

/// The settings that can differ between clones of a client.
#[derive(Clone, Copy, Debug)]
struct CallOptions {
    level: Option<Level>,
    deadline: Duration,
    retries_writes: bool,
    names_servers: bool,
}

/// What all clones share.
#[derive(Debug)]
struct ClientState {
    seeds: Vec<String>,
    options: Options,
    link_config: LinkConfig,
    /// Has no servers until `startup` is done.
    view: ArcSwap<ClusterView>,
    startup: watch::Sender<Startup>,
    budget: Mutex<RetryBucket>,
    /// When the budget began to fill.
    began: Instant,
    /// The number of calls so far.
    calls: AtomicU64,
    /// The number of calls that went to another server after a failure.
    retries: AtomicU64,
    refresh_signal: Arc<Notify>,
    /// The loads that are in progress in this process.
    loads: Loads,
}

impl ClientState {
    fn new(seeds: Vec<String>, options: Options, access: Access) -> Self {
        let link_config = options.link(access);
        let refresh_signal = Arc::new(Notify::new());
        let empty = ClusterView::of(Topology::of_any_node(&[]), &[], &link_config, &refresh_signal);

        Self {
            budget: Mutex::new(RetryBucket::new(options.retries)),
            seeds,
            options,
            link_config,
            view: ArcSwap::from_pointee(empty),
            startup: watch::Sender::new(Startup::FirstAttempt),
            began: Instant::now(),
            calls: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            refresh_signal,
            loads: Loads::default(),
        }
    }
}

impl Client {
    /// Returns a handle whose reads and writes wait for this many replicas. memcached ignores the consistency level.
    /// Gets with an explicit level are not merged into multi-gets.
    #[must_use]
    pub fn at(&self, level: Level) -> Self {
        Self { call_options: CallOptions { level: Some(level), ..self.call_options }, ..self.clone() }
    }

    /// Returns a handle with another timeout for each call.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        Self { call_options: CallOptions { deadline, ..self.call_options }, ..self.clone() }
    }

    /// Returns a handle that retries writes like reads, even if they may have been applied. Use it for idempotent
    /// writes, such as a set of a value that depends only on its key. A repeated write can undo another client's, so
    /// do not release a lock with it.
    #[must_use]
    pub fn retrying_writes(&self) -> Self {
        Self { call_options: CallOptions { retries_writes: true, ..self.call_options }, ..self.clone() }
    }

    /// Returns a handle whose errors always name the server. [`Error::Connect`], [`Error::Broken`] and [`Error::Tls`]
    /// do so anyway, and a server's other errors are wrapped in [`Error::At`]. If no server is available, the error
    /// explains why connecting failed.
    ///
    /// [`Error::Connect`]: crate::Error::Connect
    /// [`Error::Broken`]: crate::Error::Broken
    /// [`Error::Tls`]: crate::Error::Tls
    /// [`Error::At`]: crate::Error::At
    #[must_use]
    pub fn naming_servers(&self) -> Self {
        Self { call_options: CallOptions { names_servers: true, ..self.call_options }, ..self.clone() }
    }

    /// The current servers, and the placement of keys.
    pub fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.shared.view.load().topology)
    }

    /// The number of calls so far, and how many of them went to another server after a failure.
    pub fn calls_and_retries(&self) -> (u64, u64) {
        let count = |counter: &AtomicU64| counter.load(std::sync::atomic::Ordering::Relaxed);
        (count(&self.shared.calls), count(&self.shared.retries))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("seeds", &self.shared.seeds).field("terms", &self.call_options).finish()
    }
}
