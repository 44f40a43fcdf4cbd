//! The items of a drill, and a connection that checks the replies.

use std::io::{Error, ErrorKind, Result};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Duration;

use memring_launcher::Client;
use memring_launcher::client::{Framing, Reply};

use crate::random::hash;

/// A time to live that outlasts a run.
pub(super) const LONG_TTL_S: u64 = 24 * 3600;

/// A request without a reply after this time has failed.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

const KEY_BYTES: usize = 36;

/// What docs/sizing.md adds to each item.
const METADATA_BYTES: usize = 43;

/// One connection for each worker.
const FILL_CONNECTIONS: usize = 4;

/// Sets in one pipeline: enough to make system calls cheap, and too few to cause a long step.
const FILL_BATCH: usize = 128;

/// Numbered items. The number decides the key and the value, so that every hit can be checked.
#[derive(Clone, Copy)]
pub(super) struct Items {
    pub(super) count: u64,
    value_bytes: &'static [usize],
}

impl Items {
    /// Returns a twentieth more items than a node holds. Each of the lengths is equally likely.
    pub(super) fn filling(cap_mib: u64, value_bytes: &'static [usize]) -> Self {
        let mean_bytes = KEY_BYTES + METADATA_BYTES + value_bytes.iter().sum::<usize>() / value_bytes.len();
        Self { count: (cap_mib << 20) / mean_bytes as u64 * 21 / 20, value_bytes }
    }

    pub(super) fn key(number: u64) -> String {
        format!("{number:0KEY_BYTES$}")
    }

    /// Returns a storage command such as `set`, with its value.
    pub(super) fn store(self, verb: &str, number: u64, exptime: u64) -> String {
        let value = self.value(number);
        format!("{verb} {} 0 {exptime} {}\r\n{value}\r\n", Self::key(number), value.len())
    }

    /// Stores these items as fast as the server takes them. Returns the errors that it has answered.
    pub(super) fn fill(self, address: SocketAddr, numbers: Range<u64>, exptime: u64) -> Result<Vec<String>> {
        let fill_part = |part: usize| {
            let mut client = Checker::connect(address, self)?;
            let mut errors = Vec::new();

            for first in numbers.clone().step_by(FILL_BATCH).skip(part).step_by(FILL_CONNECTIONS) {
                let batch = first..numbers.end.min(first + FILL_BATCH as u64);
                client.send(&batch.clone().map(|number| self.store("set", number, exptime)).collect::<String>())?;
                for _ in batch {
                    match client.read_reply() {
                        Err(error) if is_wrong_reply(&error) => errors.push(format!("bulk set: {error}")),
                        other => other?,
                    }
                }
            }
            Ok(errors)
        };

        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..FILL_CONNECTIONS).map(|part| scope.spawn(move || fill_part(part))).collect();
            let errors: Result<Vec<_>> = threads.into_iter().map(|thread| thread.join().expect("no panic")).collect();
            Ok(errors?.concat())
        })
    }

    fn value(self, number: u64) -> String {
        let bytes = self.value_bytes[hash(number) as usize % self.value_bytes.len()];
        let mut value = format!("{number:16x}").repeat(bytes.div_ceil(16));
        value.truncate(bytes);
        value
    }
}

/// A client that checks each value against its key.
pub(super) struct Checker {
    client: Client,
    items: Items,
}

impl Checker {
    pub(super) fn connect(address: SocketAddr, items: Items) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, REPLY_TIMEOUT)?;
        Ok(Self { client: Client::over_tcp(stream, REPLY_TIMEOUT)?, items })
    }

    /// Sends one request. Fails if the reply is an error or has a wrong value.
    pub(super) fn call(&mut self, request: &str) -> Result<()> {
        self.send(request)?;
        self.read_reply()
    }

    pub(super) fn send(&mut self, requests: &str) -> Result<()> {
        self.client.try_send(requests)
    }

    fn read_reply(&mut self) -> Result<()> {
        loop {
            let reply = self.client.try_reply(Framing::Single)?;

            match reply.line.as_str() {
                "STORED" | "END" | "NOT_STORED" | "DELETED" | "TOUCHED" | "NOT_FOUND" | "OK" | "RESET" => return Ok(()),
                _ if self.is_right_value(&reply) => {}
                _ => return Err(Error::new(ErrorKind::InvalidData, reply.line)),
            }
        }
    }

    fn is_right_value(&self, reply: &Reply) -> bool {
        let key = reply.line.strip_prefix("VALUE ").and_then(|rest| rest.split_once(" 0 ")?.0.parse().ok());
        key.is_some_and(|key| reply.block.as_deref() == Some(self.items.value(key).as_bytes()))
    }
}

/// Whether the server has answered wrongly, as opposed to a connection that has failed.
pub(super) fn is_wrong_reply(error: &Error) -> bool {
    error.kind() == ErrorKind::InvalidData
}
