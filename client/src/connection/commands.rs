//! The commands of memcached as methods of a connection.

use memring_protocol::text::{Direction, RingDescription, StoreVerb, read_ring_text};

use crate::connection::Connection;
use crate::error::Error;
use crate::wire::answer::{Answer, CasOutcome, Value};
use crate::wire::pipeline::Pipeline;

/// The memcached commands. An exptime is in seconds: 0 never expires, a negative one expires at once, up to 30 days is
/// relative to now, and more is a unix time.
impl Connection {
    /// The value of a key, if there is one.
    pub async fn get(&mut self, key: &[u8]) -> Result<Option<Value>, Error> {
        self.call(|requests| requests.get(&[key], false), |answer| value_of(key, answer)).await
    }

    /// The value of a key with its cas token, if there is one.
    pub async fn gets(&mut self, key: &[u8]) -> Result<Option<Value>, Error> {
        self.call(|requests| requests.get(&[key], true), |answer| value_of(key, answer)).await
    }

    /// The values of those keys that have one, in order, duplicates repeated.
    pub async fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Value>, Error> {
        self.call(|requests| requests.get(keys, false), values).await
    }

    /// As [`get_many`](Self::get_many), with cas tokens.
    pub async fn gets_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Value>, Error> {
        self.call(|requests| requests.get(keys, true), values).await
    }

    /// The value of a key with its cas token, if there is one, which gets a new exptime.
    pub async fn get_and_touch(&mut self, key: &[u8], exptime: i32) -> Result<Option<Value>, Error> {
        self.call(|requests| requests.get_and_touch(exptime, &[key], true), |answer| value_of(key, answer)).await
    }

    /// Stores a value unconditionally.
    pub async fn set(&mut self, key: &[u8], value: &[u8], flags: u32, exptime: i32) -> Result<(), Error> {
        let read = |answer| match answer {
            Answer::Stored => Ok(()),
            other => Err(other),
        };
        self.call(|requests| requests.store(StoreVerb::Set, key, value, flags, exptime), read).await
    }

    /// Stores a value if the key has none. Returns whether it did.
    pub async fn add(&mut self, key: &[u8], value: &[u8], flags: u32, exptime: i32) -> Result<bool, Error> {
        self.call(|requests| requests.store(StoreVerb::Add, key, value, flags, exptime), is_stored).await
    }

    /// Stores a value if the key has one. Returns whether it did.
    pub async fn replace(&mut self, key: &[u8], value: &[u8], flags: u32, exptime: i32) -> Result<bool, Error> {
        self.call(|requests| requests.store(StoreVerb::Replace, key, value, flags, exptime), is_stored).await
    }

    /// Adds bytes after the value. Returns false if there is no value, or no memory for them.
    pub async fn append(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        self.call(|requests| requests.store(StoreVerb::Append, key, value, 0, 0), is_stored).await
    }

    /// Adds bytes before the value. Returns false if there is no value, or no memory for them.
    pub async fn prepend(&mut self, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        self.call(|requests| requests.store(StoreVerb::Prepend, key, value, 0, 0), is_stored).await
    }

    /// Stores a value if the item still has this cas token.
    pub async fn cas(
        &mut self,
        key: &[u8],
        value: &[u8],
        flags: u32,
        exptime: i32,
        cas: u64,
    ) -> Result<CasOutcome, Error> {
        let read = |answer| match answer {
            Answer::Stored => Ok(CasOutcome::Stored),
            Answer::Exists => Ok(CasOutcome::Exists),
            Answer::NotFound => Ok(CasOutcome::NotFound),
            other => Err(other),
        };
        self.call(|requests| requests.store(StoreVerb::Cas(cas), key, value, flags, exptime), read).await
    }

    /// Adds to a number, modulo 2^64. Returns the sum, or `None` without an item.
    pub async fn increase(&mut self, key: &[u8], delta: u64) -> Result<Option<u64>, Error> {
        self.call(|requests| requests.arithmetic(Direction::Increase, key, delta), number).await
    }

    /// Subtracts from a number, down to 0. Returns the difference, or `None` without an item.
    pub async fn decrease(&mut self, key: &[u8], delta: u64) -> Result<Option<u64>, Error> {
        self.call(|requests| requests.arithmetic(Direction::Decrease, key, delta), number).await
    }

    /// Gives an item a new exptime. Returns whether there is one.
    pub async fn touch(&mut self, key: &[u8], exptime: i32) -> Result<bool, Error> {
        let read = |answer| match answer {
            Answer::Touched => Ok(true),
            Answer::NotFound => Ok(false),
            other => Err(other),
        };
        self.call(|requests| requests.touch(key, exptime), read).await
    }

