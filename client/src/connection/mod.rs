//! One connection to one server: it sends requests and reads their answers in order, with a deadline and limited
//! buffers.

mod commands;
pub(crate) mod dump;

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_protocol::text::{ReplyStep, parse_reply};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::timeout;

use crate::error::{Error, timed_out};
use crate::transport::access::Access;
use crate::transport::login::Login;
use crate::transport::negotiate::{self, Protocol};
use crate::transport::stream::Stream;
use crate::wire::READ_BYTES;
use crate::wire::answer::{Answer, AnswerForm, PartialAnswer};
use crate::wire::binary::{self, BinaryPipeline};
use crate::wire::pipeline::Pipeline;

/// A buffer that a call has made larger than this is freed after the call.
const IDLE_BUFFER_BYTES_MAX: usize = 256 * 1024;

/// The limits of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// How long a call, or connecting, may take. 1 s: far above any healthy answer, and shorter than a user would wait.
    pub deadline: Duration,
    /// Bytes of all requests of one call. 64 MiB.
    pub request_bytes_max: usize,
    /// Bytes of all answers to one call. 64 MiB.
    pub answer_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(1),
            request_bytes_max: 64 * 1024 * 1024,
            answer_bytes_max: 64 * 1024 * 1024,
        }
    }
}

/// A connection to one server. Calls take `&mut self`, so there is one at a time. A [`Pipeline`] sends several requests
/// at once.
///
/// After an error that leaves replies on their way (a missed deadline, a broken or invalid answer), and after a call
/// whose future was dropped, every later call fails with [`Error::OutOfStep`]: connect again.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    /// The server's name as given, or its address.
    server: String,
    protocol: Protocol,
    received: BytesMut,
    limits: Limits,
    /// Every reply so far belonged to its request.
    in_step: bool,
    /// Kept only to reuse its allocation.
    requests: Pipeline,
}

impl Connection {
    /// Connects with the default [`Limits`].
    pub async fn connect(addr: impl ToSocketAddrs) -> Result<Self, Error> {
        Self::connect_with(addr, Limits::default()).await
    }

    /// Connects to the first of the addresses that accepts, within the deadline.
    pub async fn connect_with(addr: impl ToSocketAddrs, limits: Limits) -> Result<Self, Error> {
        let mut server = String::new();
        let connect = async {
            let mut failure = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
            for address in lookup_host(addr).await? {
                server = address.to_string();
                match TcpStream::connect(address).await {
                    Ok(stream) => return Stream::of(stream),
                    Err(error) => failure = error,
                }
            }
            Err(failure)
        };
        let connected =
            timeout(limits.deadline, connect).await.unwrap_or_else(|_elapsed| Err(timed_out(limits.deadline)));
        match connected {
            Ok(stream) => Ok(Self::new(stream, Protocol::Text, server, limits)),
            Err(error) => Err(Error::Connect(error).of_server(&server)),
        }
    }

    /// Connects to a server by its name, as [`with_port`](crate::with_port) reads it, or by the path of its Unix
    /// socket. Logs in if the server requires it and a login is given. Each of the two may take as long as the
    /// deadline.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] also if the server does not accept the login.
    pub async fn open(server: &str, limits: Limits, login: Option<&Login>) -> Result<Self, Error> {
        Self::open_by(server, limits, &Access { login: login.cloned(), ..Access::default() }).await
    }

    /// Like [`Connection::open`], with a login and TLS, each if `access` has it. TLS may take as long as the deadline too.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if the server is not trusted or speaks no TLS.
    pub async fn open_by(server: &str, limits: Limits, access: &Access) -> Result<Self, Error> {
        let (stream, protocol) = if access.negotiates {
            negotiate::open_either(server, access, limits.deadline).await?
        } else {
            (negotiate::open_text(server, access, limits.deadline).await?, Protocol::Text)
        };
        Ok(Self::new(stream, protocol, server.to_owned(), limits))
    }

