//! A socket's place on a ring: io_uring receives and sends for it.
//!
//! What is large the socket reads and writes by itself, because the ring would copy it. Must not know what the bytes mean.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use memring_uring::{Ring, WriteResult};

use super::RawStream;

/// See the top of the file. The place is given up when dropped, which must be before the socket is closed.
pub(super) struct Registration {
    ring: Rc<RefCell<Ring>>,
    index: usize,
}

impl Registration {
    pub(super) fn new(ring: &Rc<RefCell<Ring>>, index: usize, stream: &RawStream) -> Self {
        ring.borrow_mut().register(index, stream);
        Self { ring: Rc::clone(ring), index }
    }

    /// Begins to receive, on a socket that is connected.
    pub(super) fn begin(&self) {
        self.ring.borrow_mut().begin(self.index);
    }

    /// What was read, as the system says it, and whether there is more.
    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<(Option<usize>, bool)> {
        let mut ring = self.ring.borrow_mut();
        let read = ring.read(self.index, buffer)?;
        Ok((read, ring.is_readable(self.index)))
    }

    /// Moves what is here of a large value; `None` if the ring still receives, so that nobody else may.
    pub(super) fn take_rest(&self, buffer: &mut Vec<u8>, max: usize) -> Option<usize> {
        self.ring.borrow_mut().take_rest(self.index, buffer, max)
    }

    pub(super) fn write(&self, bytes: &[u8]) -> WriteResult {
        self.ring.borrow_mut().write(self.index, bytes)
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.ring.borrow_mut().is_flushed(self.index)
    }

    pub(super) fn is_broken(&self) -> bool {
        self.ring.borrow().is_broken(self.index)
    }

    pub(super) fn await_readable(&self) {
        self.ring.borrow_mut().await_readable(self.index);
    }

    pub(super) fn await_writable(&self) {
        self.ring.borrow_mut().await_writable(self.index);
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.ring.borrow_mut().deregister(self.index);
    }
}
