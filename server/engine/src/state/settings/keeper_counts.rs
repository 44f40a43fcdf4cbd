//! The number of replicas that keep a cold item (`--cold-replicas`), for each namespace.

use super::startup::Settings;

/// Stands for all replicas, however many there are.
const ALL: u8 = u8::MAX;

/// How many replicas are keepers, by namespace number. Empty if all are in every namespace.
#[derive(Debug)]
pub(crate) struct KeeperCounts(Box<[u8]>);

impl KeeperCounts {
    pub(in crate::state) fn new(settings: &Settings) -> Self {
        let own = settings.cold_replicas.unwrap_or(ALL);
        let of_namespaces = settings.namespaces.iter().map(|namespace| namespace.cold_replicas.unwrap_or(own));
        let counts: Box<[u8]> = std::iter::once(own).chain(of_namespaces).collect();

        let has_spares = counts.iter().any(|count| *count != ALL);
        Self(if has_spares { counts } else { Box::default() })
    }

    pub(crate) fn by_namespace(&self) -> &[u8] {
        &self.0
    }

    /// Whether a replica that moves up from the rank `from` to `to` becomes a keeper in any namespace.
    pub(crate) fn is_gained(&self, from: usize, to: usize) -> bool {
        self.0.iter().any(|count| (to + 1..=from).contains(&usize::from(*count)))
    }

    /// Whether some copies may be spare: whether any namespace has a number of cold replicas.
    #[inline]
    pub(crate) fn has_spares(&self) -> bool {
        !self.0.is_empty()
    }
}
