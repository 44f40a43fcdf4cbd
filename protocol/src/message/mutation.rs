//! The changes that can be applied to a key, and their outcomes: the write commands of the text protocol.
//!
//! `mg`, `ms`, `md` and `ma` are memcached's meta commands for get, set, delete and arithmetic. A *lease* makes one
//! client responsible for reloading a missing or stale value. A *stamp* is the logical time of a write.

use bytes::Bytes;

use crate::entry::{AccessInfo, Expiry, Item, StoreMode};

/// A change to one key. The coordinator has already made relative times absolute.
#[derive(Clone, PartialEq, Debug)]
pub enum Mutation {
    /// set, add, replace, append, prepend, cas, ms.
    Store(StoreMutation),
    /// incr, decr, ma.
    Arithmetic(ArithmeticMutation),
    /// An `mg` with flags that may change the item.
    MetaGet(GetMutation),
    /// Change the expiry only.
    Touch(Expiry),
    /// gat: changes the expiry and returns the item. Unlike `mg`, it never wins a lease.
    GetAndTouch(Expiry),
    /// delete, md.
    Remove(RemoveMutation),
    /// Changes nothing, but makes a majority hold the newest version, and returns it. (The identity function of
    /// CASPaxos reads: Rystsov, "CASPaxos: Replicated State Machines without logs", 2018.)
    Confirm,
}

/// The arguments of [`Mutation::Store`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreMutation {
    /// The condition for storing.
    pub mode: StoreMode,
    /// The value to store.
    pub new: NewValue,
    /// Store only if the item has this cas token. Set and replace then need an existing item; add ignores it.
    pub compare: Option<u64>,
    /// Also accept an older cas token. The item then gets the value, keeps its expiry, and is marked stale.
    pub accept_older: bool,
    /// The new cas token; the new version's stamp if `None`.
    pub token: Option<u64>,
    /// Whether append and prepend create a missing item, with the flags and expiry of `new`.
    pub create: bool,
}

impl StoreMutation {
    /// An unconditional set.
    pub fn set(new: NewValue) -> Self {
        Self::plain(StoreMode::Set, new)
    }

    /// A store with no condition other than its mode.
    pub fn plain(mode: StoreMode, new: NewValue) -> Self {
        Self { mode, new, compare: None, accept_older: false, token: None, create: false }
    }
}

/// The value of a storage command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewValue {
    /// The bytes.
    pub value: Bytes,
    /// The client's flags.
    pub flags: u32,
    /// When the item expires.
    pub expiry: Expiry,
    /// Whether its key was sent in base64.
    pub binary_key: bool,
}

/// The direction and amount of an increment or decrement.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ArithmeticStep {
    /// Up, modulo 2^64.
    Up(u64),
    /// Down, stopping at 0.
    Down(u64),
}

/// The arguments of an incr, decr or ma.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArithmeticMutation {
    /// The direction and amount.
    pub step: ArithmeticStep,
    /// Only if the item has this cas token.
    pub compare: Option<u64>,
    /// The new cas token; the new version's stamp if `None`.
    pub token: Option<u64>,
    /// The item's new expiry.
    pub expiry: Option<Expiry>,
    /// The number and expiry with which to create a missing item.
    pub create: Option<(u64, Expiry)>,
}

impl ArithmeticMutation {
    /// A classic incr or decr, without meta flags.
    pub fn plain(step: ArithmeticStep) -> Self {
        Self { step, compare: None, token: None, expiry: None, create: None }
    }
}

/// The arguments of an `mg` that may change the expiry, create an empty item, and choose the one client that reloads
/// the value (a lease: Nishtala et al., "Scaling Memcache at Facebook", NSDI'13, section 3.2.1).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GetMutation {
    /// The item's new expiry.
    pub expiry: Option<Expiry>,
    /// The first client to read the item wins the lease if it expires before this time.
    pub recache: Option<Expiry>,
    /// Whether `recache` is compared with the new expiry instead of the old one.
    pub recache_after_touch: bool,
    /// A missing item is created empty with this expiry, and the client wins the lease.
    pub create: Option<Expiry>,
    /// The cas token of a created item; the new version's stamp if `None`.
    pub token: Option<u64>,
    /// Whether the read does not count as an access to the item.
    pub is_peek: bool,
}

/// The arguments of [`Mutation::Remove`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RemoveMutation {
    /// Only if the item has this cas token.
    pub compare: Option<u64>,
    /// If set, the item is invalidated in this way and not removed.
    pub invalidate: Option<Invalidate>,
}

/// How an `md` changes an item instead of removing it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Invalidate {
    /// Whether the item is marked stale, so that the next reader wins the lease.
    pub stale: bool,
    /// If set, the value becomes empty, with these flags and with `expiry`.
    pub empty: Option<u32>,
    /// Its new expiry.
    pub expiry: Option<Expiry>,
    /// The new cas token. With `None`, an item that is marked stale gets the new version's stamp, and any other keeps
    /// its token.
    pub token: Option<u64>,
}

/// The result of a mutation as the leader decided it, named after memcached's replies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MutationOutcome {
    /// STORED.
    Stored {
        /// The item's new cas token.
        token: u64,
        /// The new length of its value.
        bytes: u32,
    },
    /// NOT_STORED.
    NotStored,
    /// EXISTS.
    Exists,
    /// NOT_FOUND.
    NotFound,
    /// DELETED. The item was removed or invalidated.
    Deleted,
    /// TOUCHED.
    Touched,
    /// The new number after incr, decr or ma. A newly created item gives [`MutationOutcome::Stored`].
    Number(ArithmeticResult),
    /// The item that an `mg`, gat or confirmation found.
    Item(ItemResult),
    /// An `mg`, gat or confirmation found no item.
    Miss,
    /// CLIENT_ERROR cannot increment or decrement non-numeric value.
    NonNumeric,
    /// SERVER_ERROR object too large for cache. The old value is as protocol.txt says for the command.
    TooLarge,
    /// SERVER_ERROR out of memory storing object.
    OutOfMemory,
}

/// The result of an incr, decr or ma.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArithmeticResult {
    /// The number.
    pub number: u64,
    /// The item's cas token.
    pub token: u64,
    /// The item's expiry before the mutation.
    pub old_expiry: Expiry,
    /// The item's expiry after the mutation.
    pub expiry: Expiry,
}

/// The item that a mutation returns, with its previous state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ItemResult {
    /// The item as it is now.
    pub item: Item,
    /// The access information of the leader's copy before this read.
    pub access: AccessInfo,
    /// The item's expiry before the mutation.
    pub old_expiry: Expiry,
    /// Whether this client has won the lease, and should reload the value.
    pub won: bool,
    /// Whether the mutation created the item.
    pub created: bool,
}
