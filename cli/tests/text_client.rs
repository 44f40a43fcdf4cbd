//! A connection that speaks the text protocol to a real node, and a ring of real nodes to use it on.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use serde_json::Value;

use crate::real::{Node, eventually, unused_port};

/// A buffered connection to a client port. It has no timeout unless one is set.
pub(crate) struct Connection(pub(crate) BufReader<TcpStream>);

impl Connection {
    pub(crate) fn open(address: impl ToSocketAddrs) -> Self {
        Self(BufReader::new(TcpStream::connect(address).expect("it listens")))
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        self.0.get_ref().set_read_timeout(Some(timeout)).expect("a socket");
        self
    }

    pub(crate) fn with_nodelay(self) -> Self {
        self.0.get_ref().set_nodelay(true).expect("a socket");
        self
    }

    pub(crate) fn send(&mut self, requests: impl AsRef<[u8]>) -> &mut Self {
        self.0.get_mut().write_all(requests.as_ref()).expect("sent");
        self
    }

    /// Reads a line with its terminator.
    pub(crate) fn raw_line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.0.read_line(&mut line).expect("answered") > 0, "the node has closed the connection");
        line
    }

    /// Reads a line without its terminator.
    pub(crate) fn line(&mut self) -> String {
        self.raw_line().trim_end().to_owned()
    }

    /// Reads lines until they end with `end`.
    pub(crate) fn read_through(&mut self, end: &str) -> Vec<u8> {
        let mut replies = Vec::new();
        while !replies.ends_with(end.as_bytes()) {
            assert!(
                self.0.read_until(b'\n', &mut replies).expect("answered") > 0,
                "closed after {}",
                replies.escape_ascii()
            );
        }
        replies
    }
}

/// Sends requests and `quit` on a new connection, and returns all replies.
pub(crate) fn send_and_quit(node: &Node, requests: &str) -> String {
    std::io::read_to_string(&mut Connection::open(&node.address).send(format!("{requests}quit\r\n")).0)
        .expect("answered")
}

pub(crate) struct TextClient(Connection);

impl TextClient {
    pub(crate) fn connect(address: &str) -> Self {
        Self(Connection::open(address).with_timeout(Duration::from_secs(60)))
    }

    pub(crate) fn log_in(address: &str, user: &str, password: &str) -> Self {
        let (mut client, login) = (Self::connect(address), format!("{user} {password}"));
        client.0.send(format!("set login 0 0 {}\r\n{login}\r\n", login.len()));
        assert_eq!(client.0.raw_line(), "STORED\r\n");
        client
    }

    /// Sends requests whose replies fit the socket's buffers, and returns all replies.
    pub(crate) fn request(&mut self, requests: &str) -> String {
        self.0.send(format!("{requests}mn\r\n"));
        std::iter::repeat_with(|| self.0.raw_line()).take_while(|line| line != "MN\r\n").collect()
    }

    /// Stores a value. Right after a ring is founded, a write can miss its level.
    pub(crate) fn set(&mut self, key: &str, exptime: i32, value: &str) {
        let request = format!("set {key} 0 {exptime} {}\r\n{value}\r\n", value.len());
        assert!((0..20).any(|_| self.request(&request) == "STORED\r\n"), "{key} is stored");
    }
}

/// Nodes n1, n2 … with these arguments, when all are members with complete copies.
pub(crate) fn ring(size: usize, arguments: &[&str]) -> Vec<Node> {
    let names: Vec<String> = (1..=size).map(|number| format!("n{number}")).collect();
    ring_of(&Vec::from_iter(names.iter().map(|name| [&["--name", name], arguments].concat())))
}

/// A node for each list of arguments, when all are members with complete copies.
pub(crate) fn ring_of(arguments: &[Vec<&str>]) -> Vec<Node> {
    let size = arguments.len();
    // They found the ring together, which is much faster than joining one by one.
    let (first_port, expected) = (unused_port().to_string(), size.to_string());
    let seed = format!("127.0.0.1:{first_port}");
    let start = |number: usize| {
        let mut all = Vec::new();
        if size > 1 {
            all.extend(["--join", &seed, "--expect", &expected]);
        }
        all.extend(&arguments[number - 1]);
        Node::start_at(if number == 1 { &first_port } else { "0" }, &all)
    };
    let nodes: Vec<Node> = (1..=size).map(start).collect();
    eventually("all nodes see a settled ring", || {
        let is_settled =
            |node: &Node| node.is_synced() && node.get("/api/cluster").matches(r#""state":"alive""#).count() == size;
        nodes.iter().all(is_settled).then_some(())
    });
    nodes
}

pub(crate) fn admin_json(node: &Node, path: &str) -> Value {
    let answer = node.get(path);
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {answer}"))
}
