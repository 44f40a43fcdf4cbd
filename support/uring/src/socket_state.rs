//! The state that a ring keeps for each socket.

use std::os::fd::RawFd;

use crate::buffers::FilledBuffer;
use crate::writes::WriteSlice;

#[derive(Default)]
pub(crate) struct SocketState {
    /// Distinguishes the sockets that have used this index, since completions for earlier ones may arrive late.
    pub(crate) generation: u32,
    pub(crate) fd: RawFd,
    /// Unread data in a provided buffer. `held` has it once that buffer had to be recycled.
    pub(crate) filled: Option<FilledBuffer>,
    pub(crate) held: Vec<u8>,
    pub(crate) receive: ReceiveState,
    /// The peer has closed its sending side.
    pub(crate) is_eof: bool,
    pub(crate) error: Option<i32>,
    /// The write in flight.
    pub(crate) write: Option<WriteSlice>,
    /// The owner wants an event when that write completes.
    pub(crate) wants_write: bool,
    /// Whether a poll for readability, or for writability, is in flight.
    pub(crate) awaits_readable: bool,
    pub(crate) awaits_writable: bool,
}

impl SocketState {
    /// Whether a read has data, an end of stream or an error to return.
    pub(crate) fn has_result(&self) -> bool {
        self.filled.is_some() || !self.held.is_empty() || self.is_eof || self.error.is_some()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReceiveState {
    /// There is none, so the owner may read from the socket directly.
    #[default]
    Idle,
    /// The kernel waits for data.
    Armed,
    /// Data arrived when no buffer was free. The socket waits in the ring's queue.
    Queued,
    /// The kernel has the request again, after its wait in the queue.
    Retried,
}
