//! The version of the last node list that this node advertised to clients: see `config get cluster`.

use memring_messages::ListVersion;

use crate::now::Mono;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdvertisedList {
    pub(crate) list: ListVersion,
    /// When all other nodes last answered a query for their versions.
    pub(crate) queried_at: Mono,
}
