//! Links to other nodes.

pub(crate) mod event_loop;
pub(crate) mod link;
