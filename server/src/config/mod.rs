//! A node's configuration from flags, environment, file and defaults, in this order.
//!
//! It is parsed and checked once, here: every [`Config`] is valid. A bad value gives one line that names the flag (or
//! variable, or key of the file) and the value. One table has all options, so a new option is one line. Must not know
//! sockets, threads or what the values are used for.
//!
//! ```text
//! options  the table: one line an option       units, join, listen, accounts, namespaces, limits, receiver  how values are written
//! layers   which source a value comes from     check                          what values mean together
//! effective  what holds, option by option       variables, nearest   what was written amiss
//! memcached   the same for a node that is started like memcached          security  files of certificates, keys and tokens
//! otlp     the variables of OpenTelemetry      headings  groups of the help      reread  what has changed in the file
//! ciphers     OpenSSL's cipher lists                                      user      whom root changes to
//! ```

mod accounts;
mod check;
mod ciphers;
mod disks;
mod effective;
mod headings;
mod join;
mod layers;
mod limits;
mod listen;
mod memcached;
mod namespaces;
mod options;
mod otlp;
mod receiver;
mod reread;
mod security;
mod settings;
mod suggestion;
mod units;
mod user;
mod variables;

use std::path::PathBuf;
use std::time::Duration;

pub use memring_engine::state::MemcachedCompatSettings;
use memring_engine::state::{Namespace, UnmetPolicy};
use memring_protocol::level::Level;
use memring_protocol::ring::NodeName;
use memring_tls::Verify;

pub(crate) use self::accounts::Credential;
pub use self::accounts::{Accounts, Rights, Role};
pub use self::disks::{DISK_BYTES, DiskSpec};
pub use self::effective::{EffectiveConfig, EffectiveOption, ValueOrigin, effective};
pub use self::join::{AdvertisedAddresses, JoinTarget};
pub use self::layers::{command, config_file_argument, forwarded_flags, from_arguments};
pub use self::limits::{LimitScope, Network, RateLimit};
pub use self::listen::{ListenAddress, ListenTls};
pub use self::memcached::{TranslatedOption, from_memcached, sasl_users};
pub(crate) use self::namespaces::check as check_shares;
pub use self::options::THREADS_MAX;
pub use self::otlp::{Otlp, TraceExport};
pub use self::receiver::TraceReceiver;
pub use self::reread::ConfigSources;
pub(crate) use self::reread::{Reread, SettingChange, reread};
pub use self::security::SecurityOptions;
pub use self::settings::BoundAddresses;
pub use self::units::{bytes, duration};
pub use self::user::SystemUser;
pub use self::variables::unknown_variables;

