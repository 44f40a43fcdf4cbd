//! Several requests as one buffer, with the form of each answer.
//!
//! Every request is checked here before any of them is sent.

use bytes::{Bytes, BytesMut};
use memring_protocol::level::Level;
use memring_protocol::text::{
    Direction, MetaRead, StoreVerb, encode_arithmetic, encode_config_drain, encode_config_get, encode_delete,
    encode_flush_all, encode_flush_over, encode_flush_prefix, encode_get, encode_get_and_touch, encode_meta_arithmetic,
    encode_meta_delete, encode_meta_get, encode_meta_invalidate, encode_meta_lease, encode_meta_release,
    encode_meta_store, encode_meta_touch, encode_stats, encode_store, encode_touch, encode_version, is_sendable_key,
    is_sendable_line,
};

use crate::error::Error;
use crate::wire::answer::{AnswerForm, MetaCommand};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Release {
    Delete,
    /// The value stays, and the next reader gets the lease.
    MarkStale,
}

/// Requests to send together. [`Connection::run`](crate::Connection::run) returns their answers in the order in which
/// they were added.
///
/// A refused request adds nothing. There is no noreply, because its errors would look like answers to other requests.
#[derive(Clone, Default, Debug)]
pub struct Pipeline {
    bytes: BytesMut,
    expected: Vec<AnswerForm>,
    level: Option<Level>,
}

impl Pipeline {
    /// No requests yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of requests, and so of answers.
    pub fn len(&self) -> usize {
        self.expected.len()
    }

    /// Whether there is no request.
    pub fn is_empty(&self) -> bool {
        self.expected.is_empty()
    }

