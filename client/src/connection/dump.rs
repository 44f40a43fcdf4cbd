//! Lists a server's items with `lru_crawler metadump`.
//!
//! A server sends the list as fast as it is read. memcached delays its own work while it waits for the reader, so read
//! quickly.

use std::io;

use bytes::{Bytes, BytesMut};
use memring_protocol::text::{REPLY_LINE_BYTES_MAX, uri_decoded};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::connection::{Connection, Limits};
use crate::error::Error;
use crate::transport::stream::Stream;
use crate::wire::pipeline::Pipeline;

/// The capacity to reserve before each read: enough for a few hundred lines.
const READ_BYTES: usize = 64 * 1024;

/// The commands to try, in order. Dumping by hash table misses fewer items, but older versions of memcached can only
/// dump the LRU.
const REQUESTS: [&[u8]; 2] = [b"lru_crawler metadump hash\r\n", b"lru_crawler metadump all\r\n"];

/// An item in a list, without its value.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listed {
    /// Its key, which may be binary.
    pub key: Bytes,
    /// When it expires, as a unix time; `None` for never.
    pub expires: Option<u64>,
    /// When it was last stored, read or touched, as a unix time.
    pub accessed: u64,
    /// The cas token. On one server, what is stored later has a greater one.
    pub cas: u64,
    /// The item's size in bytes, including its key and the server's metadata.
    pub bytes: u64,
}

/// The items of one server, one after the other.
#[derive(Debug)]
pub struct Dump {
    stream: Stream,
    server: String,
    received: BytesMut,
    /// The first line of the list, if the server sent no OK before it.
    first: Option<Bytes>,
    limits: Limits,
    is_finished: bool,
}

impl Connection {
    /// Lists all items of this server. A memring node lists its own copies, in the order of their partitions.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `BUSY` if memcached's crawler has other work, which happens now and then. Retry later.
    pub async fn dump(self) -> Result<Dump, Error> {
        if self.is_binary() {
            return Err(Error::InvalidRequest("the binary protocol cannot list keys"));
        }
        let (stream, server, limits) = self.into_stream().ok_or(Error::OutOfStep)?;
        let mut dump = Dump { stream, server, received: BytesMut::new(), first: None, limits, is_finished: false };
        let mut refused = String::new();
        for request in REQUESTS {
            dump.send(request).await.map_err(|error| Error::Broken(error).of_server(&dump.server))?;
            let line = dump.line().await?;
            // Older versions of memcached, such as 1.6.18, begin their list at once.
            let is_listed = &line[..] == b"END" || line.starts_with(b"key=");
            if is_listed || &line[..] == b"OK" {
                dump.first = is_listed.then_some(line);
                return Ok(dump);
            }
            if let Some(message) = line.strip_prefix(b"SERVER_ERROR ") {
                return Err(Error::Failed(String::from_utf8_lossy(message).into_owned()));
            }
            refused = String::from_utf8_lossy(&line).into_owned();
            if !line.starts_with(b"BADCLASS") {
                break;
            }
        }
        Err(Error::Refused(refused.strip_prefix("CLIENT_ERROR ").unwrap_or(&refused).to_owned()))
    }

    /// The lines before `END` of a `stats` command that does not answer with `STAT` lines: `cachedump` or `detail dump`.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if the server does not know the arguments, or does not list keys.
    pub async fn stats_lines(self, arguments: &str) -> Result<Vec<Bytes>, Error> {
        if self.is_binary() {
            return Err(Error::InvalidRequest("the binary protocol cannot list keys"));
        }
        let mut request = Pipeline::new();
        request.stats(arguments)?;
        let (stream, server, limits) = self.into_stream().ok_or(Error::OutOfStep)?;
        let mut dump = Dump { stream, server, received: BytesMut::new(), first: None, limits, is_finished: false };
        dump.send(&request.into_only().0).await.map_err(|error| Error::Broken(error).of_server(&dump.server))?;
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while bytes <= limits.answer_bytes_max {
            let line = dump.line().await?;
            let text = String::from_utf8_lossy(&line);
            match text.split_once(' ').unwrap_or((&text, "")) {
                ("END", _) => return Ok(lines),
                ("ERROR", "") => return Err(Error::Refused("ERROR".to_owned())),
                ("ERROR" | "CLIENT_ERROR", message) => return Err(Error::Refused(message.to_owned())),
                ("SERVER_ERROR", message) => return Err(Error::Failed(message.to_owned())),
                _ => bytes += size_of::<Bytes>() + line.len(),
            }
            lines.push(line);
        }
        Err(Error::OutOfProtocol(format!("a list of more than {} bytes", limits.answer_bytes_max)))
    }
}

