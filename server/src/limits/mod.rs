//! Limits on clients: connections, memory, rates and logins.

pub(crate) mod backlog;
pub(crate) mod bounded_map;
pub(crate) mod cgroup;
pub(crate) mod connections;
pub(crate) mod large_values;
pub(crate) mod logins;
pub(crate) mod rates;
pub(crate) mod registry;
pub(crate) mod token_bucket;