/// Everything that `memring serve` can be told, checked.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// For clients, where [`Self::listen`] names none; 0 for a free one.
    pub port: u16,
    /// Where clients are waited for: at least one.
    pub listen: Vec<ListenAddress>,
    /// Whether clients may come by TCP at all.
    pub tcp_for_clients: bool,
    /// The path of a Unix socket for clients.
    pub socket: Option<String>,
    /// Its permissions.
    pub socket_mode: u32,
    /// Memory for items.
    pub memory_limit_bytes: usize,
    /// The largest key and value together.
    pub item_bytes_max: usize,
    /// Whether a full store refuses instead of evicting.
    pub disable_evictions: bool,
    /// The most client connections at once.
    pub conn_limit: usize,
    /// The most client connections from one address; 0 for any number.
    pub conn_limit_per_address: u32,
    /// Seconds that a client may take to send a request; 0 for any time.
    pub request_timeout_s: u32,
    /// Seconds without a command after which a client is closed; 0 for never.
    pub idle_timeout_s: u32,
    /// Who may log in; everyone may do everything if `None`.
    pub auth_file: Option<AuthFile>,
    /// Certificates, keys and tokens.
    pub security: SecurityOptions,
    /// Whether clients may stop the node.
    pub enable_shutdown: bool,
    /// Whether flush_all is refused.
    pub disable_flush_all: bool,
    /// Whether drain is refused to clients.
    pub disable_drain: bool,
    /// Whether lists of keys are refused.
    pub disable_dumping: bool,
    /// Whether watch is refused.
    pub disable_watch: bool,
    /// Worker threads; one a core if `None`.
    pub threads: Option<u16>,
    /// The node's name; the host's if `None`.
    pub name: Option<NodeName>,
    /// Its failure domain.
    pub zone: String,
    /// Its share of the ring in hundredths.
    pub weight: u32,
    /// What the peer and admin ports listen on; the first of [`Self::listen`] if `None`.
    pub peer_listen: Option<String>,
    /// For the other nodes, TCP and UDP.
    pub peer_port: u16,
    /// For HTTP.
    pub admin_port: u16,
    /// Where the other nodes reach it.
    pub advertise: AdvertisedAddresses,
    /// Whom to join.
    pub join: Vec<JoinTarget>,
    /// How many joiners must see each other before one founds a ring.
    pub expect: Option<usize>,
    /// How many nodes exist, if that is known from outside. When all are here, they found a ring at once. Not an option.
    pub nodes_total: Option<usize>,
    /// N, when this node founds a ring.
    pub replicas: u8,
    /// Vnodes of weight 1, when this node founds a ring.
    pub vnodes: u16,
    /// The read level.
    pub read: Option<Level>,
    /// The write level.
    pub write: Option<Level>,
    /// What an unmet read answers.
    pub unmet: UnmetPolicy,
    /// Whether hints count as copies.
    pub sloppy: bool,
    /// How long a failed home is waited for.
    pub refound_after: Duration,
    /// How long a member must have failed to be removed; zero: for ever.
    pub remove_after: Duration,
    /// The most that a planned stop waits.
    pub stop_wait: Duration,
    /// Memory for hints.
    pub hint_memory_bytes: usize,
    /// The folder for what outlives the process.
    pub data_dir: Option<PathBuf>,
    /// Bytes of it for hints that memory has no room for.
    pub hint_disk_bytes: u64,
    /// Bytes a second that each home is given of what it has missed.
    pub hint_rate_bytes: u64,
    /// Files for values that memory has no room for.
    pub disks: Vec<DiskSpec>,
    /// Whether to go on without such a file that cannot be used.
    pub disks_may_fail: bool,
    /// The smallest value that goes there.
    pub disk_value_bytes_min: usize,
    /// Threads that read each of them.
    pub disk_threads: u16,
    /// Whether to drop everything when a different ring is met.
    pub rejoin_empty: bool,
    /// The cluster's name.
    pub cluster_name: String,
    /// The file that some of it came from.
    pub file: Option<String>,
    /// Where each value came from, for a reload.
    pub sources: ConfigSources,
    /// Levels and shares of the memory by key prefix.
    pub namespaces: Vec<Namespace>,
    /// Rate limits.
    pub limits: Vec<RateLimit>,
    /// Whether to measure how long clients wait.
    pub metrics: bool,
    /// `--traces-to`.
    pub traces_to: Option<TraceReceiver>,
    /// Where traces go by that option and the environment, and how.
    pub otlp: Otlp,
    /// How many of all requests are traced, from 0 to 1.
    pub traces_ratio: f64,
    /// Whether profiles of the processor can be taken.
    pub profiling: bool,
    /// How to wait for clients.
    pub io: IoBackend,
    /// How much to log.
    pub verbosity: u8,
    /// Whether only warnings and errors are logged: nobody reads the log.
    pub warnings_only: bool,
    /// How to log.
    pub log_format: LogFormat,
    /// Whether to stop when stdin ends: so that the nodes of `memring cluster` never outlive it.
    pub until_stdin_closes: bool,
    /// What of memcached's arguments is repeated to those who ask; its backlog holds.
    pub compat: MemcachedCompatSettings,
    /// Where the process id is kept while the node serves.
    pub pid_file: Option<PathBuf>,
    /// Whom the process changes to, once it has read its certificates.
    pub user: Option<SystemUser>,
}

/// Who may log in, and where that is written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthFile {
    /// The file.
    pub path: String,
    /// What it said when the config was read.
    pub accounts: Accounts,
}

