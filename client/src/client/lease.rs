//! A *lease*: the right to load a key's value, which a server gives to one client at a time.
//!
//! For a missing key the server creates an empty *placeholder* item. The loaded value is stored only if the placeholder
//! or the old value still has its cas token, so a delete or a write during the load is not overwritten.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Client;
use super::span::CallSpan;
use crate::error::Error;
use crate::link::{AnswerValidator, LinkRequest};
use crate::topology::routing::Purpose;
use crate::wire::answer::{Answer, CasOutcome, Leased};
use crate::wire::exptime::exptime;
use crate::wire::pipeline::{Pipeline, Release};

/// The shortest TTL of a placeholder. memcached's clock ticks in seconds, so a TTL of one second can expire at once.
const PLACEHOLDER_TTL_MIN_S: i32 = 2;

/// The result of a read with a lease. If this client has won the lease, dropping it lets another client load the value.
pub(super) struct Lease {
    pub(super) found: Leased,
    client: Client,
    key: Bytes,
    ttl_s: i32,
    /// The future that owns the lease may be dropped outside of the runtime.
    runtime: Handle,
    /// Stops the task that extends the placeholder's TTL.
    keep_alive: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Lease {
    /// Reads a value, and requests the lease if it is missing or expires within `renew_s` seconds.
    pub(super) async fn acquire(client: &Client, key: &Bytes, ttl_s: i32, renew_s: Option<i32>) -> Result<Self, Error> {
        let (client, key, ttl_s) = (client.clone(), key.clone(), ttl_s.max(PLACEHOLDER_TTL_MIN_S));
        let request = async move {
            let found = client.read_with_lease(&key, ttl_s, renew_s).await?;
            Ok(Self { found, client, key, ttl_s, runtime: Handle::current(), keep_alive: None })
        };
        LeaseFuture { request: Some(Box::pin(request)), runtime: Handle::current() }.await
    }

    /// Keeps the placeholder from expiring during a slow load, which would look like a delete.
    pub(super) fn keep_alive(&mut self) {
        if self.found.value.is_some() {
            return;
        }
        let (client, key, cas, ttl_s) = (self.client.clone(), self.key.clone(), self.found.cas, self.ttl_s);
        let (stop, mut stopped) = oneshot::channel();
        // A TTL can end up to a second early. Refresh it twice within the time that is certain.
        let interval = Duration::from_secs(u64::from(ttl_s.unsigned_abs()) - 1) / 2;
        let task = self.runtime.spawn(async move {
            while timeout(interval, &mut stopped).await.is_err() {
                // touch has no cas. At worst, a value that is stored between these two requests expires like the placeholder.
                match client.gets(&key).await {
                    Ok(Some(value)) if value.cas == Some(cas) => drop(client.touch(&key, ttl_s).await),
                    Ok(_) => return,
                    Err(_) => {}
                }
            }
        });
        self.keep_alive = Some((stop, task));
    }

    /// Stores the loaded value. Returns `false` if the key was deleted or written since the lease began.
    pub(super) async fn store(mut self, value: &Bytes, ttl: Duration) -> bool {
        if let Some((stop, task)) = self.keep_alive.take() {
            // A touch that is still in flight would shorten the TTL of the new value.
            drop(stop);
            let _ = task.await;
        }
        let (client, key, exptime) = (&self.client, &self.key, exptime(ttl));
        let stored = match self.found.cas {
            // memcached with -C has no cas tokens. replace still notices a delete.
            0 => client.replace(key, value, 0, exptime).await,
            cas => client.cas(key, value, 0, exptime, cas).await.map(|outcome| outcome == CasOutcome::Stored),
        };
        match stored {
            Ok(is_stored) => {
                self.found.won = false;
                is_stored
            }
            // The cache has failed, which is no sign of a newer value, so the loaded one still counts as current.
            Err(_) => {
                self.fail().await;
                true
            }
        }
    }

    /// Ends a load that has failed. A placeholder is deleted, so that other clients stop waiting. An old value stays
    /// leased, so that they keep getting it instead of running into the same failure.
    pub(super) async fn fail(mut self) {
        if self.found.won && self.found.value.is_none() {
            let _ = self.client.release(&self.key, self.found.cas, Release::Delete).await;
        }
        self.found.won = false;
    }

    /// Deletes the value that was found, unless it has changed.
    pub(super) async fn delete_value(&self) -> Result<(), Error> {
        self.client.release(&self.key, self.found.cas, Release::Delete).await
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.found.won {
            let (client, key, cas) = (self.client.clone(), self.key.clone(), self.found.cas);
            let how = if self.found.value.is_some() { Release::MarkStale } else { Release::Delete };
            // If this fails, the lease ends when its item expires.
            self.runtime.spawn(async move { client.release(&key, cas, how).await });
        }
    }
}

type BoxedRequest = Pin<Box<dyn Future<Output = Result<Lease, Error>> + Send + Sync>>;

/// A request for a lease. If it is dropped, it finishes in the background, because the server may have granted the lease.
struct LeaseFuture {
    request: Option<BoxedRequest>,
    runtime: Handle,
}

impl Future for LeaseFuture {
    type Output = Result<Lease, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.request.as_mut().expect("not polled after completion").as_mut().poll(context));
        self.request = None;
        Poll::Ready(result)
    }
}

impl Drop for LeaseFuture {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.runtime.spawn(async { drop(request.await) });
        }
    }
}

impl Client {
    async fn read_with_lease(&self, key: &[u8], ttl_s: i32, renew_s: Option<i32>) -> Result<Leased, Error> {
        let mut request = Pipeline::new();
        request.set_level(self.call_options.level);
        request.lease(key, ttl_s, renew_s)?;
        let (bytes, expected) = request.into_only();
        let is_valid = |answer: &Answer| matches!(answer, Answer::Leased(_));
        let request =
            || LinkRequest::Encoded { bytes: bytes.clone(), expected, validator: AnswerValidator::If(is_valid) };
        let leased = |answer| match answer {
            Answer::Leased(lease) => Some(lease),
            _ => None,
        };
        self.send(CallSpan::new("lease", 1), key, Purpose::Write, request, leased).await
    }

    async fn release(&self, key: &[u8], cas: u64, how: Release) -> Result<(), Error> {
        let mut request = Pipeline::new();
        request.set_level(self.call_options.level);
        request.release(key, cas, how)?;
        let (bytes, expected) = request.into_only();
        let is_valid = |answer: &Answer| matches!(answer, Answer::Deleted | Answer::NotFound | Answer::Exists);
        let request =
            || LinkRequest::Encoded { bytes: bytes.clone(), expected, validator: AnswerValidator::If(is_valid) };
        self.send(CallSpan::new("release", 1), key, Purpose::Write, request, |_| Some(())).await
    }
}
