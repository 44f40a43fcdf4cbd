//! Pipelines the commands of these comparisons on one connection.
//!
//! Any unexpected reply is an error that quotes it.

use std::collections::{BTreeMap, VecDeque};
use std::io::{Error, Read, Result, Write};
use std::time::Duration;

use memring_launcher::Client;
use memring_launcher::clock::Deadline;

use crate::items::{KEY_BYTES, Sizes, key_number, put_key};
use crate::protocols::{ServerProtocol, decimal};
use crate::requests::{Command, Request};

/// A server that says nothing for so long is given up.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Requests sent at once: their short replies fit into any socket's buffer, so that neither side waits for the other.
const BURST_REQUESTS_MAX: usize = 256;

/// Bytes of requests sent at once.
const BURST_BYTES_MAX: usize = 64 << 10;

/// Bursts that are on their way while the oldest one's replies are read.
const BURSTS_MAX: usize = 2;

/// What is read at once, at most.
const READ_BYTES: usize = 512 << 10;

/// One write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Store {
    pub(crate) key: u64,
    /// The length of the value, in bytes.
    pub(crate) bytes: usize,
    /// Seconds to live, or 0 for ever.
    pub(crate) seconds: u32,
}

/// How writes were answered.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Stored {
    /// Those that were answered at all.
    pub(crate) writes: u64,
    /// Those answered otherwise than STORED.
    pub(crate) refused: u64,
}

impl std::ops::AddAssign for Stored {
    fn add_assign(&mut self, other: Self) {
        self.writes += other.writes;
        self.refused += other.refused;
    }
}

/// What a server really holds, found by reading every key that was written.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Held {
    pub(crate) items: u64,
    /// Of keys and values.
    pub(crate) bytes: u64,
}

pub(crate) struct Pipeline {
    client: Client,
    words: ServerProtocol,
    out: Vec<u8>,
    value: Vec<u8>,
}

impl Pipeline {
    /// For values of at most so many bytes, of a server that understands these words.
    pub(crate) fn new(client: Client, words: ServerProtocol, value_bytes_max: usize) -> Self {
        let client = client.with_timeout(SILENCE_MAX).with_buffer(READ_BYTES);
        Self { client, words, out: Vec::new(), value: vec![b'v'; value_bytes_max] }
    }

    /// Sets all, or as many as the time allows.
    pub(crate) fn store(&mut self, writes: impl Iterator<Item = Store>, deadline: Deadline) -> Result<Stored> {
        let (mut stored, words) = (Stored::default(), self.words);
        let put = |client: &mut Self, write| client.put_set(write);
        self.pipeline(writes, Some(deadline), put, |line| {
            stored.writes += 1;
            stored.refused += u64::from(!words.is_stored(line));
            Ok(())
        })?;
        Ok(stored)
    }

    /// Requests the length of every key's value.
    pub(crate) fn held(&mut self, keys: impl Iterator<Item = u64>) -> Result<Held> {
        let (mut held, words) = (Held::default(), self.words);
        let put = |client: &mut Self, key| words.put_length(&mut client.out, key);
        self.pipeline(keys, None, put, |line| {
            let bytes = words.length(line).ok_or_else(|| unexpected(line))?;
            if bytes > 0 {
                held.items += 1;
                held.bytes += (KEY_BYTES + bytes) as u64;
            }
            Ok(())
        })?;
        Ok(held)
    }

