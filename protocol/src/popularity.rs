//! How much items are read, as replicas share it.

use crate::key::Token;

/// How much an item is read on one replica, in the terms of its eviction policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Popularity {
    /// Reads since eviction last examined the item, up to 3.
    pub frequency: u8,
    /// Whether the item has been promoted to the main queue.
    pub is_promoted: bool,
}

/// Items that are read, each named by the token of its key.
pub type PopularItems = Vec<(Token, Popularity)>;