impl Dump {
    /// Returns the next item, or `None` at the end of the list.
    ///
    /// # Errors
    ///
    /// [`Error::Failed`] if the server has aborted the list. Retry later.
    pub async fn next(&mut self) -> Result<Option<Listed>, Error> {
        if self.is_finished {
            return Ok(None);
        }
        let line = match self.first.take() {
            Some(line) => line,
            None => self.line().await?,
        };
        if &line[..] == b"END" {
            self.is_finished = true;
            return Ok(None);
        }
        if let Some(message) = line.strip_prefix(b"ERROR ") {
            return Err(Error::Failed(String::from_utf8_lossy(message).into_owned()));
        }
        let listed = Listed::parse(&line);
        listed.map(Some).ok_or_else(|| Error::OutOfProtocol(line[..line.len().min(60)].escape_ascii().to_string()))
    }

    async fn send(&mut self, request: &[u8]) -> io::Result<()> {
        self.stream.write_all(request).await?;
        self.stream.flush().await
    }

    /// The next line without its end.
    async fn line(&mut self) -> Result<Bytes, Error> {
        let mut scanned = 0;
        loop {
            if let Some(at) = self.received[scanned..].iter().position(|byte| *byte == b'\n') {
                let mut line = self.received.split_to(scanned + at + 1);
                line.truncate(scanned + at);
                if line.ends_with(b"\r") {
                    line.truncate(line.len() - 1);
                }
                return Ok(line.freeze());
            }
            scanned = self.received.len();
            if scanned > REPLY_LINE_BYTES_MAX {
                return Err(Error::OutOfProtocol(self.received[..60].escape_ascii().to_string()));
            }
            self.received.reserve(READ_BYTES);
            let read = timeout(self.limits.deadline, self.stream.read_buf(&mut self.received)).await;
            let read = read.map_err(|_elapsed| Error::Deadline(self.limits.deadline))?;
            if read.map_err(|error| Error::Broken(error).of_server(&self.server))? == 0 {
                return Err(Error::unanswered(&self.received));
            }
        }
    }
}

impl Listed {
    /// Reads `key=a%20b exp=-1 la=17 cas=3 fetch=no cls=1 size=65 flags=0 `. Other words are ignored.
    fn parse(line: &[u8]) -> Option<Self> {
        let (mut listed, mut has_expiry) = (Self::default(), false);
        for word in line.split(|byte| *byte == b' ').filter(|word| !word.is_empty()) {
            let equals = word.iter().position(|byte| *byte == b'=')?;
            let (name, value) = (&word[..equals], &word[equals + 1..]);
            let number = || std::str::from_utf8(value).ok()?.parse::<i64>().ok();
            let positive = || std::str::from_utf8(value).ok()?.parse::<u64>().ok();
            match name {
                b"key" => listed.key = uri_decoded(value)?.into(),
                b"exp" => (listed.expires, has_expiry) = (u64::try_from(number()?).ok(), true),
                b"la" => listed.accessed = positive()?,
                b"cas" => listed.cas = positive()?,
                b"size" => listed.bytes = positive()?,
                _ => {}
            }
        }
        (has_expiry && !listed.key.is_empty()).then_some(listed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_an_item() {
        let line = b"key=a%20%00%C3%BC exp=1700000000 la=1699999999 cas=7 fetch=yes cls=1 size=65 flags=9 ext_page=1 ";
        let listed = Listed {
            key: Bytes::from_static(b"a \0\xc3\xbc"),
            expires: Some(1_700_000_000),
            accessed: 1_699_999_999,
            cas: 7,
            bytes: 65,
        };
        assert_eq!(Listed::parse(line), Some(listed));
        assert_eq!(Listed::parse(b"key=a exp=-1 la=1").map(|listed| listed.expires), Some(None));
        for wrong in [&b""[..], b"key=a", b"key= exp=-1", b"key=%2 exp=-1", b"key=a exp=x", b"exp=-1", b"VALUE a 0 1"] {
            assert_eq!(Listed::parse(wrong), None, "{}", wrong.escape_ascii());
        }
    }
}