    /// Sends what `put` makes of each request, a few bursts ahead of the replies of one line, which `take` gets.
    fn pipeline<R>(
        &mut self,
        mut requests: impl Iterator<Item = R>,
        deadline: Option<Deadline>,
        put: impl Fn(&mut Self, R),
        mut take: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<()> {
        let mut bursts = VecDeque::new();
        loop {
            let is_over = deadline.is_some_and(Deadline::has_passed);
            let mut burst = 0;
            while !is_over && burst < BURST_REQUESTS_MAX && self.out.len() < BURST_BYTES_MAX {
                let Some(request) = requests.next() else { break };
                put(self, request);
                burst += 1;
            }
            if burst > 0 {
                self.send()?;
                bursts.push_back(burst);
            }
            if burst == 0 || bursts.len() >= BURSTS_MAX {
                let Some(oldest) = bursts.pop_front() else { return Ok(()) };
                for _ in 0..oldest {
                    take(self.client.try_line()?)?;
                }
            }
        }
    }

    /// One step of a read-through: first sets what the step before has missed, then gets `keys`, in one go, since a
    /// connection's commands are done in their order. Appends the keys that are not held, each once, to `missed`, and
    /// gives the number of hits and the answers of the sets.
    pub(crate) fn read_through(
        &mut self,
        keys: &[u32],
        sizes: Sizes,
        sets: &[u32],
        missed: &mut Vec<u32>,
    ) -> Result<(u64, Stored)> {
        for key in sets.iter().map(|key| u64::from(*key)) {
            self.put_set(Store { key, bytes: sizes.of(key), seconds: 0 });
        }
        // One get of many keys: an old memcached makes a system call for each of many gets.
        self.out.extend_from_slice(b"get");
        for key in keys {
            self.out.push(b' ');
            put_key(&mut self.out, u64::from(*key));
        }
        self.out.extend_from_slice(b"\r\n");
        self.send()?;
        let mut stored = Stored::default();
        for _ in sets {
            stored.writes += 1;
            stored.refused += u64::from(self.client.try_line()? != b"STORED");
        }
        let (mut hits, mut requested) = (0, keys.iter());
        while let Some((found, bytes)) = skip_value(&mut self.client)? {
            // Values come in the order of the keys: those passed over are not held.
            loop {
                match requested.next() {
                    Some(key) if u64::from(*key) == found => break,
                    Some(key) => miss(*key, missed),
                    None => return Err(Error::other(format!("key {found} was not requested, or not there"))),
                }
            }
            if bytes != sizes.of(found) {
                return Err(Error::other(format!("key {found}: a value of {bytes} bytes was not set")));
            }
            hits += 1;
        }
        requested.for_each(|key| miss(*key, missed));
        Ok((hits, stored))
    }

    /// Sends the requests in bursts, and returns whether each has succeeded.
    pub(crate) fn exchange(&mut self, requests: &[Request]) -> Result<Vec<bool>> {
        let mut outcomes = Vec::with_capacity(requests.len());
        for (at, request) in requests.iter().enumerate() {
            request.put(&mut self.out);

            let burst = &requests[outcomes.len()..=at];
            let is_full = burst.len() >= BURST_REQUESTS_MAX || self.out.len() >= BURST_BYTES_MAX;
            if !is_full && at + 1 < requests.len() {
                continue;
            }

            self.send()?;
            for request in burst {
                outcomes.push(self.outcome(*request)?);
            }
        }
        Ok(outcomes)
    }

    /// Sends one `get` for keys of any form. [`Self::missing`] reads its reply.
    pub(crate) fn send_get(&mut self, keys: &[&str]) -> Result<()> {
        write!(self.out, "get {}\r\n", keys.join(" "))?;
        self.send()
    }

    /// Returns the positions of the keys that have missed, or `None` if the reply is a `SERVER_ERROR`.
    pub(crate) fn missing(&mut self, keys: &[&str]) -> Result<Option<Vec<usize>>> {
        // A proxy does not keep the order of the keys.
        let mut has_hit: BTreeMap<&[u8], bool> = keys.iter().map(|key| (key.as_bytes(), false)).collect();
        loop {
            let line = self.client.try_line()?;
            if line == b"END" {
                return Ok(Some((0..keys.len()).filter(|at| !has_hit[keys[*at].as_bytes()]).collect()));
            }
            if line.starts_with(b"SERVER_ERROR") {
                return Ok(None);
            }

            let (key, bytes) = key_and_length(line).ok_or_else(|| unexpected(line))?;
            *has_hit.get_mut(key).ok_or_else(|| unexpected(line))? = true;
            self.client.skip_block(bytes)?;
        }
    }

    /// Pipelines the writes that `put` encodes, and returns how many were answered with `SERVER_ERROR`.
    pub(crate) fn write_each<W>(
        &mut self,
        writes: impl Iterator<Item = W>,
        put: impl Fn(&mut Vec<u8>, W),
    ) -> Result<u64> {
        let mut refused = 0;
        let put = |client: &mut Self, write| put(&mut client.out, write);
        self.pipeline(writes, None, put, |line| {
            match line {
                b"STORED" | b"NOT_STORED" | b"DELETED" | b"NOT_FOUND" | b"HD" | b"NS" => {}
                _ if line.starts_with(b"SERVER_ERROR") => refused += 1,
                _ => return Err(unexpected(line)),
            }
            Ok(())
        })?;
        Ok(refused)
    }

    /// Reads the reply to a request.
    fn outcome(&mut self, request: Request) -> Result<bool> {
        if request.command != Command::Get {
            let line = self.client.try_line()?;
            return request.command.has_succeeded(line).ok_or_else(|| unexpected(line));
        }

        let Some((key, _)) = skip_value(&mut self.client)? else { return Ok(false) };
        if key != request.key || skip_value(&mut self.client)?.is_some() {
            return Err(Error::other(format!("a get of key {} was answered with another", request.key)));
        }
        Ok(true)
    }

    fn put_set(&mut self, write: Store) {
        self.words.put_set(&mut self.out, write.key, write.seconds, &self.value[..write.bytes]);
    }

    fn send(&mut self) -> Result<()> {
        self.client.try_send(&self.out)?;
        self.out.clear();
        Ok(())
    }
}

/// Reads the next value of a get's reply, and returns its key's number and its length. Returns nothing at the end.
fn skip_value(client: &mut Client<impl Read + Write>) -> Result<Option<(u64, usize)>> {
    let line = client.try_line()?;
    if line == b"END" {
        return Ok(None);
    }

    let (key, bytes) = key_and_length(line).ok_or_else(|| unexpected(line))?;
    let key = key_number(key).ok_or_else(|| unexpected(line))?;
    client.skip_block(bytes)?;
    Ok(Some((key, bytes)))
}

fn miss(key: u32, missed: &mut Vec<u32>) {
    if !missed.contains(&key) {
        missed.push(key);
    }
}

/// Parses `VALUE <key> <flags> <bytes>`.
fn key_and_length(line: &[u8]) -> Option<(&[u8], usize)> {
    let mut words = line.strip_prefix(b"VALUE ")?.split(|byte| *byte == b' ');
    let key = words.next()?;
    Some((key, words.nth(1).and_then(decimal)?))
}

fn unexpected(line: &[u8]) -> Error {
    Error::other(format!("unexpected answer: {}", String::from_utf8_lossy(line)))
}

#[cfg(test)]
mod tests {
    use std::io::{Cursor, Read, Write};
    use std::net::{Ipv4Addr, TcpListener};

