//! Wakes a thread when the next request is due. epoll's timeout has millisecond resolution, but requests are due every
//! few microseconds.

use std::io;
use std::time::Duration;

use mio::{Registry, Token};

pub(super) use imp::Alarm;

/// The longest poll timeout. It bounds how late a thread notices a stop request or an expired timeout.
pub(super) const TICK: Duration = Duration::from_millis(10);

#[cfg(target_os = "linux")]
mod imp {
    use std::os::fd::{AsRawFd, OwnedFd};

    use mio::Interest;
    use mio::unix::SourceFd;
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
    };

    use super::{Duration, Registry, TICK, Token, io};

    /// A timerfd that is registered with the poll. Rearming it clears its readiness, so it is never read.
    #[derive(Debug)]
    pub(in super::super) struct Alarm {
        timer: OwnedFd,
    }

    impl Alarm {
        pub(in super::super) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
            let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC)?;
            registry.register(&mut SourceFd(&timer.as_raw_fd()), token, Interest::READABLE)?;
            Ok(Self { timer })
        }

        /// Arms the timer to fire after this delay, and returns the timeout to pass to the poll.
        pub(in super::super) fn set(&mut self, after: Duration) -> io::Result<Duration> {
            if after.is_zero() {
                return Ok(Duration::ZERO);
            }
            if after < TICK {
                let nothing = Timespec { tv_sec: 0, tv_nsec: 0 };
                let it_value = Timespec { tv_sec: 0, tv_nsec: after.subsec_nanos().into() };
                let times = Itimerspec { it_interval: nothing, it_value };
                timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &times)?;
            }
            Ok(TICK)
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod imp {
    use super::{Duration, Registry, TICK, Token, io};

    /// On other systems the poll's own timeout is finer than a millisecond.
    #[derive(Debug)]
    pub(in super::super) struct Alarm;

    impl Alarm {
        pub(in super::super) fn new(_registry: &Registry, _token: Token) -> io::Result<Self> {
            Ok(Self)
        }

        /// Returns the poll timeout for waking after this delay.
        pub(in super::super) fn set(&mut self, after: Duration) -> io::Result<Duration> {
            Ok(after.min(TICK))
        }
    }
}
