//! The state that the threads of a node share, and its control thread.

pub(crate) mod context;
pub(crate) mod control;
pub(crate) mod join;
pub(crate) mod reload;
pub(crate) mod resources;
