//! Collects a client's settings, and starts it.

mod url;

use std::sync::Arc;
use std::time::Duration;

use memring_protocol::level::Level;
use tokio::runtime::Handle;

use super::budget::RetryBudget;
use super::options::Options;
use super::{CallOptions, Client, ClientState, refresh, startup};
use crate::error::Error;
use crate::topology::Hash;
use crate::transport::access::Access;
use crate::transport::login::Login;
use crate::transport::tls::Tls;

/// Longer times, such as [`Duration::MAX`], are cut to a year, so that adding them to the clock cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The settings of a new [`Client`]. Only the servers are required. A later setting replaces an earlier one, whether it
/// comes from a method or from a [URL](Self::url).
///
/// ```no_run
/// # async fn example() -> Result<(), memring_client::Error> {
/// use std::time::Duration;
/// use memring_client::Client;
///
/// let cache = Client::builder().servers(["cache-1", "cache-2"]).deadline(Duration::from_secs(2)).connect().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ClientBuilder {
    seeds: Vec<String>,
    access: Access,
    options: Options,
    level: Option<Level>,
    /// Whether a URL has asked for TLS. The system's CAs are loaded at the end, unless others were named.
    requires_tls: bool,
}

impl Client {
    /// Returns a builder with the default settings.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

impl ClientBuilder {
    /// Names the servers: `host:port`, `host` for port 11211, or the path of a Unix socket. One node of a memring
    /// cluster is enough, and more help if it is down. For memcached, list all servers.
    pub fn servers(mut self, servers: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.seeds = servers.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the login. It is sent only to servers that require one.
    pub fn login(mut self, login: Login) -> Self {
        self.access.login = Some(login);
        self
    }

    /// Enables TLS to every server, except over Unix sockets.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.access.tls = Some(tls);
        self
    }

    /// Sets the consistency level of all calls, as [`Client::at`] does. The default is the cluster's.
    pub fn level(mut self, level: Level) -> Self {
        self.level = Some(level);
        self
    }

    /// Sets the zone whose replicas reads prefer ([`Options::zone`]).
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.options.zone = zone.into();
        self
    }

    /// Sets how keys are placed on memcached servers ([`Options::hash`]).
    pub fn hash(mut self, hash: Hash) -> Self {
        self.options.hash = hash;
        self
    }

    /// Sets how long a call may take ([`Options::deadline`]).
    pub fn deadline(mut self, time: Duration) -> Self {
        self.options.deadline = time.min(DURATION_MAX);
        self
    }

    /// Sets how long a read waits for one server ([`Options::attempt`]).
    pub fn attempt(mut self, time: Duration) -> Self {
        self.options.attempt = time.min(DURATION_MAX);
        self
    }

    /// Sets how long connecting to a server may take ([`Options::connect_within`]).
    pub fn connect_within(mut self, time: Duration) -> Self {
        self.options.connect_within = time.min(DURATION_MAX);
        self
    }

    /// Sets how often the client refreshes the ring ([`Options::refresh`]).
    pub fn refresh(mut self, time: Duration) -> Self {
        self.options.refresh = time.min(DURATION_MAX);
        self
    }

    /// Sets the number of connections to each server ([`Options::connections`]).
    pub fn connections(mut self, count: usize) -> Self {
        self.options.connections = count;
        self
    }

    /// Limits the open requests of one connection ([`Options::requests_max`]).
    pub fn requests_max(mut self, count: usize) -> Self {
        self.options.requests_max = count;
        self
    }

    /// Limits the bytes that wait for one connection ([`Options::request_bytes_max`]).
    pub fn request_bytes_max(mut self, bytes: usize) -> Self {
        self.options.request_bytes_max = bytes;
        self
    }

    /// Limits the size of a value in an answer ([`Options::answer_bytes_max`]).
    pub fn answer_bytes_max(mut self, bytes: usize) -> Self {
        self.options.answer_bytes_max = bytes;
        self
    }

    /// Limits how many requests are retried ([`Options::retries`]).
    pub fn retries(mut self, budget: RetryBudget) -> Self {
        self.options.retries = budget;
        self
    }

    /// Returns the client once a server has described the cluster.
    ///
    /// # Errors
    ///
    /// The last server's error, if none has answered. That is [`Error::Refused`] for a wrong login, and [`Error::Tls`]
    /// if the server is not trusted or speaks no TLS.
    pub async fn connect(self) -> Result<Client, Error> {
        let client = self.build()?;
        startup::discover_from_seeds(&client.shared).await?;

        tokio::spawn(refresh::run(Arc::downgrade(&client.shared)));
        Ok(client)
    }

    /// Returns the client at once, and connects in the background, so that a program can start while its cache is down.
    ///
    /// Calls wait for the first attempt, within their deadline. If that fails, they fail at once with the reason and
    /// send nothing, while the client tries again about once a second. [`Client::topology`] has no servers until then.
    ///
    /// # Errors
    ///
    /// If no server was named, the files for TLS are unusable, or the caller is not in a tokio runtime.
    pub fn connect_lazy(self) -> Result<Client, Error> {
        let runtime = Handle::try_current().map_err(|_| Error::NotSent("a client needs a tokio runtime"))?;
        let client = self.build()?;

        let shared = Arc::downgrade(&client.shared);
        runtime.spawn(async move {
            startup::run(&shared).await;
            refresh::run(shared).await;
        });
        Ok(client)
    }

    pub(crate) fn with(access: Access, options: Options) -> Self {
        Self { access, options, ..Self::default() }
    }

    /// Makes a client that does not know its cluster yet.
    fn build(self) -> Result<Client, Error> {
        let Self { seeds, mut access, options, level, requires_tls } = self;

        if requires_tls && access.tls.is_none() {
            access.tls = Some(Tls::with_system_cas()?);
        }
        access.tls = access.tls.map(|tls| tls.for_cluster(&seeds)).transpose()?;

        if seeds.is_empty() {
            return Err(Error::NotSent("no server was named"));
        }

        let call_options =
            CallOptions { level, deadline: options.deadline, retries_writes: false, names_servers: false };
        Ok(Client { shared: Arc::new(ClientState::new(seeds, options, access)), call_options })
    }
}
