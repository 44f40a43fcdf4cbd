//! How a node treats the receiver of its traces: headers, https, refusals, retries and the last spans. The receivers
//! are this test's own, on loopback.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use memring_tls::{SecureStream, ServerConfig, Session, Verify};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::Instant;

use crate::certificates::{Authority, for_days};
use crate::real::{Node, capture, eventually, runtime, serve_command, signal};

/// A request that a receiver has read.
#[derive(Clone, Debug)]
struct Request {
    at: Instant,
    connection: usize,
    line: String,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Request {
    fn spans(&self) -> usize {
        self.body.windows(15).filter(|word| word == b"memring.outcome").count()
    }
}

/// The status with further header lines, and the body.
type Response = (&'static str, &'static [u8]);

const OK: Response = ("200 OK", b"");

/// Gives its responses in turn, and then the last one again. Ends when it is dropped.
struct Receiver {
    address: String,
    requests: Arc<Mutex<Vec<Request>>>,
    _stop: tokio::sync::oneshot::Sender<()>,
}

impl Receiver {
    #[expect(clippy::disallowed_methods, reason = "the receiver serves beside the test, which ends it")]
    fn start(tls: Option<Arc<ServerConfig>>, responses: &'static [Response]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        listener.set_nonblocking(true).expect("a socket");
        let (address, requests) = (listener.local_addr().expect("an address").to_string(), Arc::default());
        let (seen, (_stop, stopped)) = (Arc::clone(&requests), tokio::sync::oneshot::channel());
        let accept = async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
            for connection in 0..usize::MAX {
                let (stream, _) = listener.accept().await.expect("a connection");
                // Each connection lasts until the node ends it.
                let _ = match &tls {
                    None => serve(stream, connection, responses, &seen).await,
                    Some(tls) => {
                        let session = Session::server(Arc::clone(tls)).expect("a server");
                        let Ok(stream) = SecureStream::establish(stream, session).await else { continue };
                        serve(stream, connection, responses, &seen).await
                    }
                };
            }
        };
        let runtime = runtime();
        std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! { () = accept => {} _ = stopped => {} }
            })
        });
        Self { address, requests, _stop }
    }

    fn wait_for(&self, count: usize) -> Vec<Request> {
        eventually("requests arrive", || Some(self.requests.lock().clone()).filter(|seen| seen.len() >= count))
    }

    /// A node that traces every request to this receiver, which it knows by the standard variable.
    fn node(&self, scheme: &str, variables: &[(&str, &str)]) -> Node {
        let mut serve = serve_command(&["--replicas", "1", "--traces-ratio", "1", "--threads", "1"]);
        serve.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("{scheme}://{}/otlp", self.address));
        serve.envs(variables.iter().map(|(name, value)| (format!("OTEL_EXPORTER_OTLP_{name}"), value)));
        Node::run(&mut serve)
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    connection: usize,
    responses: &[Response],
    seen: &Mutex<Vec<Request>>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let fields = head.lines().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut body = vec![0; headers["content-length"].parse().expect("a number")];
        stream.read_exact(&mut body).await?;
        let (status, reply) = responses[seen.lock().len().min(responses.len() - 1)];
        let line = head.lines().next().unwrap_or_default().to_owned();
        seen.lock().push(Request { at: Instant::now(), connection, line, headers, body });
        let head = format!(
            "HTTP/1.1 {status}\r\ncontent-type: application/x-protobuf\r\ncontent-length: {}\r\n\r\n",
            reply.len()
        );
        stream.write_all(&[head.as_bytes(), reply].concat()).await?;
        stream.flush().await?;
    }
}

/// Causes so many spans.
fn get(node: &Node, count: usize) {
    node.client().send("get k\r\n".repeat(count)).read_exact(&mut vec![0; count * "END\r\n".len()]).expect("answered");
}

fn wait_for_counts(node: &Node, sent: usize, dropped: usize) {
    let lines = [("sent", sent), ("dropped", dropped)]
        .map(|(outcome, count)| format!("memring_trace_spans_total{{outcome=\"{outcome}\"}} {count}\n"));
    eventually(&lines.concat(), || lines.iter().all(|line| node.get("/metrics").contains(line)).then_some(()));
}

/// Stops it as planned, and returns its warnings about traces.
fn stop(mut node: Node) -> Vec<String> {
    signal("TERM", node.pid());
    let log: Vec<_> = node.follow_log().collect();
    assert!(node.wait_exit().expect("it ends").success(), "{log:#?}");
    log.into_iter().filter(|line| line.contains(" WARN ") && line.contains("traces")).collect()
}

#[test]
fn a_burst_arrives_whole_on_one_connection_and_a_stop_sends_the_rest() {
    let receiver = Receiver::start(None, &[OK]);
    let node = receiver.node("http", &[]);
    get(&node, 10_000);
    wait_for_counts(&node, 10_000, 0);
    get(&node, 10);
    assert_eq!(stop(node), [""; 0]);
    let requests = receiver.wait_for(1);
    assert_eq!(requests.iter().map(Request::spans).sum::<usize>(), 10_010);
    assert!(requests.iter().all(|request| request.connection == 0));
}

