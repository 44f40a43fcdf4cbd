//! A blocking client that sends requests as they are given, and reads replies as lines and data blocks.
//!
//! The methods of this file return errors, for clients that expect faults. Those of `asserting.rs` panic instead.
//! [`Read`], [`BufRead`] and [`Write`] give access to the bytes.

mod asserting;

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Longer than any reply takes on a busy machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

const DEFAULT_BUFFER_BYTES: usize = 8 << 10;

/// The longest line that a test expects.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// A connection to a server, by default over TCP.
#[derive(Debug)]
pub struct Client<S = TcpStream> {
    reader: BufReader<S>,
    /// The last line, which is kept so that benchmarks read without allocating.
    line: Vec<u8>,
}

/// How the end of a reply is recognised.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Framing {
    /// The reply is one line, and its data block if it has one.
    Single,
    /// The reply ends with the line END, or with an error.
    UntilEnd,
}

/// The first line of a reply, and its data block.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reply {
    /// The line without CR LF.
    pub line: String,
    /// The block, if the line announced one.
    pub block: Option<Vec<u8>>,
}

/// The reply to a `stats` command.
#[derive(Debug)]
pub struct Stats(pub BTreeMap<String, String>);

impl Client {
    /// Connects with the default timeout.
    pub fn connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        Self::over_tcp(TcpStream::connect(address)?, DEFAULT_TIMEOUT)
    }

    /// Uses a connected socket. Each read and each write may take `timeout`.
    pub fn over_tcp(stream: TcpStream, timeout: Duration) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self::new(stream))
    }
}

impl<S: Read + Write> Client<S> {
    /// Uses any stream as it is.
    pub fn new(stream: S) -> Self {
        Self { reader: BufReader::with_capacity(DEFAULT_BUFFER_BYTES, stream), line: Vec::new() }
    }

    /// Reads up to so many bytes with each system call.
    pub fn with_buffer(self, bytes: usize) -> Self {
        Self { reader: BufReader::with_capacity(bytes, self.into_socket()), line: Vec::new() }
    }

    /// Returns the stream, for its options. Reading from it would skip the buffered bytes.
    pub fn socket(&self) -> &S {
        self.reader.get_ref()
    }

    /// Returns the stream. All received bytes must have been read.
    pub fn into_socket(self) -> S {
        assert!(self.reader.buffer().is_empty(), "unread: {}", self.reader.buffer().escape_ascii());
        self.reader.into_inner()
    }

    /// Sends requests.
    pub fn try_send(&mut self, requests: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_all(requests.as_ref())
    }

    /// Sends one request, which lacks its last CR LF, and reads its reply.
    pub fn try_request(&mut self, request: &str, framing: Framing) -> io::Result<Reply> {
        self.try_send(format!("{request}\r\n"))?;
        self.try_reply(framing)
    }

    /// Reads the next reply. If it has several values, returns the first.
    pub fn try_reply(&mut self, framing: Framing) -> io::Result<Reply> {
        let first = self.line_with_block()?;
        if framing == Framing::UntilEnd && !ends_list(&first.line) {
            while !ends_list(&self.line_with_block()?.line) {}
        }
        Ok(first)
    }

    /// Sends a request and returns the lines of its reply, without the final END.
    pub fn try_list(&mut self, request: &str) -> io::Result<Vec<String>> {
        self.try_send(format!("{request}\r\n"))?;

        let mut lines = Vec::new();
        loop {
            match self.text_line()? {
                line if line == "END" => return Ok(lines),
                line if ends_list(&line) => return Err(io::Error::other(format!("{request}: {line}"))),
                line => lines.push(line),
            }
        }
    }

    /// Sends a command such as `stats slabs`, and returns its reply.
    pub fn try_stats(&mut self, command: &str) -> io::Result<Stats> {
        let lines = self.try_list(command)?;
        let pairs = lines.iter().filter_map(|line| line.strip_prefix("STAT ")?.split_once(' '));
        Ok(Stats(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()))
    }

    /// Reads a line that must end with CR LF, and returns it without them.
    pub fn try_line(&mut self) -> io::Result<&[u8]> {
        self.terminated_line()?.strip_suffix(b"\r\n").ok_or_else(|| malformed("a line ends in a bare LF"))
    }

