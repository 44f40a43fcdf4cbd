//! Requests that are traced over real nodes, at a receiver that reads OTLP by the numbers of its fields.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use parking_lot::Mutex;

use crate::real::{self, Node, eventually, start_node};

/// What a field of protobuf holds.
#[derive(Clone, Debug)]
enum Field {
    Number(u64),
    Bytes(Vec<u8>),
}

/// The fields of a message, by number.
fn fields(mut rest: &[u8]) -> Vec<(u64, Field)> {
    fn number(rest: &mut &[u8]) -> u64 {
        let (mut value, mut shift) = (0, 0);
        loop {
            let byte = rest[0];
            *rest = &rest[1..];
            value |= u64::from(byte & 0x7f) << shift;
            shift += 7;
            if byte < 0x80 {
                return value;
            }
        }
    }
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let key = number(&mut rest);
        let field = match key & 7 {
            0 => Field::Number(number(&mut rest)),
            1 => {
                let (fixed, behind) = rest.split_first_chunk::<8>().expect("8 bytes");
                rest = behind;
                Field::Number(u64::from_le_bytes(*fixed))
            }
            2 => {
                let length = number(&mut rest) as usize;
                let (bytes, behind) = rest.split_at(length);
                rest = behind;
                Field::Bytes(bytes.to_vec())
            }
            other => panic!("wire type {other}"),
        };
        fields.push((key >> 3, field));
    }
    fields
}

fn messages(of: &[u8], wanted: u64) -> Vec<Vec<u8>> {
    let bytes = |(number, field)| match field {
        Field::Bytes(bytes) if number == wanted => Some(bytes),
        _ => None,
    };
    fields(of).into_iter().filter_map(bytes).collect()
}

fn text(of: &[u8], wanted: u64) -> String {
    String::from_utf8(messages(of, wanted).into_iter().next().unwrap_or_default()).expect("text")
}