#[test]
fn headers_and_compression_reach_a_receiver_that_requires_a_certificate() {
    let files = Authority::new();
    files.sign("node", &["node"], for_days(1));
    let receiver = Receiver::start(Some(files.server(&["127.0.0.1"], Verify::Require)), &[OK]);
    let node = receiver.node(
        "https",
        &[
            ("CERTIFICATE", &files.text("ca.crt")),
            ("CLIENT_CERTIFICATE", &files.text("node.crt")),
            ("CLIENT_KEY", &files.text("node.key")),
            ("TRACES_HEADERS", "X-Scope-OrgID=team,Authorization=Bearer%20secret"),
            ("COMPRESSION", "gzip"),
        ],
    );
    get(&node, 1);
    wait_for_counts(&node, 1, 0);
    let Request { line, headers, body, .. } = &receiver.wait_for(1)[0];
    assert_eq!(line, "POST /otlp/v1/traces HTTP/1.1");
    for (name, value) in [("x-scope-orgid", "team"), ("authorization", "Bearer secret"), ("content-encoding", "gzip")] {
        assert_eq!(headers[name], value);
    }
    assert!(body.starts_with(&[0x1f, 0x8b]) && headers["user-agent"].starts_with("memring/"));
}

#[test]
fn a_receiver_that_is_not_trusted_gets_nothing() {
    let (files, other) = (Authority::new(), Authority::new());
    for (name, ca, why) in [("127.0.0.1", &other, "comes from an unknown CA"), ("tempo", &files, "is for another name")]
    {
        let receiver = Receiver::start(Some(files.server(&[name], Verify::None)), &[OK]);
        let node = receiver.node("https", &[("CERTIFICATE", &ca.text("ca.crt"))]);
        get(&node, 1);
        let warnings = stop(node);
        assert!(warnings.iter().any(|line| line.ends_with(why)), "{warnings:?}");
        assert!(receiver.requests.lock().is_empty());
    }
}

#[test]
fn rejected_spans_count_as_dropped_with_the_reason_in_the_log() {
    let responses: &[Response] =
        &[("200 OK", b"\x0a\x0b\x08\x01\x12\x07too old"), ("400 Bad Request", b"\x12\x09no org id")];
    let receiver = Receiver::start(None, responses);
    let node = receiver.node("http", &[]);
    for dropped in 1..=3 {
        get(&node, 1);
        wait_for_counts(&node, 0, dropped);
    }
    let warnings = stop(node);
    assert_eq!((receiver.wait_for(3).len(), warnings.len()), (3, 2), "none is sent or logged twice: {warnings:?}");
    assert!(warnings[0].ends_with(r#"it rejects 1 of 1 spans: "too old""#), "{warnings:?}");
    assert!(warnings[1].ends_with(r#"it answers 400 Bad Request: "no org id""#), "{warnings:?}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_busy_receiver_is_retried_no_sooner_than_it_wants() {
    let responses: &[Response] = &[("429 Too Many\r\nretry-after: 2", b""), OK, ("503 Busy\r\nretry-after: 300", b"")];
    let receiver = Receiver::start(None, responses);
    let node = receiver.node("http", &[]);
    get(&node, 1);
    wait_for_counts(&node, 1, 0);
    get(&node, 1);
    let requests = receiver.wait_for(3);
    assert!(requests[1].at - requests[0].at >= Duration::from_secs(2) && requests[1].body == requests[0].body);
    stop(node);
    assert_eq!(receiver.wait_for(3).len(), 3, "a stop neither waits so long, nor retries earlier");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_receiver_that_never_answers_is_given_up() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = silent.local_addr().expect("an address").to_string();
    let receiver = Receiver { address, ..Receiver::start(None, &[OK]) };
    for (timeout, why) in [("50", "no answer within 50ms"), ("0", "has not taken the last traces")] {
        let node = receiver.node("http", &[("TIMEOUT", timeout)]);
        get(&node, 1);
        let warnings = stop(node);
        assert!(warnings.iter().any(|line| line.contains(why)), "{warnings:?}");
    }
}

#[test]
fn the_standard_variables_name_the_service_and_choose_the_sampler() {
    let receiver = Receiver::start(None, &[OK]);
    let mut serve = serve_command(&["--replicas", "1", "--threads", "1", "--traces-to", &receiver.address]);
    serve.env("OTEL_SERVICE_NAME", "chunks-cache").env("OTEL_TRACES_SAMPLER", "parentbased_always_on");
    serve.env("OTEL_RESOURCE_ATTRIBUTES", "service.name=overridden, team = logs%2Ctraces");

    let node = Node::run(&mut serve);
    get(&node, 20);
    wait_for_counts(&node, 20, 0);

    let body = String::from_utf8_lossy(&receiver.wait_for(1)[0].body).into_owned();
    assert!(body.contains("chunks-cache") && body.contains("logs,traces"), "{body:?}");
    assert_eq!(body.matches("service.name\x12").count(), 1, "{body:?}");

    let (_, options, _) = capture(serve.args(["--traces-ratio", "0.125", "--check"]));
    assert!(options.contains("0.125"), "the option overrides the sampler: {options}");
}