    /// Like [`Connection::open_by`], but always with the binary protocol, for [`Connection::run_binary`].
    ///
    /// # Errors
    ///
    /// [`Error::Closed`] or [`Error::Deadline`] if the server allows only the text protocol.
    pub async fn open_binary(server: &str, limits: Limits, access: &Access) -> Result<Self, Error> {
        let stream = negotiate::open_binary(server, access, limits.deadline).await?;
        Ok(Self::new(stream, Protocol::Binary, server.to_owned(), limits))
    }

    /// Uses the text protocol with a server in this process, such as a simulated one. `server` is its name in errors.
    pub fn in_memory(stream: DuplexStream, server: &str, limits: Limits) -> Self {
        Self::new(Stream::Memory(stream), Protocol::Text, server.to_owned(), limits)
    }

    fn new(stream: Stream, protocol: Protocol, server: String, limits: Limits) -> Self {
        Self { stream, server, protocol, received: BytesMut::new(), limits, in_step: true, requests: Pipeline::new() }
    }

    /// Whether it uses the binary protocol. Requests that this protocol lacks are then refused like unknown commands.
    pub fn is_binary(&self) -> bool {
        self.protocol == Protocol::Binary
    }

    /// Returns the stream and the server's name, for reading an answer with a special format. Returns `None` if replies
    /// are outstanding.
    pub(crate) fn into_stream(self) -> Option<(Stream, String, Limits)> {
        self.in_step.then_some((self.stream, self.server, self.limits))
    }

    /// Whether another call can succeed. `false` after an error that leaves replies outstanding.
    pub fn is_in_step(&self) -> bool {
        self.in_step
    }

    /// Sends all requests and returns their answers in the same order. It sends and receives at the same time, so
    /// neither side waits for the other to read.
    ///
    /// A refused or failed request is an answer here and not an error, because the other requests have answers too.
    pub async fn run(&mut self, pipeline: &Pipeline) -> Result<Vec<Answer>, Error> {
        match self.protocol {
            Protocol::Text => self.send(Requests::Text(pipeline)).await,
            Protocol::Binary => self.send(Requests::Binary(&BinaryPipeline::translate(pipeline))).await,
        }
    }

    /// Like [`Connection::run`], for a connection from [`Connection::open_binary`].
    pub async fn run_binary(&mut self, pipeline: &BinaryPipeline) -> Result<Vec<Answer>, Error> {
        match self.protocol {
            Protocol::Text => Err(Error::InvalidRequest("binary requests on a text connection")),
            Protocol::Binary => self.send(Requests::Binary(pipeline)).await,
        }
    }

    async fn send(&mut self, pipeline: Requests<'_>) -> Result<Vec<Answer>, Error> {
        let bytes = pipeline.bytes().len();
        if bytes > self.limits.request_bytes_max {
            return Err(Error::RequestTooLarge { bytes, bytes_max: self.limits.request_bytes_max });
        }
        // If this future is dropped early, the connection stays out of step.
        if !std::mem::replace(&mut self.in_step, false) {
            return Err(Error::OutOfStep);
        }
        let (received, limits) = (&mut self.received, self.limits);
        let answers = match &mut self.stream {
            Stream::Tcp(stream) => exchange(stream.split(), pipeline, received, limits).await,
            Stream::Tls(stream) => exchange(tokio::io::split(stream), pipeline, received, limits).await,
            Stream::Memory(stream) => exchange(tokio::io::split(stream), pipeline, received, limits).await,
            #[cfg(unix)]
            Stream::Unix(stream) => exchange(stream.split(), pipeline, received, limits).await,
        };
        let answers = answers.map_err(|error| error.of_server(&self.server))?;
        if !self.received.is_empty() {
            return Err(Error::OutOfProtocol("more answers than requests".to_owned()));
        }
        if self.received.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.received = BytesMut::new();
        }
        self.in_step = true;
        Ok(answers)
    }

    /// Sends one request. `read` turns the answer into the result. It gives back an answer of the wrong kind, which
    /// means that replies and requests no longer match.
    pub(crate) async fn call<T>(
        &mut self,
        add: impl FnOnce(&mut Pipeline) -> Result<(), Error>,
        read: impl FnOnce(Answer) -> Result<T, Answer>,
    ) -> Result<T, Error> {
        let mut requests = std::mem::take(&mut self.requests);
        add(&mut requests)?;
        let answers = self.run(&requests).await;
        if requests.capacity() <= IDLE_BUFFER_BYTES_MAX {
            requests.clear();
            self.requests = requests;
        }
        let unexpected = match answers?.pop() {
            Some(Answer::Refused(text)) => return Err(Error::Refused(text)),
            Some(Answer::Failed(text)) => return Err(Error::Failed(text)),
            Some(answer) => match read(answer) {
                Ok(result) => return Ok(result),
                Err(answer) => format!("{answer:?} does not answer the request"),
            },
            None => "no answer".to_owned(),
        };
        self.in_step = false;
        Err(Error::OutOfProtocol(unexpected))
    }
}

