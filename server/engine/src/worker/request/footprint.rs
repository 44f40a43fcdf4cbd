//! A request's [`Footprint`], which decides whether it may run concurrently with others of its connection.

use memring_protocol::entry::StoreMode;
use memring_protocol::key::KEY_BYTES_MAX;
use memring_protocol::text::{Access, Command, CommandKeys, CommandName, Direction, MetaRequest, StoreVerb};
use smallvec::SmallVec;
use twox_hash::XxHash64;

/// What a command touches.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Footprint {
    /// No item.
    Nothing,
    /// The items of some keys.
    Keys {
        /// The hash of each key. Duplicates are allowed.
        hashes: SmallVec<[KeyHash; 2]>,
        /// Whether the command may change them.
        writes: bool,
        /// Whether it is a plain set or delete.
        overwrites: bool,
        /// Present for a quiet write.
        quiet: Option<QuietWrite>,
    },
    /// No item, but the commands after it wait for those before it.
    Fence,
    /// Everything: the command runs alone.
    Barrier,
}

/// The hash of a key. A collision only makes two commands wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyHash(pub(super) u64);

/// A write for which its client cannot wait, because it has `noreply`, the flag `q` or a quiet opcode. Two are equal
/// if they are the same command, whatever their keys and values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuietWrite(CommandName);

impl Footprint {
    /// Returns the footprint of a command. `has_quiet_opcode` is called only for writes.
    #[inline]
    pub(super) fn of(command: &Command<'_>, has_quiet_opcode: impl FnOnce() -> bool) -> Self {
        match command {
            Command::Store { verb: StoreVerb::Set, key, quiet, .. } => {
                Self::of_overwrite(key, *quiet, CommandName::Set)
            }
            Command::Delete { key, quiet } => Self::of_overwrite(key, *quiet, CommandName::Delete),
            Command::Version | Command::MetaNoop => Self::Fence,
            Command::Accepted { .. }
            | Command::ConfigGetCluster
            | Command::ConfigGetRing
            | Command::ConfigGetStatus
            | Command::ConfigDrain => Self::Nothing,
            _ => match command.access() {
                Access::Read => {
                    // Any `mg` may take a lease, which changes the item. The client then gets a reply even with `q`.
                    let writes = matches!(command, Command::MetaGet(_));
                    Self::Keys { hashes: hash_keys(command), writes, overwrites: false, quiet: None }
                }
                Access::Write => {
                    let has_quiet_flag = command.meta_request().is_some_and(MetaRequest::is_quiet);
                    let is_quiet = command.is_quiet() || has_quiet_flag || has_quiet_opcode();
                    let quiet = is_quiet.then(|| QuietWrite::of(command));
                    Self::Keys { hashes: hash_keys(command), writes: true, overwrites: false, quiet }
                }
                // `stats` must count all earlier commands, and a flush must remove what they wrote.
                Access::Any | Access::ListNodes | Access::FlushPrefix | Access::Administer | Access::AllKeys => {
                    Self::Barrier
                }
            },
        }
    }

    /// Returns the footprint of a plain set or delete.
    #[inline(always)]
    fn of_overwrite(key: &[u8], is_quiet: bool, name: CommandName) -> Self {
        let hashes = SmallVec::from_buf_and_len([hash_key(key), KeyHash(0)], 1);
        Self::Keys { hashes, writes: true, overwrites: true, quiet: is_quiet.then_some(QuietWrite(name)) }
    }

    #[inline]
    pub(super) fn hashes(&self) -> &[KeyHash] {
        match self {
            Self::Keys { hashes, .. } => hashes,
            Self::Nothing | Self::Fence | Self::Barrier => &[],
        }
    }

    #[inline]
    pub(super) fn key_count(&self) -> usize {
        self.hashes().len()
    }

    #[inline]
    pub(super) fn writes(&self) -> bool {
        matches!(self, Self::Keys { writes: true, .. })
    }

    #[inline]
    pub(super) fn is_overwrite(&self) -> bool {
        matches!(self, Self::Keys { overwrites: true, .. })
    }

    #[inline]
    pub(super) fn has_any_of(&self, keys: &[KeyHash]) -> bool {
        self.hashes().iter().any(|hash| keys.contains(hash))
    }

    #[inline]
    pub(super) fn quiet_write(&self) -> Option<QuietWrite> {
        match self {
            Self::Keys { quiet, .. } => *quiet,
            Self::Nothing | Self::Fence | Self::Barrier => None,
        }
    }
}

impl QuietWrite {
    /// A meta command counts as the classic one of its mode, because `ms` also stands for all binary storage commands,
    /// and `ma` for both directions.
    fn of(command: &Command<'_>) -> Self {
        Self(match command {
            Command::MetaSet { request, mode, .. } => match mode {
                StoreMode::Set if request.compare().is_some() => CommandName::Cas,
                StoreMode::Set => CommandName::Set,
                StoreMode::Add => CommandName::Add,
                StoreMode::Replace => CommandName::Replace,
                StoreMode::Append => CommandName::Append,
                StoreMode::Prepend => CommandName::Prepend,
            },
            Command::MetaArithmetic { direction: Direction::Increase, .. } => CommandName::Incr,
            Command::MetaArithmetic { direction: Direction::Decrease, .. } => CommandName::Decr,
            Command::MetaDelete(_) => CommandName::Delete,
            _ => command.name(),
        })
    }
}

/// Whether a command removes its item, as the release of a lock does. Some clients store an expired item for that.
pub(super) fn removes_item(command: &Command<'_>) -> bool {
    match command {
        Command::Delete { .. } | Command::MetaDelete(_) => true,
        Command::Store { exptime, .. } | Command::Touch { exptime, .. } | Command::GetAndTouch { exptime, .. } => {
            *exptime < 0
        }
        _ => command.meta_request().and_then(MetaRequest::exptime).is_some_and(|exptime| exptime < 0),
    }
}

#[inline(always)]
fn hash_keys(command: &Command<'_>) -> SmallVec<[KeyHash; 2]> {
    match command.keys() {
        CommandKeys::Several(keys) => keys.iter().map(hash_key).collect(),
        CommandKeys::One(key) => SmallVec::from_slice(&[hash_key(key)]),
        CommandKeys::Meta(key) => SmallVec::from_slice(&[hash_key(key.bytes(&mut [0; KEY_BYTES_MAX]))]),
        CommandKeys::None => SmallVec::new(),
    }
}

/// Hashes a key more cheaply than the ring's SHA-1 token. The hash needs no secret: only one connection's commands are
/// compared, so a client that makes keys collide delays only itself.
#[inline]
fn hash_key(key: &[u8]) -> KeyHash {
    KeyHash(XxHash64::oneshot(0, key))
}
