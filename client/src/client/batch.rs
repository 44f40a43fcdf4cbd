//! Writes of many keys, with a result for each.
//!
//! Each key is an ordinary call, with its own route and retries. They are queued without waiting for answers, so each
//! link sends its share as one pipeline.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::Client;
use super::span::CallSpan;
use crate::error::Error;
use crate::wire::exptime::exptime;

/// The most keys of a batch in flight. With more, the last ones would spend their deadline in the queue, and so would
/// other callers.
const IN_FLIGHT_KEYS_MAX: usize = 1000;

/// The same limit for the bytes of values. A larger value goes alone.
const IN_FLIGHT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The write of one key. Nothing is sent before its future is polled.
pub(super) struct Write<F> {
    pub(super) value_bytes: usize,
    pub(super) future: F,
}

/// Some keys of a batch have failed. Its debug output shows no values.
#[non_exhaustive]
pub struct BatchError<T> {
    /// The result of each key, in the order of the keys.
    pub results: Vec<Result<T, Error>>,
}

impl<T> BatchError<T> {
    /// The errors, each with the index of its key.
    pub fn failures(&self) -> impl Iterator<Item = (usize, &Error)> {
        self.results.iter().enumerate().filter_map(|(index, result)| Some((index, result.as_ref().err()?)))
    }

    /// Returns the values if no key has failed.
    pub(super) fn check(results: Vec<Result<T, Error>>) -> Result<Vec<T>, Self> {
        if results.iter().any(Result::is_err) {
            return Err(Self { results });
        }
        Ok(results.into_iter().flatten().collect())
    }
}

impl<T> fmt::Display for BatchError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} keys failed", self.failures().count(), self.results.len())?;
        self.failures().next().map_or(Ok(()), |(_, first)| write!(f, ": {first}"))
    }
}

impl<T> fmt::Debug for BatchError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BatchError").field(&format_args!("{self}")).finish()
    }
}

impl<T> std::error::Error for BatchError<T> {}

/// Batches. They are not atomic, and cost one exchange with each server. Beyond 1,000 keys or 8 MiB, further keys are
/// sent as answers arrive, and their deadline begins then. A key that appears twice is written once, with its last
/// value, and has that result in both places.
impl Client {
    /// Stores values for so long, with the client flags 0.
    ///
    /// # Errors
    ///
    /// If any key has failed. The others are stored.
    #[doc(alias = "set_multi")]
    pub async fn set_many<K: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        items: &[(K, V)],
        ttl: Duration,
    ) -> Result<(), BatchError<()>> {
        let keys: Vec<&[u8]> = items.iter().map(|(key, _)| key.as_ref()).collect();
        let exptime = exptime(ttl);

        let set = |index: usize| {
            let value = items[index].1.as_ref();
            Write { value_bytes: value.len(), future: self.set_in(CallSpan::none(), keys[index], value, 0, exptime) }
        };
        self.write_batch("set_many", &keys, set).await.map(drop)
    }

    /// Removes items. Returns for each key whether there was one.
    ///
    /// # Errors
    ///
    /// If any key has failed. The others are removed.
    #[doc(alias = "delete_multi")]
    pub async fn delete_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<bool>, BatchError<bool>> {
        let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        let delete = |index: usize| Write { value_bytes: 0, future: self.delete_in(CallSpan::none(), keys[index]) };
        self.write_batch("delete_many", &keys, delete).await
    }

    /// Calls `write` with the index of each distinct key, concurrently.
    pub(super) async fn write_batch<T: Copy, F: Future<Output = Result<T, Error>>>(
        &self,
        command: &'static str,
        keys: &[&[u8]],
        write: impl Fn(usize) -> Write<F>,
    ) -> Result<Vec<T>, BatchError<T>> {
        let span = CallSpan::new(command, keys.len());

        // Two writes of one key could overtake each other in a retry.
        let last_indices: BTreeMap<&[u8], usize> = keys.iter().copied().zip(0..).collect();

        let keys_max = IN_FLIGHT_KEYS_MAX.min(self.shared.link_config.requests_max);
        let mut in_flight = FuturesUnordered::new();
        let mut bytes = 0;
        let mut finished = BTreeMap::new();

        for &index in last_indices.values() {
            let Write { value_bytes, future } = write(index);
            bytes += value_bytes;

            while in_flight.len() >= keys_max || bytes > IN_FLIGHT_BYTES_MAX {
                let Some((index, value_bytes, result)) = in_flight.next().await else { break };
                bytes -= value_bytes;
                finished.insert(index, result);
            }
            in_flight.push(future.map(move |result| (index, value_bytes, result)));
        }

        while let Some((index, _, result)) = in_flight.next().await {
            finished.insert(index, result);
        }

        if let Some(error) = finished.values().find_map(|result| result.as_ref().err()) {
            span.on_error(error);
        }

        let results = keys.iter().map(|key| finished[&last_indices[key]].as_ref().copied().map_err(Error::duplicate));
        BatchError::check(results.collect())
    }
}
