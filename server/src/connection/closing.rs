//! Closes a connection, gracefully or after an error.

use std::io;
use std::time::Duration;

use memring_engine::now::Now;
use memring_tls::TlsError;

use super::Connection;
use crate::net::reactor::Schedule;
use crate::telemetry::watch::CloseReason;

/// Bytes that are read and discarded before a close. Unread input makes the kernel send a reset, which would discard
/// our last replies.
const DRAIN_BYTES_MAX: usize = 64 * 1024;

/// How long a closing connection waits for the kernel to accept its last replies.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

impl Connection {
    #[cold]
    pub(super) fn abort(&mut self, error: &io::Error) -> Schedule {
        if self.close_reason == CloseReason::Normal {
            self.close_reason = CloseReason::Error;
        }
        if TlsError::of(error).is_some() {
            self.thread.handler.context.security.protocol_errors.increment();
        }
        let from = self.entry().from();
        tracing::debug!(connection = self.id, %from, %error, "connection broken");
        Schedule::Done
    }

    pub(super) fn close(&mut self, now: Now) -> io::Result<Schedule> {
        let deadline = match self.close_deadline {
            Some(deadline) => deadline,
            None => {
                self.socket.close_tls()?;
                *self.close_deadline.insert(now.mono.after(CLOSE_TIMEOUT))
            }
        };
        if !self.socket.is_flushed() && now.mono < deadline {
            return Ok(Schedule::Wait(Some(deadline)));
        }
        if let Some(stop) = self.shutdown {
            // If the queue is full, the process is stopping already.
            let _ = self.thread.handler.context.stops.try_send(stop);
        }
        self.socket.shutdown_write()?;
        self.socket.drain(DRAIN_BYTES_MAX);
        Ok(Schedule::Done)
    }
}