    /// Removes an item. Returns whether there was one.
    pub async fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        let read = |answer| match answer {
            Answer::Deleted => Ok(true),
            Answer::NotFound => Ok(false),
            other => Err(other),
        };
        self.call(|requests| requests.delete(key), read).await
    }

    /// Removes everything, now or at an exptime.
    pub async fn flush_all(&mut self, exptime: Option<i32>) -> Result<(), Error> {
        let add = |requests: &mut Pipeline| {
            requests.flush_all(exptime);
            Ok(())
        };
        self.call(add, expect_ok).await
    }

    /// Removes everything that is there now, evenly over this many seconds, 1 to
    /// [`FLUSH_OVER_MAX_S`](memring_protocol::flush::FLUSH_OVER_MAX_S). Returns when the flush has begun. memcached
    /// answers ERROR.
    pub async fn flush_over(&mut self, seconds: u32) -> Result<(), Error> {
        let add = |requests: &mut Pipeline| {
            requests.flush_over(seconds);
            Ok(())
        };
        self.call(add, expect_ok).await
    }

    /// Removes all items whose keys start with the prefix, which must be a valid key. memcached answers ERROR.
    pub async fn flush_prefix(&mut self, prefix: &[u8]) -> Result<(), Error> {
        self.call(|requests| requests.flush_prefix(prefix), expect_ok).await
    }

    /// The server's version.
    pub async fn version(&mut self) -> Result<String, Error> {
        let add = |requests: &mut Pipeline| {
            requests.version();
            Ok(())
        };
        let read = |answer| match answer {
            Answer::Version(version) => Ok(version),
            other => Err(other),
        };
        self.call(add, read).await
    }

    /// The ring, if this node knows one. memcached, and memring before 0.2, answer ERROR.
    pub async fn ring(&mut self) -> Result<Option<RingDescription>, Error> {
        let add = |requests: &mut Pipeline| {
            requests.config_get("ring");
            Ok(())
        };
        let read = |answer| match answer {
            Answer::Config(text) => Ok(text),
            other => Err(other),
        };
        let text = self.call(add, read).await?;
        read_ring_text(&text).map_err(|error| Error::OutOfProtocol(error.to_string()))
    }

    /// The state of the cluster as this node sees it, with the load of each node, as JSON: that of `/api/cluster`, and
    /// how far this node is with leaving the ring. memcached, and memring before 0.2, answer ERROR.
    pub async fn status(&mut self) -> Result<String, Error> {
        let add = |requests: &mut Pipeline| {
            requests.config_get("status");
            Ok(())
        };
        let read = |answer| match answer {
            Answer::Config(text) => Ok(text),
            other => Err(other),
        };
        self.call(add, read).await.map(|text| String::from_utf8_lossy(&text).into_owned())
    }

    /// Makes this node leave its ring, and returns when that has begun. [`status`](Self::status) shows the progress.
    pub async fn drain(&mut self) -> Result<(), Error> {
        let add = |requests: &mut Pipeline| {
            requests.drain();
            Ok(())
        };
        self.call(add, expect_ok).await
    }

    /// Names and values of the statistics that the arguments select; none for `reset` and `detail on|off`.
    pub async fn stats(&mut self, arguments: &str) -> Result<Vec<(String, String)>, Error> {
        let read = |answer| match answer {
            Answer::Stats(stats) => Ok(stats),
            Answer::Reset | Answer::Ok => Ok(Vec::new()),
            other => Err(other),
        };
        self.call(|requests| requests.stats(arguments), read).await
    }
}

fn values(answer: Answer) -> Result<Vec<Value>, Answer> {
    match answer {
        Answer::Values(values) => Ok(values),
        other => Err(other),
    }
}

/// Accepts only a miss or the value of this key. A different key means that the answers are out of step.
fn value_of(key: &[u8], answer: Answer) -> Result<Option<Value>, Answer> {
    match answer {
        Answer::Values(mut values) if values.len() <= 1 && values.iter().all(|value| value.key == key) => {
            Ok(values.pop())
        }
        other => Err(other),
    }
}

fn expect_ok(answer: Answer) -> Result<(), Answer> {
    match answer {
        Answer::Ok => Ok(()),
        other => Err(other),
    }
}

fn is_stored(answer: Answer) -> Result<bool, Answer> {
    match answer {
        Answer::Stored => Ok(true),
        Answer::NotStored => Ok(false),
        other => Err(other),
    }
}

fn number(answer: Answer) -> Result<Option<u64>, Answer> {
    match answer {
        Answer::Number(number) => Ok(Some(number)),
        Answer::NotFound => Ok(None),
        other => Err(other),
    }
}
