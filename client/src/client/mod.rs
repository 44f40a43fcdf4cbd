//! A cache as one handle for many tasks. It sends each key to a server that has it.
//!
//! Must not know bytes or sockets (`link`), nor placement (`topology`, `routing`): it joins them to calls with
//! deadlines.
//!
//! ```text
//! typed ── load ── lease ── commands, many ── attempts ── routing ── link      tend: the topology, and trials of servers that failed
//! ```

mod attempts;
pub(crate) mod budget;
mod commands;
mod lease;
pub(crate) mod load;
pub(crate) mod many;
pub(crate) mod options;
mod refresh;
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
use tokio::sync::Notify;
use tokio::time::Instant;

use self::budget::RetryBucket;
use self::load::Loads;
use self::options::Options;
use self::view::ClusterView;
use crate::access::Access;
use crate::error::Error;
use crate::link::LinkConfig;
use crate::login::Login;
use crate::topology::Topology;

/// A cache: a memring cluster, or memcached servers. It is cheap to clone, and all clones share their connections. Tasks
/// of a tokio runtime serve these, until the last clone is dropped.
///
/// Every call has a deadline, and its error says whether it may have been applied ([`Error::may_have_been_applied`]). A
/// future may be dropped at any time. Its request may have been sent.
///
/// ```no_run
/// use memring_client::{Client, Level};
///
/// # async fn example() -> Result<(), memring_client::Error> {
/// let cache = Client::connect(["10.0.0.1:11211", "10.0.0.2:11211"]).await?;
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

/// What a handle asks for besides the command.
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
    view: ArcSwap<ClusterView>,
    budget: Mutex<RetryBucket>,
    /// When the budget began to fill.
    began: Instant,
    /// The number of calls so far.
    calls: AtomicU64,
    /// The number of calls that went to another server after a failure.
    retries: AtomicU64,
    refresh_signal: Arc<Notify>,
    /// What is loaded for the cache.
    loads: Loads,
}

impl Client {
    /// Finds the cluster behind these servers (`host:port`, or `host` for port 11211) with the default [`Options`]. One
    /// node of a memring cluster is enough, and more help if it is down. Of memcached servers all are needed.
    ///
    /// # Errors
    ///
    /// The last server's, if none could be asked within the deadline.
    pub async fn connect(seeds: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, Error> {
        Self::connect_with(seeds, Options::default()).await
    }

    /// Like [`Client::connect`] with other options.
    pub async fn connect_with(
        seeds: impl IntoIterator<Item = impl Into<String>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::connect_by(Access::default(), seeds, options).await
    }

    /// Like [`Client::connect_with`], with a login. It is sent only to servers that require one.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] also if the servers do not accept the login.
    pub async fn connect_as(
        login: Login,
        seeds: impl IntoIterator<Item = impl Into<String>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::connect_by(Access::default().login(login), seeds, options).await
    }

    /// Like [`Client::connect_with`], with a login and TLS, each if `access` has it.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if a server is not trusted or speaks no TLS.
    pub async fn connect_by(
        access: Access,
        seeds: impl IntoIterator<Item = impl Into<String>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::start(seeds.into_iter().map(Into::into).collect(), options, access).await
    }

    async fn start(seeds: Vec<String>, options: Options, access: Access) -> Result<Self, Error> {
        let tls = access.tls.map(|tls| tls.for_cluster(&seeds)).transpose()?;
        let link_config = options.link(Access { tls, ..access });
        let refresh_signal = Arc::new(Notify::new());
        let call_options =
            CallOptions { level: None, deadline: options.deadline, retries_writes: false, names_servers: false };
        let view = refresh::discover_initial(&seeds, &options, &link_config, &refresh_signal).await?;
        let shared = Arc::new(ClientState {
            budget: Mutex::new(RetryBucket::new(options.retries)),
            seeds,
            options,
            link_config,
            view: ArcSwap::from_pointee(view),
            began: Instant::now(),
            calls: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            refresh_signal,
            loads: Loads::default(),
        });
        tokio::spawn(refresh::run(Arc::downgrade(&shared), Arc::clone(&shared.refresh_signal)));
        Ok(Self { shared, call_options })
    }

    /// The same cache at this level: how many copies its reads ask and its writes wait for. memcached ignores it. Gets
    /// with a level of their own are not joined to multi-gets.
    #[must_use]
    pub fn at(&self, level: Level) -> Self {
        Self { call_options: CallOptions { level: Some(level), ..self.call_options }, ..self.clone() }
    }

    /// The same cache with another time for each call.
    #[must_use]
    pub fn within(&self, deadline: Duration) -> Self {
        Self { call_options: CallOptions { deadline, ..self.call_options }, ..self.clone() }
    }

    /// The same cache with writes that are repeated like reads, even if they may have been applied. Use it for writes
    /// that may happen twice, such as a set of a value that depends only on its key.
    #[must_use]
    pub fn retrying_writes(&self) -> Self {
        Self { call_options: CallOptions { retries_writes: true, ..self.call_options }, ..self.clone() }
    }

    /// The same cache, whose errors always name the server. An [`Error::Connect`], [`Error::Broken`] or [`Error::Tls`] does so
    /// anyway. Any other error of a server comes inside of an [`Error::At`], and if no server may be asked, the error tells why no
    /// connection could be made.
    #[must_use]
    pub fn naming_servers(&self) -> Self {
        Self { call_options: CallOptions { names_servers: true, ..self.call_options }, ..self.clone() }
    }

    /// The present servers, and the placement of keys.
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