fn hex(of: &[u8], wanted: u64) -> String {
    messages(of, wanted).concat().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn number(of: &[u8], wanted: u64) -> u64 {
    fields(of)
        .into_iter()
        .find_map(|(number, field)| match field {
            Field::Number(value) if number == wanted => Some(value),
            _ => None,
        })
        .unwrap_or_default()
}

fn attributes(of: &[u8], wanted: u64) -> BTreeMap<String, String> {
    messages(of, wanted).iter().map(|pair| (text(pair, 1), text(&messages(pair, 2)[0], 1))).collect()
}

#[derive(Clone, Debug)]
struct Span {
    node: String,
    trace: String,
    id: String,
    parent: String,
    name: String,
    /// 2 for a server span, 3 for a client span.
    kind: u64,
    times: (u64, u64),
    attributes: BTreeMap<String, String>,
}

/// Takes what nodes send, until the test ends.
#[derive(Clone, Default)]
struct Receiver(Arc<Mutex<Vec<Span>>>);

impl Receiver {
    #[expect(clippy::disallowed_methods, reason = "the receiver serves beside the test, which ends it")]
    fn start() -> (Self, String) {
        let (receiver, listener) = (Self::default(), TcpListener::bind("127.0.0.1:0").expect("a port"));
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let taking = receiver.clone();
        std::thread::spawn(move || listener.incoming().for_each(|stream| taking.take(stream.expect("a connection"))));
        (receiver, url)
    }

    fn take(&self, mut stream: TcpStream) {
        let mut reader = BufReader::new(stream.try_clone().expect("a socket"));
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(reader.read_line(&mut head).expect("text") > 0, "{head}");
        }
        let head = head.to_lowercase();
        assert!(head.starts_with("post /v1/traces http/1.1") && head.contains("application/x-protobuf"), "{head}");
        let length = head.split_once("content-length: ").expect("a length").1;
        let mut body = vec![0; length.split_once('\r').expect("a line").0.parse().expect("a number")];
        reader.read_exact(&mut body).expect("the body");
        for resource in messages(&body, 1) {
            let about = attributes(&messages(&resource, 1)[0], 1);
            assert_eq!(about["service.name"], "memring");
            for span in messages(&resource, 2).iter().flat_map(|scope| messages(scope, 2)) {
                self.0.lock().push(Span {
                    node: about["service.instance.id"].clone(),
                    trace: hex(&span, 1),
                    id: hex(&span, 2),
                    parent: hex(&span, 4),
                    name: text(&span, 5),
                    kind: number(&span, 6),
                    times: (number(&span, 7), number(&span, 8)),
                    attributes: attributes(&span, 9),
                });
            }
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").expect("answered");
    }

    fn trace(&self, id: &str) -> Vec<Span> {
        self.0.lock().iter().filter(|span| span.trace == id).cloned().collect()
    }
}

fn request(node: &Node, request: &str) -> String {
    node.client().request(request).lines().collect::<Vec<_>>().join("\n")
}

/// Whether each question has the answer of another node, and all belong to one request.
fn is_whole(trace: &[Span]) -> bool {
    let ids: BTreeSet<_> = trace.iter().map(|span| &span.id).collect();
    let roots = trace.iter().filter(|span| span.parent.is_empty()).count();
    let answered = |client_span: &Span| {
        trace.iter().any(|span| span.parent == client_span.id && span.kind == 2 && span.node != client_span.node)
    };
    roots == 1
        && ids.len() == trace.len()
        && trace.iter().all(|span| span.parent.is_empty() || ids.contains(&span.parent))
        && trace.iter().any(|span| span.kind == 3)
        && trace.iter().filter(|span| span.kind == 3).all(answered)
}

/// Traces requests, each marked by its opaque token, until one trace has arrived complete: a busy node may retry, or
/// learn too late what its peers support. Returns its id and its spans.
#[expect(
    clippy::disallowed_methods,
    reason = "nodes send spans when they have some, and nobody says when all are there"
)]
fn traced(receiver: &Receiver, copies: usize, request: impl Fn(&str)) -> (String, Vec<Span>) {
    for attempt in 0..20u32 {
        let number = u128::from_be_bytes([0x77; 16]) >> 32 << 32 | (copies as u128) << 16 | u128::from(attempt);
        let id = format!("{number:032x}");
        request(&format!("Ot:{}", STANDARD_NO_PAD.encode(number.to_be_bytes())));
        for _ in 0..100 {
            let trace = receiver.trace(&id);
            let kept = trace.iter().filter(|span| span.name == "replicate" && span.kind == 2).count();
            if is_whole(&trace) && kept == copies {
                return (id, trace);
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
    panic!("no trace arrives whole: {:?}", receiver.0.lock());
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_request_at_quorum_arrives_whole_from_all_nodes() {
    let (receiver, url) = Receiver::start();
    let options = ["--traces-to", &url, "--traces-ratio", "0"];
    let first = start_node(&[&options[..], &["--name", "n1"]].concat());
    let joins = |name| start_node(&[&options[..], &["--name", name, "--join", &first.peers]].concat());
    let others = [joins("n2"), joins("n3")];
    let has_copies = |node: &Node| node.is_synced() && node.members() == 3;
    eventually("all have copies", || others.iter().all(has_copies).then_some(()));
    // Nodes know from their first words what others understand.
    for key in 0..100 {
        assert_eq!(request(&first, &format!("ms k{key} 1\r\nx\r\nget k{key}\r\n")).lines().count(), 4);
    }
    assert_eq!(request(&first, "ms k 1\r\nx\r\n"), "HD");
    let (read, trace) = traced(&receiver, 0, |opaque| {
        assert_eq!(request(&first, &format!("mg k v {opaque}\r\n")), format!("VA 1 {opaque}\nx"));
    });
    let root = trace.iter().find(|span| span.parent.is_empty()).expect("one");
    assert_eq!((root.node.as_str(), root.name.as_str(), root.kind), ("n1", "mg", 2));
    let attribute = |name: &str| root.attributes[name].as_str();
    assert_eq!((attribute("memring.level"), attribute("memring.outcome")), ("quorum", "hit"));
    // SHA-1 of "k" begins so.
    assert_eq!(attribute("memring.key.token"), "#13fbd79c3d390e5d");
    let client_span: Vec<_> = trace.iter().filter(|span| span.kind == 3).collect();
    assert!(client_span.iter().all(|span| span.name == "read" && span.parent == root.id), "{trace:?}");
    assert!(client_span.iter().all(|span| root.times.0 <= span.times.0 && span.times.1 <= root.times.1), "{trace:?}");
    let (_, trace) = traced(&receiver, 2, |opaque| {
        assert_eq!(request(&first, &format!("ms k 1 {opaque}\r\ny\r\n")), format!("HD {opaque}"));
    });
    let nodes: BTreeSet<_> = trace.iter().map(|span| span.node.as_str()).collect();
    assert_eq!(nodes, BTreeSet::from(["n1", "n2", "n3"]));
    let mut admin = TcpStream::connect(&first.admin).expect("it listens");
    let scrape = "GET /metrics HTTP/1.0\r\nAccept: application/openmetrics-text\r\n\r\n";
    admin.write_all(scrape.as_bytes()).expect("sent");
    let mut metrics = String::new();
    admin.read_to_string(&mut metrics).expect("text");
    let exemplar =
        metrics.lines().find(|line| line.contains(&format!(" # {{trace_id=\"{read}\"}} "))).expect("an exemplar");
    assert!(
        exemplar.starts_with("memring_request_duration_seconds_bucket{") && exemplar.contains("command=\"mg\""),
        "{exemplar}"
    );
    let marked = |span: &Span| span.trace.starts_with(&"7".repeat(24));
    assert!(receiver.0.lock().iter().all(marked), "nothing else is traced");
    let has_counted = || !first.get("/metrics").contains("memring_trace_spans_total{outcome=\"sent\"} 0");
    eventually("spans count as sent, though the receiver closes behind its answer", || has_counted().then_some(()));
}

#[test]
fn a_share_of_the_requests_is_traced_and_a_receiver_that_is_gone_costs_nothing() {
    let (receiver, url) = Receiver::start();
    let alone = ["--expect", "1", "--replicas", "1", "--traces-ratio", "1"];
    let node = start_node(&[&alone[..], &["--traces-to", &url]].concat());
    eventually("it stores", || (request(&node, "set k 0 0 1\r\nx\r\n") == "STORED").then_some(()));
    assert_eq!(request(&node, "get k\r\nget none\r\nversion\r\ndelete k\r\n").lines().count(), 6);
    let names = || {
        let attribute = |span: &Span| format!("{} {}", span.name, span.attributes["memring.outcome"]);
        receiver.0.lock().iter().map(attribute).collect::<BTreeSet<_>>()
    };
    let expected = ["delete hit", "get hit", "get miss", "set hit"].map(str::to_owned);
    eventually("all are exported", || expected.iter().all(|name| names().contains(name)).then_some(()));
    let lost = start_node(&[&alone[..], &["--traces-to", &real::nobody()]].concat());
    eventually("it stores", || (request(&lost, "set k 0 0 1\r\nx\r\n") == "STORED").then_some(()));
    // More than wait to be sent.
    let many = request(&lost, &"set k 0 0 1\r\nx\r\n".repeat(20_000));
    assert_eq!(many.lines().filter(|line| *line == "STORED").count(), 20_000);
    let dropped = || lost.get("/metrics").contains("memring_trace_spans_total{outcome=\"dropped\"} 0");
    assert!(!dropped(), "they are counted");
}
