//! Cache-aside in one call: returns the cached value, or runs a loader once for all callers that miss it.
//!
//! Within a process, one task requests the key, and publishes the value to the other tasks. Across processes, the
//! server gives one client a *lease*, the right to load the value; that client has *won*. While a value is reloaded,
//! everyone else gets the old one. If the cache fails, the loader still provides the value.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::Client;
use super::lease::Lease;
use crate::wire::answer::Leased;

/// How often to check whether another client has loaded the value.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The shortest time to live.
const SECOND: Duration = Duration::from_secs(1);

/// The TTL and timeouts of a value that [`Client::get_or_load`] loads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loading {
    ttl: Duration,
    stale: Duration,
    timeout: Duration,
}

impl Loading {
    /// Sets the TTL, in seconds and at least one. A loader that takes longer than five seconds may run twice.
    pub fn keep_for(ttl: Duration) -> Self {
        Self { ttl, stale: Duration::ZERO, timeout: Duration::from_secs(5) }
    }

    /// Keeps values this much longer than their TTL. In that time, the first client to read one reloads it, and the
    /// others get the old value.
    #[must_use]
    pub fn serve_stale_for(self, stale: Duration) -> Self {
        Self { stale, ..self }
    }

    /// How long a loader may take, in whole seconds, before another client loads the value too.
    #[must_use]
    pub fn loads_within(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }
}

fn seconds(time: Duration) -> i32 {
    i32::try_from(time.as_secs()).unwrap_or(i32::MAX).max(1)
}

/// The keys that tasks of this process load now, and the results that others wait for.
#[derive(Debug, Default)]
pub(super) struct Loads(Mutex<BTreeMap<Bytes, watch::Receiver<Option<Loaded>>>>);

#[derive(Clone, Debug)]
struct Loaded {
    value: Bytes,
    /// `false` if the key was deleted or written during the load.
    is_current: bool,
}

/// Held by the one task that loads a key for all tasks of this process.
struct LoadGuard<'a> {
    loads: &'a Loads,
    key: Bytes,
    result: watch::Sender<Option<Loaded>>,
}

/// What a task does about a key that it has missed.
enum Turn<'a> {
    /// It is the first one in this process, and handles the key for all.
    Load(LoadGuard<'a>),
    Wait(watch::Receiver<Option<Loaded>>),
}

/// Either the value, or what this task needs in order to load it.
enum Lookup<T, Next> {
    Found(T),
    Missing(Next),
}

impl Loads {
    fn enter(&self, key: &Bytes) -> Turn<'_> {
        let mut loads = self.0.lock();
        if let Some(result) = loads.get(key) {
            return Turn::Wait(result.clone());
        }

        let (result, waiting) = watch::channel(None);
        loads.insert(key.clone(), waiting);
        Turn::Load(LoadGuard { loads: self, key: key.clone(), result })
    }

    /// Returns the value that another task of this process publishes, or makes this the task that handles the key.
    async fn join_or_lead<T>(&self, key: &Bytes, read: &impl Fn(&Bytes) -> Option<T>) -> Lookup<T, LoadGuard<'_>> {
        let mut has_waited = false;
        loop {
            let mut result = match self.enter(key) {
                Turn::Load(guard) => return Lookup::Missing(guard),
                Turn::Wait(result) => result,
            };

            // The wait fails if the loading task has failed or was dropped. A value whose key was written during its load
            // is acceptable only if that load began after this call. The first load that this call waits for may have
            // begun earlier, but any later one has not.
            if let Ok(loaded) = result.wait_for(Option::is_some).await
                && let Some(loaded) = loaded.as_ref().filter(|loaded| loaded.is_current || has_waited)
                && let Some(value) = read(&loaded.value)
            {
                return Lookup::Found(value);
            }
            has_waited = true;
        }
    }
}

impl LoadGuard<'_> {
    /// Ends a load. `encoded` is `None` if the loader has failed, or if its value cannot be encoded.
    async fn store_and_publish(&self, lease: Option<Lease>, encoded: Option<Bytes>, loading: Loading) {
        let ttl = loading.ttl.saturating_add(loading.stale).max(SECOND);

        match (lease, encoded) {
            (Some(lease), Some(value)) => self.publish(&value, lease.store(&value, ttl).await),
            (None, Some(value)) => self.publish(&value, true),
            (Some(lease), None) => lease.fail().await,
            (None, None) => {}
        }
    }

    /// Sends the value to the waiting tasks. Later callers read it from the cache.
    fn publish(&self, value: &Bytes, is_current: bool) {
        self.unregister();
        self.result.send_replace(Some(Loaded { value: value.clone(), is_current }));
    }

    /// Stops further tasks from waiting for this one. If another task has registered for the key since, it stays.
    fn unregister(&self) {
        let mut loads = self.loads.0.lock();
        if loads.get(&self.key).is_some_and(|result| result.same_channel(&self.result.subscribe())) {
            loads.remove(&self.key);
        }
    }
}

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.unregister();
    }
}

