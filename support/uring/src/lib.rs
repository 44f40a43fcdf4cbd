//! io_uring for the sockets of one thread: one system call in each loop iteration waits, receives and sends for all of
//! them.
//!
//! The caller identifies each socket by an index. Received data waits in a buffer of the ring until it is read. Written
//! data is copied, because it must stay in place until the kernel has sent it. So the caller sees a non-blocking
//! socket, as with epoll. This is a separate crate because buffers are passed to the kernel by address, and memring
//! needs no other unsafe code for its sockets. It must not know what the bytes mean.

#[cfg(target_os = "linux")]
mod buffers;
mod direct;
#[cfg(target_os = "linux")]
mod ring;
#[cfg(target_os = "linux")]
mod socket_state;
#[cfg(not(target_os = "linux"))]
mod unsupported;
#[cfg(target_os = "linux")]
mod writes;

pub use direct::read_append;
#[cfg(target_os = "linux")]
pub use ring::Ring;
#[cfg(not(target_os = "linux"))]
pub use unsupported::Ring;

/// An event that [`Ring::next_event`] returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RingEvent {
    /// The socket with this index has data, an end of stream or an error to read.
    Readable(usize),
    /// The socket with this index accepts writes again.
    Writable(usize),
    /// The descriptor that was passed to [`Ring::new`] is readable.
    Others,
}

/// The result of [`Ring::write`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteResult {
    /// All bytes were copied, and are sent with the next wait.
    Queued,
    /// The previous write is still in flight. [`RingEvent::Writable`] reports its completion.
    Busy,
    /// The caller must write directly: there are too many bytes, or the ring has no space for them.
    Declined,
}
