//! Decides which server errors are temporary, and how long a copy retries them.

use std::time::Duration;

use memring_client::Error;
use tokio::time::{Instant, sleep};

use crate::remote::servers::Servers;

/// How long a server may fail: a restart of a node takes less.
const FAILING_MAX: Duration = Duration::from_secs(30);

/// How long memcached's crawler may be busy. Its own work takes seconds, and then rests for a minute.
const BUSY_MAX: Duration = Duration::from_secs(120);

/// The minimum number of retries, because a single attempt to list a large cache can outlast the limits above.
const RETRIES_MIN: u32 = 3;

const RETRY_AFTER: Duration = Duration::from_millis(500);

/// A failure, and for how long it is worth retrying.
#[derive(Debug)]
pub(crate) struct CopyError {
    /// The message for the user.
    pub(crate) why: String,
    retry_for: Option<Duration>,
}

impl CopyError {
    pub(super) fn temporary(why: String) -> Self {
        Self { why, retry_for: Some(FAILING_MAX) }
    }

    /// Adds the server's address to a client error, and decides how long it is worth retrying.
    pub(super) fn classify(servers: &Servers, server: &str, error: Error) -> Self {
        let retry_for = match &error {
            Error::Refused(why) | Error::Failed(why) if is_crawler_busy(why) => Some(BUSY_MAX),
            // A server at its connection limit answers a binary request in text.
            Error::Refused(why) | Error::OutOfProtocol(why) if is_temporary_refusal(why) => Some(FAILING_MAX),
            Error::Failed(_) | Error::Connect(_) | Error::Closed | Error::Broken(_) | Error::Deadline(_) => {
                Some(FAILING_MAX)
            }
            _ => None,
        };
        Self { why: format!("{server}: {}", servers.describe_error(error)), retry_for }
    }
}

/// A permanent failure.
impl From<String> for CopyError {
    fn from(why: String) -> Self {
        Self { why, retry_for: None }
    }
}

/// Whether a refusal is about the server's state and not about the request.
pub(super) fn is_temporary_refusal(why: &str) -> bool {
    why.contains("Too many open connections") || is_crawler_busy(why)
}

/// memcached says `locked try again later` while its hash table grows.
fn is_crawler_busy(why: &str) -> bool {
    why.starts_with("BUSY") || why.contains("try again later")
}

#[derive(Default)]
pub(crate) struct Retry {
    first_failure: Option<Instant>,
    retries: u32,
}

impl Retry {
    /// Waits until the next attempt is due, or gives up with the reason.
    pub(crate) async fn wait(&mut self, error: CopyError) -> Result<(), String> {
        let failing = self.first_failure.get_or_insert_with(Instant::now).elapsed();
        if error.retry_for.is_none_or(|limit| failing >= limit && self.retries >= RETRIES_MIN) {
            return Err(error.why);
        }
        self.retries += 1;
        sleep(RETRY_AFTER).await;
        Ok(())
    }
}
