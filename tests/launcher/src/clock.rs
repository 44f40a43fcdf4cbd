//! The real clock, and waiting, for tests and benchmarks of real processes.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// A point in time on the clock of [`now_us`].
#[derive(Clone, Copy, Debug)]
pub struct Deadline(u64);

impl Deadline {
    /// Returns the deadline that is `time` from now.
    pub fn after(time: Duration) -> Self {
        Self(now_us() + time.as_micros() as u64)
    }

    /// Whether the deadline has passed.
    pub fn has_passed(self) -> bool {
        now_us() >= self.0
    }
}

/// Returns the microseconds since the first call in this process. All histories use this clock.
#[expect(clippy::disallowed_methods, reason = "a history of real processes has real times")]
pub fn now_us() -> u64 {
    static BEGIN: OnceLock<Instant> = OnceLock::new();
    BEGIN.get_or_init(Instant::now).elapsed().as_micros() as u64
}

/// Seconds since a moment of [`now_us`].
pub fn seconds_since(begin_us: u64) -> f64 {
    (now_us() - begin_us) as f64 / 1e6
}

/// Sleeps for this time.
#[expect(clippy::disallowed_methods, reason = "a fault lasts its time, and a state that is polled needs a pause")]
pub fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Calls `poll` until it succeeds. After the timeout, returns its last error.
pub fn wait_for<T>(timeout: Duration, mut poll: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let deadline = Deadline::after(timeout);
    loop {
        match poll() {
            Ok(answer) => return Ok(answer),
            Err(why) if deadline.has_passed() => return Err(format!("not within {} s: {why}", timeout.as_secs())),
            Err(_) => pause(Duration::from_millis(20)),
        }
    }
}
