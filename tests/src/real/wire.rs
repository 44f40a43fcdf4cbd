//! A blocking client connection that sends requests and reads replies as lines and data blocks, without interpreting
//! them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// How long a client waits for a reply: longer than any node retries, and than any pause of a node.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(7);

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The longest line that these tests expect.
const LINE_BYTES_MAX: u64 = 64 * 1024;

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
pub struct WireReply {
    /// The line without CR LF.
    pub line: String,
    /// The block, if the line announced one.
    pub block: Option<Vec<u8>>,
}

impl WireReply {
    /// The words of the line.
    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.line.split(' ')
    }

    /// Whether the reply is a server error, which leaves the command in doubt.
    pub fn is_in_doubt(&self) -> bool {
        self.line.starts_with("SERVER_ERROR")
    }
}

/// A blocking connection to a node's client port.
#[derive(Debug)]
pub struct Wire(BufReader<TcpStream>);

impl Wire {
    /// Connects with timeouts for connecting, reading and writing.
    pub fn connect(to: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&to, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Self(BufReader::with_capacity(64 * 1024, stream)))
    }

    /// Sends requests.
    pub fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.0.get_mut().write_all(requests)
    }

    /// Sends one request and reads its reply.
    pub fn request(&mut self, line: &str, framing: Framing) -> io::Result<WireReply> {
        self.send(format!("{line}\r\n").as_bytes())?;
        self.read(framing)
    }

    /// Reads the next reply. If it has several values, returns the first.
    pub fn read(&mut self, framing: Framing) -> io::Result<WireReply> {
        let first = self.read_one()?;
        if framing == Framing::UntilEnd && has_more(&first) {
            while has_more(&self.read_one()?) {}
        }
        Ok(first)
    }

    /// Sends a request and returns the lines of its reply, without the final END.
    pub fn lines(&mut self, request: &str) -> io::Result<Vec<String>> {
        self.send(format!("{request}\r\n").as_bytes())?;
        let mut lines = Vec::new();
        loop {
            let line = self.line()?;
            if !has_more(&WireReply { line: line.clone(), block: None }) {
                return if line == "END" { Ok(lines) } else { Err(io::Error::other(format!("{request}: {line}"))) };
            }
            lines.push(line);
        }
    }

    fn read_one(&mut self) -> io::Result<WireReply> {
        let line = self.line()?;
        let mut words = line.split(' ');
        let size = match words.next() {
            Some("VA") => words.next(),
            Some("VALUE") => words.nth(2),
            _ => return Ok(WireReply { line, block: None }),
        };
        let size: usize = size.and_then(|size| size.parse().ok()).ok_or_else(|| io::Error::other(line.clone()))?;
        let mut block = vec![0; size + 2];
        self.0.read_exact(&mut block)?;
        if !block.ends_with(b"\r\n") {
            return Err(io::Error::other(format!("{line}: its block does not end where it should")));
        }
        block.truncate(size);
        Ok(WireReply { line, block: Some(block) })
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        (&mut self.0).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(String::from_utf8_lossy(&line).trim_end_matches(['\r', '\n']).to_owned())
    }
}

/// Whether more lines of the same reply follow.
fn has_more(reply: &WireReply) -> bool {
    let errors = ["SERVER_ERROR", "CLIENT_ERROR", "ERROR", "BUSY"];
    reply.line != "END" && !errors.iter().any(|error| reply.line.starts_with(error))
}