    /// Removes the requests and keeps their memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.expected.clear();
    }

    /// Sets the consistency level of the requests for keys that are added from here on; `None` for the level of the
    /// server. With a level they are sent as meta commands with one key each, and their answers look like those of the
    /// classic ones. memcached ignores the level.
    pub fn set_level(&mut self, level: Option<Level>) {
        self.level = level;
    }

    /// Reads the values of keys, optionally with cas tokens: get or gets. The answer is
    /// [`Answer::Values`](crate::Answer::Values). With a [level](Self::set_level) only one key is allowed.
    pub fn get<K: AsRef<[u8]>>(&mut self, keys: &[K], with_cas: bool) -> Result<(), Error> {
        check_keys(keys)?;
        if self.level.is_some() {
            return self.meta_get(keys, MetaRead { with_cas, exptime: None });
        }
        encode_get(keys.iter().map(AsRef::as_ref), with_cas, &mut self.bytes);
        self.expected.push(AnswerForm::Values);
        Ok(())
    }

    /// Gets the values of keys and gives them a new exptime: gat or gats.
    pub fn get_and_touch<K: AsRef<[u8]>>(&mut self, exptime: i32, keys: &[K], with_cas: bool) -> Result<(), Error> {
        check_keys(keys)?;
        if self.level.is_some() {
            return self.meta_get(keys, MetaRead { with_cas, exptime: Some(exptime.into()) });
        }
        encode_get_and_touch(exptime.into(), keys.iter().map(AsRef::as_ref), with_cas, &mut self.bytes);
        self.expected.push(AnswerForm::Values);
        Ok(())
    }

    /// set, add, replace, append, prepend or cas.
    pub fn store(&mut self, verb: StoreVerb, key: &[u8], value: &[u8], flags: u32, exptime: i32) -> Result<(), Error> {
        check_key(key)?;
        if self.level.is_some() {
            encode_meta_store(verb, key, flags, exptime.into(), value, self.level, &mut self.bytes);
            self.expected.push(AnswerForm::Meta(MetaCommand::Store));
        } else {
            encode_store(verb, key, flags, exptime.into(), value, false, &mut self.bytes);
            self.expected.push(AnswerForm::Line);
        }
        Ok(())
    }

    /// incr or decr.
    pub fn arithmetic(&mut self, direction: Direction, key: &[u8], delta: u64) -> Result<(), Error> {
        check_key(key)?;
        if self.level.is_some() {
            encode_meta_arithmetic(direction, key, delta, self.level, &mut self.bytes);
            self.expected.push(AnswerForm::Meta(MetaCommand::Arithmetic));
        } else {
            encode_arithmetic(direction, key, delta, false, &mut self.bytes);
            self.expected.push(AnswerForm::Line);
        }
        Ok(())
    }

    /// Queues a `touch`, which sets a new expiry time.
    pub fn touch(&mut self, key: &[u8], exptime: i32) -> Result<(), Error> {
        check_key(key)?;
        if self.level.is_some() {
            encode_meta_touch(key, exptime.into(), self.level, &mut self.bytes);
            self.expected.push(AnswerForm::Meta(MetaCommand::Touch));
        } else {
            encode_touch(key, exptime.into(), false, &mut self.bytes);
            self.expected.push(AnswerForm::Line);
        }
        Ok(())
    }

    /// Reads a value, and requests a lease of `lease` seconds if it is missing or has less than `renew` seconds to
    /// live.
    pub(crate) fn lease(&mut self, key: &[u8], lease: i32, renew: Option<i32>) -> Result<(), Error> {
        check_key(key)?;
        encode_meta_lease(key, lease, renew, self.level, &mut self.bytes);
        self.expected.push(AnswerForm::Meta(MetaCommand::Lease));
        Ok(())
    }

    /// Ends a lease on an item that still has this cas token.
    pub(crate) fn release(&mut self, key: &[u8], cas: u64, how: Release) -> Result<(), Error> {
        check_key(key)?;
        match how {
            Release::Delete => encode_meta_release(key, cas, self.level, &mut self.bytes),
            Release::MarkStale => encode_meta_invalidate(key, cas, self.level, &mut self.bytes),
        }
        self.expected.push(AnswerForm::Meta(MetaCommand::Delete));
        Ok(())
    }

    /// Queues a `delete`.
    pub fn delete(&mut self, key: &[u8]) -> Result<(), Error> {
        check_key(key)?;
        if self.level.is_some() {
            encode_meta_delete(key, self.level, &mut self.bytes);
            self.expected.push(AnswerForm::Meta(MetaCommand::Delete));
        } else {
            encode_delete(key, false, &mut self.bytes);
            self.expected.push(AnswerForm::Line);
        }
        Ok(())
    }

    /// flush_all, now or at an exptime.
    pub fn flush_all(&mut self, exptime: Option<i32>) {
        encode_flush_all(exptime.map(i64::from), false, &mut self.bytes);
        self.expected.push(AnswerForm::Line);
    }

    /// flush_over: removes everything, evenly over this many seconds. memring's own command.
    pub fn flush_over(&mut self, seconds: u32) {
        encode_flush_over(seconds, false, &mut self.bytes);
        self.expected.push(AnswerForm::Line);
    }

    /// flush_prefix: removes all items whose keys start with the prefix, which must be a valid key. memring's own command.
    pub fn flush_prefix(&mut self, prefix: &[u8]) -> Result<(), Error> {
        check_key(prefix)?;
        encode_flush_prefix(prefix, false, &mut self.bytes);
        self.expected.push(AnswerForm::Line);
        Ok(())
    }

    /// Queues a request for the server's version.
    pub fn version(&mut self) {
        encode_version(&mut self.bytes);
        self.expected.push(AnswerForm::Line);
    }

    /// `config drain`: makes the server leave its ring. memring's own command.
    pub fn drain(&mut self) {
        encode_config_drain(&mut self.bytes);
        self.expected.push(AnswerForm::Line);
    }

    /// `config get` for `cluster`, `ring` or `status`. The answer is [`Answer::Config`](crate::Answer::Config);
    /// memcached answers ERROR.
    pub fn config_get(&mut self, what: &'static str) {
        encode_config_get(what, &mut self.bytes);
        self.expected.push(AnswerForm::Config);
    }

    /// stats, with arguments or an empty string. The answer to `stats reset` is
    /// [`Answer::Reset`](crate::Answer::Reset), and to all others [`Answer::Stats`](crate::Answer::Stats).
    pub fn stats(&mut self, arguments: &str) -> Result<(), Error> {
        if !is_sendable_line(arguments.as_bytes()) {
            return Err(Error::InvalidRequest("control characters in the arguments of stats"));
        }
        encode_stats(arguments.as_bytes(), &mut self.bytes);
        self.expected.push(AnswerForm::Stats);
        Ok(())
    }

    fn meta_get<K: AsRef<[u8]>>(&mut self, keys: &[K], read: MetaRead) -> Result<(), Error> {
        let [key] = keys else { return Err(Error::InvalidRequest("a read of several keys at a level of its own")) };
        encode_meta_get(key.as_ref(), read, self.level, &mut self.bytes);
        self.expected.push(AnswerForm::Meta(MetaCommand::Get));
        Ok(())
    }

    /// Adds a request as it is sent, in parts that the caller has checked.
    pub(crate) fn push(&mut self, parts: &[&[u8]], expected: AnswerForm) {
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.expected.push(expected);
    }

    /// The bytes of its only request, and the form of the answer.
    pub(crate) fn into_only(self) -> (Bytes, AnswerForm) {
        let [expected] = self.expected[..] else { panic!("it has one request") };
        (self.bytes.freeze(), expected)
    }

    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn expected(&self) -> &[AnswerForm] {
        &self.expected
    }
}

fn check_key(key: &[u8]) -> Result<(), Error> {
    if is_sendable_key(key) { Ok(()) } else { Err(Error::InvalidKey) }
}

fn check_keys<K: AsRef<[u8]>>(keys: &[K]) -> Result<(), Error> {
    if keys.is_empty() {
        return Err(Error::InvalidRequest("a read of no keys"));
    }
    keys.iter().try_for_each(|key| check_key(key.as_ref()))
}