/// Requests in either protocol.
#[derive(Clone, Copy)]
enum Requests<'a> {
    Text(&'a Pipeline),
    Binary(&'a BinaryPipeline),
}

impl<'a> Requests<'a> {
    fn bytes(self) -> &'a [u8] {
        match self {
            Self::Text(pipeline) => pipeline.bytes(),
            Self::Binary(pipeline) => pipeline.bytes(),
        }
    }
}

/// Sends requests and receives their answers at the same time, within the deadline.
async fn exchange(
    (mut reader, mut writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    pipeline: Requests<'_>,
    received: &mut BytesMut,
    limits: Limits,
) -> Result<Vec<Answer>, Error> {
    let send = async {
        writer.write_all(pipeline.bytes()).await.map_err(Error::Broken)?;
        writer.flush().await.map_err(Error::Broken)
    };
    let receive = async {
        match pipeline {
            Requests::Text(text) => receive(&mut reader, received, text.expected(), limits.answer_bytes_max).await,
            Requests::Binary(binary) => binary::receive(&mut reader, received, binary, limits.answer_bytes_max).await,
        }
    };
    let both = async { tokio::try_join!(send, receive) };
    let ((), answers) = timeout(limits.deadline, both).await.map_err(|_| Error::Deadline(limits.deadline))??;
    Ok(answers)
}

/// Reads one answer for each of `expected`, at most `bytes_max` bytes in all.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
    expected: &[AnswerForm],
    bytes_max: usize,
) -> Result<Vec<Answer>, Error> {
    let mut answers = Vec::with_capacity(expected.len());
    let mut taken = 0;
    for &expected in expected {
        let mut partial = PartialAnswer::new(expected);
        let answer = loop {
            match parse_reply(received) {
                ReplyStep::Reply { consumed, reply } => {
                    let answer = partial.take(reply)?;
                    taken += consumed;
                    received.advance(consumed);
                    if let Some(answer) = answer {
                        break answer;
                    }
                }
                ReplyStep::Incomplete { needed } => {
                    let bytes = taken + needed;
                    if bytes > bytes_max {
                        return Err(Error::AnswerTooLarge { bytes, bytes_max });
                    }
                    // Reserve capacity for the announced value, or for a few small replies.
                    received.reserve((needed - received.len()).max(READ_BYTES));
                    if reader.read_buf(received).await.map_err(Error::Broken)? == 0 {
                        return Err(Error::unanswered(received));
                    }
                }
                ReplyStep::Malformed => {
                    let start = &received[..received.len().min(60)];
                    return Err(Error::OutOfProtocol(start.escape_ascii().to_string()));
                }
            }
        };
        answers.push(answer);
    }
    Ok(answers)
}
