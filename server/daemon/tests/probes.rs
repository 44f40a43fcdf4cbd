//! The probes of one node, over real sockets, from its start on.
//!
//! Nodes that hang, stop or have left are tested in `health` and by tests/e2e/metrics.py.

use std::time::{Duration, SystemTime};

use memring_daemon::config::{Config, JoinTarget, SecurityOptions};
use memring_tls::{Authority, Validity};

use crate::node::{OneNode, config_with, connect, free_port, until};

/// The status code for a request of these lines.
fn status(node: &OneNode, head: &str) -> String {
    let answer = connect("127.0.0.1", node.config.admin_port).until_closed(format!("{head}\r\n\r\n"));
    answer.split(' ').nth(1).expect("a status line").to_owned()
}

/// The status codes for HAProxy's `option httpchk` in three forms, and for the requests of nginx and cloud load balancers.
fn default_checks(node: &OneNode) -> [String; 5] {
    let checks = [
        "OPTIONS / HTTP/1.0",
        "OPTIONS /readyz HTTP/1.0",
        "OPTIONS * HTTP/1.1\r\nHost: n1\r\nConnection: close",
        "GET / HTTP/1.1\r\nHost: n1\r\nConnection: close",
        "HEAD / HTTP/1.0",
    ];
    checks.map(|head| status(node, head))
}

#[test]
fn open_probes_answer_default_checks_and_nothing_else() {
    #[expect(clippy::disallowed_methods, reason = "certificates are checked against the real time")]
    let validity = Validity { now: SystemTime::now(), duration: Duration::from_secs(86_400) };
    let signed = Authority::new(validity).and_then(|(ca, _)| ca.sign(&["n1".to_owned()], validity)).expect("signed");
    let folder = tempfile::tempdir().expect("a folder");
    let [tls_cert, admin_token_file] =
        [("pem", signed.cert + &signed.key), ("token", "t".repeat(16))].map(|(name, text)| {
            std::fs::write(folder.path().join(name), text).expect("written");
            Some(folder.path().join(name))
        });
    let security = SecurityOptions { tls_cert, admin_token_file, open_probes: true, ..SecurityOptions::default() };
    let node = OneNode::start(Config { security, ..Config::default() });
    assert_eq!(default_checks(&node), ["200"; 5]);
    assert!(node.http("GET", "/").ends_with("\r\n\r\nok\n"), "the page needs TLS");
    for head in ["GET / HTTP/1.0\r\nAccept: text/html", "OPTIONS /api/drain HTTP/1.0", "GET /api/cluster HTTP/1.0"] {
        assert_eq!(status(&node, head), "403", "{head}");
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_finds_no_ring_is_live_and_not_ready() {
    let nobody = JoinTarget { host: "127.0.0.1".to_owned(), port: Some(free_port()) };
    let node = OneNode::start_unready(Config { join: vec![nobody], ..config_with(|engine| engine.expect = Some(1)) });
    let probe = |path| {
        let answer = node.http("GET", path);
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        format!("{} {}", &head["HTTP/1.1 ".len()..][..3], body.trim_end())
    };
    assert_eq!(probe("/livez"), "200 ok");
    assert_eq!(probe("/readyz"), "503 no ring yet");
    assert_eq!(default_checks(&node), ["503"; 5]);
    assert_eq!(status(&node, "OPTIONS /livez HTTP/1.0"), "200");
    assert_eq!(status(&node, "GET / HTTP/1.0\r\nAccept: text/html,*/*"), "200", "the page of a browser");
    until(|| probe("/startupz").starts_with("503 no ring yet: no other node is here; a ring is founded in "));
    // Ten seconds without news of a ring: it founds one, for it may do so alone.
    until(|| probe("/readyz") == "200 ok");
    assert_eq!(default_checks(&node), ["200"; 5]);
    until(|| probe("/startupz") == "200 ok");
    assert_eq!(probe("/livez"), "200 ok");
}
