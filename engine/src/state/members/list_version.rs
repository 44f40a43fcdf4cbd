//! The version of the last node list that this node advertised to clients: see `config get cluster`.

use crate::now::Mono;

/// The name of the version among the counts that nodes give each other.
pub(crate) const VERSION_STAT: &str = "cluster_list_version";
pub(crate) const DIGEST_STAT: &str = "cluster_list_digest";

/// The version and digest of a node list. Version 0 means none. It must fit into an `i32`, as clients parse it so.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ListVersion {
    pub(crate) version: u32,
    /// The digest of its text.
    pub(crate) digest: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AdvertisedList {
    pub(crate) list: ListVersion,
    /// When all other nodes last answered a query for their versions.
    pub(crate) queried_at: Mono,
}

impl ListVersion {
    /// Extracts the list version from another node's statistics. `None` if it has advertised none, or runs an earlier
    /// release.
    pub(crate) fn from_counts(counts: &[(String, u64)]) -> Option<Self> {
        let count = |key: &str| counts.iter().find(|(name, _)| name == key).map(|(_, count)| *count);
        let version = u32::try_from(count(VERSION_STAT)?).ok()?;
        if !(1..i32::MAX as u32).contains(&version) {
            return None;
        }

        Some(Self { version, digest: count(DIGEST_STAT)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_client_could_read_is_no_version() {
        let count = |version| [(VERSION_STAT.to_owned(), version), (DIGEST_STAT.to_owned(), 5)];
        assert_eq!(ListVersion::from_counts(&count(7)), Some(ListVersion { version: 7, digest: 5 }));
        for version in [0, i32::MAX as u64, u64::MAX] {
            assert_eq!(ListVersion::from_counts(&count(version)), None, "{version}");
        }
        assert_eq!(ListVersion::from_counts(&[("uptime".to_owned(), 3)]), None);
    }
}
