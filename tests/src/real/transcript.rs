//! A client that records its requests and their replies as text, so that a checker can interpret them on its own.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use memring_launcher::Client;
use memring_launcher::client::{Framing, Reply};
use memring_launcher::clock::now_us;

use super::cluster::connect;

/// How many of the final reads are pipelined.
const PIPELINE: usize = 256;

/// One request and its reply.
#[derive(Clone, Debug)]
pub(super) struct Exchange {
    pub(super) key: String,
    pub(super) node: usize,
    pub(super) request: String,
    /// `None` if the connection failed first.
    pub(super) reply: Option<Reply>,
    pub(super) start_us: u64,
    pub(super) end_us: u64,
}

impl Exchange {
    pub(super) fn is_in_doubt(&self) -> bool {
        self.reply.as_ref().is_none_or(Reply::is_in_doubt)
    }

    pub(super) fn is_answered(&self, line: &str) -> bool {
        self.reply.as_ref().is_some_and(|reply| reply.line == line)
    }

    /// Whether the request is a read that does not touch, and has found nothing.
    pub(super) fn is_plain_miss(&self) -> bool {
        let touches = self.request.starts_with("gat") || self.request.contains(" T");
        !touches && (self.is_answered("END") || self.is_answered("EN"))
    }
}

/// The format that `tests/porcupine` reads.
impl fmt::Display for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reply = match &self.reply {
            Some(Reply { line, block: Some(block) }) => format!("{line}\r\n{}", String::from_utf8_lossy(block)),
            Some(Reply { line, block: None }) => line.clone(),
            None => String::new(),
        };
        write!(f, "n{}\t{}\t{}\t{:?}\t{reply:?}", self.node + 1, self.start_us, self.end_us, self.request)
    }
}

/// A client with a connection to each node that it uses.
pub(super) struct RecordingClient<'a> {
    nodes: &'a [SocketAddr],
    conns: Vec<Option<Client>>,
    transcript: Vec<Exchange>,
    /// The exchanges from this index on wait for their replies.
    waiting_from: usize,
}

impl<'a> RecordingClient<'a> {
    pub(super) fn new(nodes: &'a [SocketAddr]) -> Self {
        Self { nodes, conns: nodes.iter().map(|_| None).collect(), transcript: Vec::new(), waiting_from: 0 }
    }

    /// Returns the connection to a node, and opens it if there is none.
    pub(super) fn connect(&mut self, node: usize) -> Result<&mut Client, String> {
        let address = self.nodes[node];
        let conn = self.conns[node].take().map_or_else(|| connect(address), Ok);
        Ok(self.conns[node].insert(conn.map_err(|error| format!("{address}: {error}"))?))
    }

    /// Sends a request without waiting for its reply. Fails only if it cannot connect, and records nothing then.
    pub(super) fn send(&mut self, node: usize, key: &str, request: String) -> Result<(), String> {
        let conn = self.connect(node)?;
        let start_us = now_us();

        // If this fails, so does the read of the reply.
        let _ = conn.try_send(format!("{request}\r\n").as_bytes());

        self.transcript.push(Exchange { key: key.to_owned(), node, request, reply: None, start_us, end_us: start_us });
        Ok(())
    }

    /// Waits for all outstanding replies, and returns their exchanges.
    pub(super) fn receive(&mut self) -> &mut [Exchange] {
        let first = std::mem::replace(&mut self.waiting_from, self.transcript.len());

        for exchange in &mut self.transcript[first..] {
            let is_retrieval = exchange.request.starts_with("get") || exchange.request.starts_with("gat");
            let framing = if is_retrieval { Framing::UntilEnd } else { Framing::Single };
            let conn = &mut self.conns[exchange.node];

            exchange.reply = conn.as_mut().and_then(|conn| conn.try_reply(framing).ok());
            exchange.end_us = now_us();
            if exchange.reply.is_none() {
                *conn = None;
            }
        }
        &mut self.transcript[first..]
    }

    /// Sends a request and waits for its reply.
    pub(super) fn request(&mut self, node: usize, key: &str, request: String) -> Result<&mut Exchange, String> {
        self.send(node, key, request)?;
        Ok(self.receive().last_mut().expect("a request was just sent"))
    }

    /// Waits for all outstanding replies, and returns the transcript.
    pub(super) fn finish(mut self) -> Vec<Exchange> {
        self.receive();
        self.transcript
    }
}

/// Adds a read of each key through each node of a healthy cluster. It shows writes that took effect late, or again.
pub(super) fn add_final_reads(transcript: &mut Vec<Exchange>, nodes: &[SocketAddr]) -> Result<(), String> {
    let keys: BTreeSet<&str> = transcript.iter().map(|exchange| exchange.key.as_str()).collect();
    let mut client = RecordingClient::new(nodes);

    for batch in Vec::from_iter(keys).chunks(PIPELINE) {
        for node in 0..nodes.len() {
            batch.iter().try_for_each(|key| client.send(node, key, format!("mg {key} v c f t")))?;
            check_none_failed("final reads", client.receive())?;
        }
    }

    transcript.extend(client.finish());
    Ok(())
}

/// Fails if a request got an error or no reply. `what` names the requests.
pub(super) fn check_none_failed(what: &str, transcript: &[Exchange]) -> Result<(), String> {
    let mut failed = transcript.iter().filter(|exchange| exchange.is_in_doubt());
    match failed.next() {
        Some(first) => Err(format!("{} of {} {what} failed, such as {first}", failed.count() + 1, transcript.len())),
        None => Ok(()),
    }
}
