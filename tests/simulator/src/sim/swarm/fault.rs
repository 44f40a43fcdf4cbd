//! The kinds of faults and operations.

/// An absence of this many milliseconds outlasts the lease and the wait of a move.
pub(super) const LONG_ABSENCE_MS: u64 = 33_000;

/// The faults in which the other nodes hear nothing from a node.
pub(super) const ABSENCES: [Fault; 8] = [
    Fault::Crash,
    Fault::Stop,
    Fault::Pause,
    Fault::Freeze,
    Fault::StoppedClock,
    Fault::Split,
    Fault::Split,
    Fault::Split,
];

/// Something that begins, and later ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fault {
    /// Nodes are killed, and return empty.
    Crash,
    /// Nodes get SIGTERM, and return with their saved items.
    Stop,
    /// Nodes get SIGTERM, and their files are lost.
    StopWithoutFiles,
    /// A node restarts. At the end it is killed, and starts from the files of that earlier restart.
    OldFiles,
    /// Nodes get SIGSTOP.
    Pause,
    /// Machines are suspended, and their links are reset.
    Freeze,
    /// Virtual machines are paused together with their clocks.
    StoppedClock,
    /// A virtual machine keeps running, and at the end is reverted to its state at the beginning.
    Revert,
    /// Wall clocks are wrong by seconds or by an hour.
    WrongClock,
    /// Some nodes reach only each other.
    Split,
    /// Some nodes hear the others and are not heard, or the reverse.
    OneWay,
    /// Two nodes reach all others, but not each other.
    Bridge,
    /// The network delays, loses and repeats messages.
    Storm,
    /// All messages to and from a node are late.
    Slow,
    /// A new node starts.
    Join,
    /// A node is drained. At the end it is killed if it has left, and otherwise the drain is cancelled.
    Drain,
    /// An operator removes the members that are down, if a majority is up.
    Remove,
    /// An operator forces a minority to continue.
    Force,
    /// The last node restarts with another `--replicas`.
    Replicas,
    /// A node restarts with another weight.
    Weight,
    /// A node restarts in another zone.
    Zone,
    /// Clients flush all keys, or a prefix.
    Flush,
    /// Clients store items that expire within seconds.
    Expiry,
    /// Clients store more than fits.
    Eviction,
    /// Clients delete so many keys that earlier tombstones are displaced.
    Tombstones,
}

impl Fault {
    pub(super) const ALL: [Self; 25] = [
        Self::Crash,
        Self::Stop,
        Self::StopWithoutFiles,
        Self::OldFiles,
        Self::Pause,
        Self::Freeze,
        Self::StoppedClock,
        Self::Revert,
        Self::WrongClock,
        Self::Split,
        Self::OneWay,
        Self::Bridge,
        Self::Storm,
        Self::Slow,
        Self::Join,
        Self::Drain,
        Self::Remove,
        Self::Force,
        Self::Replicas,
        Self::Weight,
        Self::Zone,
        Self::Flush,
        Self::Expiry,
        Self::Eviction,
        Self::Tombstones,
    ];

    /// Whether the fault stops or pauses its nodes, so that no other such fault can affect them meanwhile.
    pub(super) fn holds_process(self) -> bool {
        self.restarts() || matches!(self, Self::Pause | Self::Freeze | Self::StoppedClock)
    }

    /// Whether its nodes start again at its end.
    pub(super) fn restarts(self) -> bool {
        matches!(self, Self::Crash | Self::Stop | Self::StopWithoutFiles | Self::OldFiles)
            || matches!(self, Self::Replicas | Self::Weight | Self::Zone)
    }

    pub(super) fn affects_several(self) -> bool {
        matches!(self, Self::Pause | Self::Freeze | Self::StoppedClock | Self::WrongClock)
    }

    /// Loads are short, because they are expensive to simulate.
    pub(super) fn length_ms_max(self) -> u64 {
        match self {
            Self::Flush | Self::Eviction | Self::Tombstones => 8_000,
            _ => u64::MAX,
        }
    }
}

/// Returns each pair of different kinds once, the lower one first.
pub(super) fn pairs() -> impl Iterator<Item = [Fault; 2]> {
    let with_later =
        |first: Fault| Fault::ALL.into_iter().filter(move |second| first < *second).map(move |second| [first, second]);
    Fault::ALL.into_iter().flat_map(with_later)
}
