//! A connection that speaks the text protocol to a real node, and a ring of real nodes to use it on.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;

use crate::real::{Node, eventually, unused_port};

pub(crate) struct TextClient(BufReader<TcpStream>);

impl TextClient {
    pub(crate) fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
        Self(BufReader::new(stream))
    }

    pub(crate) fn log_in(address: &str, user: &str, password: &str) -> Self {
        let (mut client, login) = (Self::connect(address), format!("{user} {password}"));
        write!(client.0.get_mut(), "set login 0 0 {}\r\n{login}\r\n", login.len()).expect("sent");
        assert_eq!(client.line(), "STORED\r\n");
        client
    }

    /// Sends requests whose replies fit the socket's buffers, and returns all replies.
    pub(crate) fn request(&mut self, requests: &str) -> String {
        self.0.get_mut().write_all(format!("{requests}mn\r\n").as_bytes()).expect("sent");
        std::iter::repeat_with(|| self.line()).take_while(|line| line != "MN\r\n").collect()
    }

    /// Stores a value. Right after a ring is founded, a write can miss its level.
    pub(crate) fn set(&mut self, key: &str, exptime: i32, value: &str) {
        let request = format!("set {key} 0 {exptime} {}\r\n{value}\r\n", value.len());
        assert!((0..20).any(|_| self.request(&request) == "STORED\r\n"), "{key} is stored");
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(self.0.read_line(&mut line).expect("answered") > 0, "the node has closed the connection");
        line
    }
}

/// Nodes n1, n2 … with these arguments, when all are members with complete copies.
pub(crate) fn ring(size: usize, arguments: &[&str]) -> Vec<Node> {
    // They found the ring together, which is much faster than joining one by one.
    let (first_port, expected) = (unused_port().to_string(), size.to_string());
    let seed = format!("127.0.0.1:{first_port}");
    let start = |number: usize| {
        let name = format!("n{number}");
        let mut all = vec!["--name", &name];
        if size > 1 {
            all.extend(["--join", &seed, "--expect", &expected]);
        }
        all.extend(arguments);
        Node::start_at(if number == 1 { &first_port } else { "0" }, &all)
    };
    let nodes: Vec<Node> = (1..=size).map(start).collect();
    eventually("all nodes see a settled ring", || {
        let is_settled = |node: &Node| {
            node.get("/startupz").starts_with("HTTP/1.0 200")
                && node.get("/api/cluster").matches(r#""state":"alive""#).count() == size
        };
        nodes.iter().all(is_settled).then_some(())
    });
    nodes
}

/// The JSON at a path of the admin port.
pub(crate) fn admin_json(node: &Node, path: &str) -> Value {
    let answer = node.get(path);
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {answer}"))
}