    use super::{Client, Held, Pipeline, Store, Stored, skip_value};
    use crate::items::Sizes;
    use crate::protocols::ServerProtocol;
    use crate::requests::{Command, Request, Value};
    use memring_launcher::clock::Deadline;

    #[test]
    fn what_is_not_an_answer_to_a_get_is_an_error_that_quotes_it() {
        for line in ["SERVER_ERROR out of memory", "VALUE other:9 0 12", "VALUE side-by-side:00000000000000009 0"] {
            let mut client = Client::new(Cursor::new(format!("{line}\r\n").into_bytes()));
            let error = skip_value(&mut client).expect_err("no answer");
            assert!(error.to_string().contains(line), "{error}");
        }
    }

    /// A client of a server that takes `request` and answers `answer`.
    fn against<T>(request: &str, answer: &str, call: impl FnOnce(&mut Pipeline) -> T) -> T {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().expect("the client comes");
                let mut found = vec![0; request.len()];
                stream.read_exact(&mut found).expect("the client sends a request");
                assert_eq!(String::from_utf8_lossy(&found), request);
                stream.write_all(answer.as_bytes()).expect("the client listens");
            });
            call(&mut Pipeline::new(Client::open(address), ServerProtocol::Memcached, 100))
        })
    }

    fn soon() -> Deadline {
        Deadline::after(std::time::Duration::from_secs(60))
    }

    #[test]
    fn each_command_of_an_exchange_gets_its_own_outcome() {
        let value = Value { bytes: 2, seconds: 9 };
        let commands =
            [Command::Get, Command::Get, Command::Add(value), Command::Incr, Command::Touch, Command::Delete];
        let requests = commands.map(|command| Request { key: 1, command });

        let key = "side-by-side:00000000000000001";
        let request = format!(
            "get {key}\r\nget {key}\r\nadd {key} 0 9 2\r\n00\r\nincr {key} 1\r\ntouch {key} 3600\r\ndelete {key}\r\n"
        );
        let answer = format!("END\r\nVALUE {key} 0 1\r\n0\r\nEND\r\nNOT_STORED\r\n1\r\nTOUCHED\r\nNOT_FOUND\r\n");

        let outcomes = against(&request, &answer, |client| client.exchange(&requests));
        assert_eq!(outcomes.expect("all are answered"), [false, true, false, true, true, false]);
    }

    #[test]
    fn values_may_come_in_any_order_and_a_repeated_key_misses_at_each_of_its_positions() {
        let keys = ["a", "b", "a", "b", "c"];
        let get = |client: &mut Pipeline| client.send_get(&keys).and_then(|()| client.missing(&keys));
        let missed = |answer| against("get a b a b c\r\n", answer, get);

        let answer = "VALUE c 0 1\r\nv\r\nVALUE b 0 1\r\nv\r\nVALUE b 0 1\r\nv\r\nEND\r\n";
        assert_eq!(missed(answer).expect("an answer"), Some(vec![0, 2]));
        assert_eq!(missed("SERVER_ERROR Connection refused\r\n").expect("an answer"), None);
        assert!(missed("VALUE d 0 1\r\nv\r\nEND\r\n").is_err());
    }

    #[test]
    fn only_stored_counts_as_stored() {
        let request =
            "set side-by-side:00000000000000001 0 0 1\r\nv\r\nset side-by-side:00000000000000002 0 9 2\r\nvv\r\n";
        let writes = [Store { key: 1, bytes: 1, seconds: 0 }, Store { key: 2, bytes: 2, seconds: 9 }];
        let answer = "STORED\r\nSERVER_ERROR out of memory storing object\r\n";
        let stored = against(request, answer, |client| client.store(writes.into_iter(), soon()));
        assert_eq!(stored.expect("both are answered"), Stored { writes: 2, refused: 1 });
    }

    #[test]
    fn what_is_held_is_counted_with_its_keys_and_a_miss_is_not() {
        let request: String = (7..10).map(|key| format!("mg side-by-side:{key:017} s\r\n")).collect();
        let held = against(&request, "HD s100\r\nEN\r\nHD s5\r\n", |client| client.held(7..10));
        assert_eq!(held.expect("all are answered"), Held { items: 2, bytes: 2 * 30 + 105 });
    }

    #[test]
    fn a_step_sets_what_was_missed_before_it_gets_and_counts_each_missed_key_once() {
        let key = |number| format!("side-by-side:{number:017}");
        let request = format!("set {} 0 0 2\r\nvv\r\nget {} {} {} {}\r\n", key(4), key(5), key(6), key(5), key(7));
        let answer = format!("STORED\r\nVALUE {} 0 2\r\nvv\r\nEND\r\n", key(6));
        let mut missed = Vec::new();
        let step =
            against(&request, &answer, |client| client.read_through(&[5, 6, 5, 7], Sizes::Fixed(2), &[4], &mut missed));
        assert_eq!(step.expect("all are answered"), (1, Stored { writes: 1, refused: 0 }));
        assert_eq!(missed, [5, 7]);
    }
}
