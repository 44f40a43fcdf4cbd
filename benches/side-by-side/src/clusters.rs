//! Compares clusters of equal total memory.
//!
//! ```text
//! workloads   traces, cut into phases      crash              hits on these traces: calm, and after one node is killed
//! clients     spread requests over nodes   production         the keys, sizes and commands of production systems
//! cluster     the processes of a setup     replicating_proxy  memcached's own proxy
//! ```

mod clients;
mod cluster;
pub(crate) mod crash;
pub(crate) mod production;
mod replicating_proxy;
mod workloads;

use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::proxy::Proxy;
use crate::selection::Selection;
use crate::servers::{Contestant, ServerSettings};

/// The memory of all nodes of a cluster together.
const TOTAL_MIB: u64 = 96;

/// memring's default.
const COPIES: usize = 3;

/// Three copies need three nodes. A node of less than 16 MiB spends too much of it on tables of a fixed size.
pub(crate) const NODES_RANGE: RangeInclusive<usize> = 3..=6;

/// What a cluster consists of.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Setup {
    Memcached,
    /// The same servers behind one proxy.
    Twemproxy,
    /// The same servers behind memcached's own proxy, which writes as many copies as memring.
    ReplicatingProxy,
    /// memring with its default: all copies of every item.
    AllCopies,
    /// memring with one copy of a cold item.
    Cold,
    /// Another build of memring, configured as `AllCopies`.
    BaselineAllCopies,
    /// That build, configured as `Cold`.
    BaselineCold,
}

impl Setup {
    const COLUMNS: [Self; 5] = [Self::Memcached, Self::Twemproxy, Self::ReplicatingProxy, Self::AllCopies, Self::Cold];

    /// Each configuration of memring, and the baseline that it is compared with.
    const BASELINES: [(Self, Self); 2] = [(Self::AllCopies, Self::BaselineAllCopies), (Self::Cold, Self::BaselineCold)];

    fn is_memring(self) -> bool {
        matches!(self, Self::AllCopies | Self::Cold) || self.is_baseline()
    }

    fn is_baseline(self) -> bool {
        matches!(self, Self::BaselineAllCopies | Self::BaselineCold)
    }

    fn title(self) -> &'static str {
        match self {
            Self::Memcached => "memcached",
            Self::Twemproxy => "twemproxy",
            Self::ReplicatingProxy => "memcached's proxy",
            Self::AllCopies => "memring",
            Self::Cold => "memring --cold-replicas 1",
            Self::BaselineAllCopies => "baseline",
            Self::BaselineCold => "baseline --cold-replicas 1",
        }
    }
}

impl FromStr for Setup {
    type Err = ();

    fn from_str(word: &str) -> Result<Self, ()> {
        match word {
            "memcached" => Ok(Self::Memcached),
            "twemproxy" => Ok(Self::Twemproxy),
            "memcached-proxy" => Ok(Self::ReplicatingProxy),
            "all-copies" => Ok(Self::AllCopies),
            "cold" => Ok(Self::Cold),
            _ => Err(()),
        }
    }
}

/// The lengths of a comparison.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    /// The generated traces have this many times fewer keys than on one node, and larger values to make up for it.
    divisor: u32,
    /// Requests before counting begins, at least.
    warm_up: usize,
    /// Requests that are counted while all nodes run.
    calm: usize,
    /// Requests that are counted after a kill: few, because each miss refills the cache.
    after_kill: usize,
}

impl Plan {
    pub(crate) const FULL: Self = Self { divisor: 8, warm_up: 100_000, calm: 60_000, after_kill: 5_000 };
    /// For trying it out: the bars are for the full one.
    pub(crate) const QUICK: Self = Self { divisor: 16, warm_up: 50_000, calm: 10_000, after_kill: 2_500 };
}

/// What is compared, and how.
pub(crate) struct Comparison<'a> {
    pub(crate) memring: &'a Contestant,
    pub(crate) memcached: &'a Contestant,
    pub(crate) proxy: Option<&'a Proxy>,
    /// A memcached that was built with its proxy.
    pub(crate) replicating_proxy: Option<&'a Contestant>,
    pub(crate) baseline: Option<&'a Contestant>,
    pub(crate) plan: Plan,
    pub(crate) selection: &'a Selection,
}

impl Comparison<'_> {
    /// Returns the chosen setups whose programs are there. A baseline follows the setup that it is compared with.
    fn setups(&self) -> Vec<Setup> {
        let is_installed = |setup| match setup {
            Setup::Twemproxy => self.proxy.is_some(),
            Setup::ReplicatingProxy => self.replicating_proxy.is_some(),
            _ => true,
        };
        let mut setups = Setup::COLUMNS.to_vec();
        setups.retain(|setup| is_installed(*setup) && self.selection.has_setup(*setup));

        for (setup, baseline) in Setup::BASELINES.into_iter().filter(|_| self.baseline.is_some()) {
            if let Some(position) = setups.iter().position(|chosen| *chosen == setup) {
                setups.insert(position + 1, baseline);
            }
        }
        setups
    }
}

#[derive(Clone, Copy)]
struct ClusterSize {
    nodes: usize,
    total_mib: u64,
    /// Applies to the setups that replicate.
    copies: usize,
    /// The limit for an item.
    item_mib: usize,
}

impl ClusterSize {
    /// All servers share one core while they are timed, so one thread is enough.
    fn node_settings(self) -> ServerSettings {
        ServerSettings {
            threads: 1,
            item_mib: self.item_mib,
            ..ServerSettings::of_cap(self.total_mib / self.nodes as u64)
        }
    }
}
