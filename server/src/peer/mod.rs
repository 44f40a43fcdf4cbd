//! Links to other nodes, and the event loop that connects them to the engine's state machines.

pub(crate) mod event_loop;
pub(crate) mod link;