/// How a worker waits for its clients, and receives and sends for them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoBackend {
    /// By io_uring if the system allows it, else by epoll.
    Auto,
    /// By epoll.
    Epoll,
    /// By io_uring, or not at all.
    Uring,
}

/// How log lines look.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Why a config does not make sense: one line that names the option and the value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

fn loopback() -> ListenAddress {
    let host = "127.0.0.1".to_owned();
    ListenAddress { host, port: None, tls: ListenTls::Inherit, protocol: None, prefix: String::new() }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            port: 11_211,
            listen: vec![loopback()],
            tcp_for_clients: true,
            socket: None,
            socket_mode: 0o700,
            memory_limit_bytes: 64 * 1024 * 1024,
            item_bytes_max: 10 * 1024,
            disable_evictions: false,
            conn_limit: 16_384,
            conn_limit_per_address: 0,
            request_timeout_s: 300,
            idle_timeout_s: 0,
            auth_file: None,
            security: SecurityOptions::default(),
            enable_shutdown: false,
            disable_flush_all: false,
            disable_drain: false,
            disable_dumping: false,
            disable_watch: false,
            threads: None,
            name: None,
            zone: String::new(),
            weight: 100,
            peer_listen: None,
            peer_port: DEFAULT_PEER_PORT,
            admin_port: 11_213,
            advertise: AdvertisedAddresses::default(),
            join: Vec::new(),
            expect: None,
            nodes_total: None,
            replicas: 3,
            vnodes: 256,
            read: None,
            write: None,
            unmet: UnmetPolicy::Miss,
            sloppy: false,
            refound_after: Duration::from_secs(30),
            remove_after: Duration::from_secs(15 * 60),
            stop_wait: Duration::from_secs(60),
            hint_memory_bytes: 64 * 1024 * 1024,
            data_dir: None,
            hint_disk_bytes: 1024 * 1024 * 1024,
            hint_rate_bytes: 64 * 1024 * 1024,
            disks: Vec::new(),
            disks_may_fail: false,
            disk_value_bytes_min: 512,
            disk_threads: 4,
            rejoin_empty: false,
            cluster_name: "memring".to_owned(),
            file: None,
            sources: ConfigSources::default(),
            namespaces: Vec::new(),
            limits: Vec::new(),
            metrics: true,
            traces_to: None,
            otlp: Otlp::default(),
            traces_ratio: 0.001,
            profiling: false,
            verbosity: 0,
            warnings_only: false,
            io: IoBackend::Auto,
            log_format: LogFormat::Text,
            until_stdin_closes: false,
            compat: MemcachedCompatSettings::default(),
            pid_file: None,
            user: None,
        }
    }
}

/// Where peers listen unless told otherwise.
const DEFAULT_PEER_PORT: u16 = 11_212;

impl Config {
    /// The peer port of a join target that names none: other nodes are likely to be told the same as this one.
    pub fn join_port(&self) -> u16 {
        if self.peer_port == 0 { DEFAULT_PEER_PORT } else { self.peer_port }
    }

    /// The host that the peer and admin ports listen on: every address of both families if clients come to both.
    pub fn peer_host(&self) -> &str {
        let listens_on = |host: &str| self.listen.iter().any(|address| address.host == host);
        match (&self.peer_listen, self.listen.first()) {
            (Some(host), _) => host,
            (None, Some(first)) if first.host == "0.0.0.0" && listens_on("::") => "::",
            (None, Some(first)) => &first.host,
            (None, None) => "127.0.0.1",
        }
    }

    /// Whether a listener needs client certificates that nothing can verify, so that it must refuse every client.
    pub(crate) fn refuses_all_clients(&self, tls: ListenTls) -> bool {
        let needs_certificate = match tls {
            ListenTls::Mutual => true,
            ListenTls::Inherit => self.security.tls_verify == Verify::Require,
            ListenTls::Disabled | ListenTls::Basic => false,
        };
        needs_certificate && self.security.tls_ca.is_none()
    }
}