    /// Discards a data block of so many bytes, and its CR LF.
    pub fn skip_block(&mut self, bytes: usize) -> io::Result<()> {
        let mut left = bytes + 2;
        while left > 0 {
            let skipped = self.reader.fill_buf()?.len().min(left);
            if skipped == 0 {
                return Err(closed());
            }

            self.reader.consume(skipped);
            left -= skipped;
        }
        Ok(())
    }

    /// Reads a byte, and returns whether the server has closed the connection instead of sending one.
    pub fn is_closed(&mut self) -> io::Result<bool> {
        self.read(&mut [0]).map(|count| count == 0)
    }

    fn line_with_block(&mut self) -> io::Result<Reply> {
        let line = self.text_line()?;
        let mut words = line.split(' ');
        let size = match words.next() {
            Some("VA") => words.next(),
            Some("VALUE") => words.nth(2),
            _ => return Ok(Reply { line, block: None }),
        };
        let size: usize = size.and_then(|size| size.parse().ok()).ok_or_else(|| malformed(&line))?;

        let mut block = vec![0; size + 2];
        self.reader.read_exact(&mut block)?;
        if !block.ends_with(b"\r\n") {
            return Err(malformed(&format!("{line}: its block does not end where it should")));
        }

        block.truncate(size);
        Ok(Reply { line, block: Some(block) })
    }

    /// The lines of `watch` and of `lru_crawler metadump` end with a bare LF.
    fn text_line(&mut self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(self.terminated_line()?).trim_end_matches(['\r', '\n']).to_owned())
    }

    fn terminated_line(&mut self) -> io::Result<&[u8]> {
        self.line.clear();
        (&mut self.reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line)?;
        if self.line.ends_with(b"\n") { Ok(&self.line) } else { Err(closed()) }
    }
}

impl<S: Read> Read for Client<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer)
    }
}

impl<S: Read> BufRead for Client<S> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.reader.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.reader.consume(bytes);
    }
}

impl<S: Write> Write for Client<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reader.get_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.reader.get_mut().flush()
    }
}

impl Reply {
    /// The words of the line.
    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.line.split(' ')
    }

    /// Whether the reply is a server error, which leaves the command in doubt.
    pub fn is_in_doubt(&self) -> bool {
        self.line.starts_with("SERVER_ERROR")
    }
}

impl Stats {
    /// Returns a statistic that must be a number.
    pub fn number(&self, name: &str) -> io::Result<u64> {
        let number = self.0.get(name).and_then(|value| value.parse().ok());
        number.ok_or_else(|| io::Error::other(format!("no number {name} in {:?}", self.0)))
    }
}

/// Whether a line is the last one of a reply that ends with END.
fn ends_list(line: &str) -> bool {
    line == "END" || ["SERVER_ERROR", "CLIENT_ERROR", "ERROR", "BUSY"].iter().any(|error| line.starts_with(error))
}

fn malformed(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the server has closed the connection")
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::{Client, Framing};

    /// A client that receives these bytes three at a time.
    fn receiving(bytes: &str) -> Client<VecDeque<u8>> {
        Client::new(VecDeque::from(bytes.as_bytes().to_vec())).with_buffer(3)
    }

    #[test]
    fn replies_are_read_however_they_are_cut() {
        let value = "VALUE k 0 12\r\nEND\r\nVALUE 5\r\nEND\r\n";
        let mut client = receiving(&format!("{value}{value}STORED\r\n"));

        let reply = client.try_reply(Framing::UntilEnd).expect("a value");
        assert_eq!((reply.line.as_str(), reply.block), ("VALUE k 0 12", Some(b"END\r\nVALUE 5".to_vec())));

        assert_eq!(client.try_line().expect("a line"), b"VALUE k 0 12");
        client.skip_block(12).expect("a block");
        assert_eq!(client.try_line().expect("a line"), b"END");
        assert_eq!(client.try_line().expect("a line"), b"STORED");
        assert!(client.try_line().is_err(), "the stream has ended");
    }

    #[test]
    fn a_block_that_is_cut_off_or_too_long_is_an_error() {
        assert!(receiving("abc").skip_block(2).is_err());
        assert!(receiving("VA 2\r\nabc\r\n").try_reply(Framing::Single).is_err());
    }
}
