//! The state that a ring keeps for each socket.

use std::os::fd::RawFd;

use crate::buffers::FilledBuffer;
use crate::writes::WriteSlice;

/// A socket.
#[derive(Default)]
pub(crate) struct SocketState {
    /// Which of the sockets of this number it is: answers to those before may come late.
    pub(crate) generation: u32,
    pub(crate) fd: RawFd,
    /// What has arrived and is not read, in a buffer of the ring, or in memory of its own.
    pub(crate) filled: Option<FilledBuffer>,
    pub(crate) held: Vec<u8>,
    pub(crate) receive: ReceiveState,
    /// No more will arrive.
    pub(crate) is_eof: bool,
    pub(crate) error: Option<i32>,
    /// The write that the kernel has not taken.
    pub(crate) write: Option<WriteSlice>,
    /// The owner wants to know when it has.
    pub(crate) wants_write: bool,
    /// The kernel is to tell when the owner can read, and when it can write.
    pub(crate) awaits_readable: bool,
    pub(crate) awaits_writable: bool,
}

impl SocketState {
    /// Whether a read finds something without asking the kernel.
    pub(crate) fn has_result(&self) -> bool {
        self.filled.is_some() || !self.held.is_empty() || self.is_eof || self.error.is_some()
    }
}

/// The state of a socket's receive request.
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