/// Loads.
impl Client {
    /// The value of a key, or what `load` returns, which is then stored. However many tasks and clients miss the value,
    /// one of them loads it, and the others wait for it. If the cache fails, `load` is called and its value returned all
    /// the same.
    ///
    /// If the key is deleted or written during the load, the caller gets the loaded value, but it is not stored. If the future
    /// is dropped, another task or client takes over the load at once.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use memring_client::{Client, Loading};
    /// # async fn report(cache: &Client) -> Result<bytes::Bytes, std::io::Error> {
    /// let minute = Loading::keep_for(Duration::from_secs(60)).serve_stale_for(Duration::from_secs(30));
    /// cache.get_or_load("report", minute, async || std::fs::read("report.txt")).await
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of `load` if that fails.
    pub async fn get_or_load<V: Into<Bytes>, E>(
        &self,
        key: impl AsRef<[u8]>,
        loading: Loading,
        load: impl AsyncFnOnce() -> Result<V, E>,
    ) -> Result<Bytes, E> {
        let load = async || {
            let value = load().await?.into();
            Ok((value.clone(), Some(value)))
        };
        self.load_as(key.as_ref(), loading, |value| Some(value.clone()), load).await
    }

    /// Like [`Client::get_or_load`], for values that `read` can decode. Any other value is deleted and reloaded. `load`
    /// also returns the bytes to store, if the value can be encoded.
    pub(super) async fn load_as<T, E>(
        &self,
        key: &[u8],
        loading: Loading,
        read: impl Fn(&Bytes) -> Option<T>,
        load: impl AsyncFnOnce() -> Result<(T, Option<Bytes>), E>,
    ) -> Result<T, E> {
        let key = Bytes::copy_from_slice(key);
        let guard = match self.shared.loads.join_or_lead(&key, &read).await {
            Lookup::Found(value) => return Ok(value),
            Lookup::Missing(guard) => guard,
        };

        let mut lease = match self.read_or_lease(&guard, loading, &read).await {
            Lookup::Found(value) => return Ok(value),
            Lookup::Missing(lease) => lease,
        };

        if let Some(lease) = &mut lease {
            // The waiting tasks get the old value meanwhile.
            if let Some(old) = lease.found.value.as_ref().filter(|old| read(old).is_some()) {
                guard.publish(old, true);
            }
            lease.keep_alive();
        }

        let result = load().await;
        let encoded = result.as_ref().ok().and_then(|(_, encoded)| encoded.clone());
        guard.store_and_publish(lease, encoded, loading).await;

        result.map(|(value, _)| value)
    }

    /// Reads the key until it has a value, this client wins the lease, or the wait for another client times out.
    ///
    /// If a read fails, there is no lease. Nothing is stored then, because a delete during the load would go unnoticed.
    async fn read_or_lease<T>(
        &self,
        guard: &LoadGuard<'_>,
        loading: Loading,
        read: &impl Fn(&Bytes) -> Option<T>,
    ) -> Lookup<T, Option<Lease>> {
        let deadline = Instant::now() + loading.timeout;
        let renew_s = (loading.stale > Duration::ZERO).then(|| seconds(loading.stale));

        loop {
            let Ok(lease) = Lease::acquire(self, &guard.key, seconds(loading.timeout), renew_s).await else {
                return Lookup::Missing(None);
            };

            match &lease.found {
                Leased { won: false, value: Some(value), .. } => {
                    if let Some(decoded) = read(value) {
                        guard.publish(value, true);
                        return Lookup::Found(decoded);
                    }

                    // The value cannot be decoded. One of its readers deletes it, and one of them loads a new one.
                    if Instant::now() >= deadline || lease.delete_value().await.is_err() {
                        return Lookup::Missing(Some(lease));
                    }
                }
                Leased { won: false, value: None, .. } if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                _ => return Lookup::Missing(Some(lease)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_renews_a_value_does_not_end_the_lead_of_the_next_one() {
        let (loads, key) = (Loads::default(), Bytes::from_static(b"k"));
        let Turn::Load(first) = loads.enter(&key) else { panic!("nobody leads") };
        assert!(matches!(loads.enter(&key), Turn::Wait(_)));
        first.publish(&Bytes::from_static(b"old"), true);
        let Turn::Load(second) = loads.enter(&key) else { panic!("the first one has finished") };
        first.publish(&Bytes::from_static(b"new"), true);
        drop(first);
        assert!(matches!(loads.enter(&key), Turn::Wait(_)), "the second one leads still");
        drop(second);
        assert!(loads.0.lock().is_empty());
    }
}
