//! io_uring for the sockets of one thread: one system call a turn waits, receives and sends for all of them.
//!
//! A socket has a number, which its owner gives. What arrives waits in a buffer of the ring until it is read; what is written is
//! copied, because it must stay where it is until the kernel has taken it. So a caller sees a socket that never waits, as
//! with epoll. A crate of its own, because what the kernel reads and writes has to be told by address: nowhere else does memring
//! need unsafe code for its sockets. Must not know what the bytes mean.

#[cfg(target_os = "linux")]
mod buffers;
#[cfg(not(target_os = "linux"))]
mod elsewhere;
#[cfg(target_os = "linux")]
mod ring;
#[cfg(target_os = "linux")]
mod socket_state;
#[cfg(target_os = "linux")]
mod writes;

#[cfg(not(target_os = "linux"))]
pub use elsewhere::Ring;
#[cfg(target_os = "linux")]
pub use ring::Ring;

/// What has happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RingEvent {
    /// A socket can be read, or will never be.
    Readable(usize),
    /// A socket takes bytes again.
    Writable(usize),
    /// The descriptor that the ring was made with is ready.
    Others,
}

/// What came of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteResult {
    /// All of it leaves with the next wait.
    Queued,
    /// The one before is not over: [`Happened::Writable`] will tell.
    Busy,
    /// It is for the caller to write by itself: the bytes are many, or the ring has no room for them.
    Declined,
}
