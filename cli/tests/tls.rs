//! Commands by TLS: to nodes behind an end of TLS of this test's own, as some put before servers that have none.

use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use memring_tls::{SecureStream, ServerConfig, Session, Verify};
use tokio::io::AsyncReadExt;

use crate::certificates::{self, Authority, ended as long_ago};
use crate::real::{capture, lone_node, memring, runtime};

/// Passes on to `target` what comes by TLS: where. Its thread ends with the test's process.
fn before(target: &str, config: &Arc<ServerConfig>) -> String {
    before_until(target, config, u64::MAX)
}

/// The same, but each connection ends after so many bytes of requests.
fn before_until(target: &str, config: &Arc<ServerConfig>, bytes_max: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    let address = listener.local_addr().expect("bound").to_string();
    let (target, config) = (target.to_owned(), Arc::clone(config));
    let serve = async move {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
        loop {
            let (stream, _) = listener.accept().await.expect("a client");
            let (target, session) = (target.clone(), Session::server(Arc::clone(&config)).expect("a session"));
            tokio::spawn(async move {
                let Ok(stream) = SecureStream::establish(stream, session).await else { return };
                let node = tokio::net::TcpStream::connect(target).await.expect("the node listens");
                let ((from, mut to), (mut answers, mut requests)) = (tokio::io::split(stream), node.into_split());
                let mut from = from.take(bytes_max);
                tokio::select! {
                    _ = tokio::io::copy(&mut from, &mut requests) => {}
                    _ = tokio::io::copy(&mut answers, &mut to) => {}
                }
            });
        }
    };
    let runtime = runtime();
    std::thread::Builder::new().spawn(move || runtime.block_on(serve)).expect("a thread");
    address
}

fn run(words: &[&str], server: &str, flags: &[&str]) -> (Option<i32>, String, String) {
    capture(memring(words).args(["--server", server]).args(flags))
}

#[test]
fn every_client_command_speaks_tls() {
    let (authority, node) = (Authority::new(), lone_node());
    let server = before(&node.address, &authority.server(&["127.0.0.1"], Verify::None));
    let trusting = ["--ca", &authority.text("ca.crt")];
    let large = "x".repeat(9000);
    for (words, expected) in [
        (&["set", "key", "5"][..], None),
        (&["get", "key"], Some("5")),
        (&["incr", "key", "2"], Some("7\n")),
        (&["touch", "key", "--ttl", "1h"], None),
        (&["set", "large", &large], None),
        (&["get", "large"], Some(&large)),
        (&["ping"], None),
        (&["stats"], None),
        (&["status"], None),
        (&["ring"], None),
        (&["delete", "key"], None),
        (&["flush"], Some("flushed\n")),
        (&["bench", "--fill", "--keys", "100", "--operations", "2k", "--warm-up", "0s"], None),
        (&["bench", "--rate", "5k", "--keys", "100", "--operations", "2k", "--value-size", "9k"], None),
    ] {
        let (code, text, error) = run(words, &server, &trusting);
        assert_eq!((code, error.as_str()), (Some(0), ""), "{words:?}: {text}");
        assert!(expected.is_none_or(|expected| text == expected), "{words:?}: {text}");
    }
    // By the environment, as in a pod.
    let by_environment = |name: &str, value: &str| capture(memring(&["ping", "--server", &server]).env(name, value));
    assert_eq!(by_environment("MEMRING_CA", trusting[1]).0, Some(0));
    assert_eq!(by_environment("MEMRING_TLS", "1").0, Some(1), "the system does not trust this CA");
    let (_, _, error) = by_environment("MEMRING_TLS", "false");
    assert!(error.ends_with("the server speaks TLS: set --tls or --ca, or MEMRING_TLS or MEMRING_CA\n"), "{error}");
}

#[test]
fn a_load_counts_what_it_sends_by_tls_and_connects_again() {
    let (authority, node) = (Authority::new(), lone_node());
    let server = before(&node.address, &authority.server(&["127.0.0.1"], Verify::None));
    let words = "bench --json --keys 50 --operations 3k --warm-up 0s --pipeline 8 --connections 4 --threads 2 --fill";
    let words: Vec<&str> = words.split(' ').collect();
    let (code, text, error) = run(&words, &server, &["--ca", &authority.text("ca.crt")]);
    assert_eq!((code, error.as_str()), (Some(0), ""));
    let report: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(
        (&report["operations"], &report["errors_total"], &report["misses"]),
        (&3000.into(), &0.into(), &0.into())
    );

    let server = before_until(&node.address, &authority.server(&["127.0.0.1"], Verify::None), 20_000);
    let words = "bench --json --operations 5k --warm-up 0s --connections 2 --ratio 1:0";
    let words: Vec<&str> = words.split(' ').collect();
    let (code, text, error) = run(&words, &server, &["--ca", &authority.text("ca.crt")]);
    assert_eq!((code, error.as_str()), (Some(0), ""));
    let report: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let count = |value: &serde_json::Value| value.as_u64().expect("a number");
    let lost = count(&report["errors"]["lost"]);
    assert_eq!((count(&report["errors_total"]), count(&report["operations"]) + lost), (lost, 5000), "{text}");
    assert!(lost > 2, "each socket has ended more than once: {text}");
}

#[test]
fn who_is_not_trusted_is_reported_in_one_line() {
    let (authority, other, node) = (Authority::new(), Authority::new(), lone_node());
    authority.sign("old", &["127.0.0.1"], long_ago());
    authority.sign("ann", &["ann"], certificates::for_days(1));
    let own = authority.server(&["127.0.0.1"], Verify::None);
    let named = authority.server(&["cache.example"], Verify::None);
    let demanding = authority.server(&["127.0.0.1"], Verify::Require);
    let old = authority.server_of("old", Verify::None);
    let [ca, other, cert, key] =
        [authority.text("ca.crt"), other.text("ca.crt"), authority.text("ann.crt"), authority.text("ann.key")];
    for (config, flags, why) in [
        (&own, vec!["--ca", &other], Some("its certificate comes from an unknown CA")),
        (&named, vec!["--ca", &ca], Some("its certificate is for another name")),
        (&named, vec!["--ca", &ca, "--server-name", "cache.example"], None),
        (&old, vec!["--ca", &ca], Some("its certificate has expired")),
        (&demanding, vec!["--ca", &ca], Some("the other side requires a certificate")),
        (&demanding, vec!["--ca", &ca, "--cert", &cert, "--key", &key], None),
    ] {
        let server = before(&node.address, config);
        for words in [&["ping"][..], &["get", "nobody"], &["bench", "--operations", "1", "--warm-up", "0s"]] {
            let (code, text, error) = run(words, &server, &flags);
            match why {
                Some(why) => {
                    assert_eq!((code, error.lines().count()), (Some(1), 1), "{text}{error}");
                    assert!(error.contains(&server) && error.ends_with(&format!(": {why}\n")), "{error}");
                }
                None if words[0] == "get" => assert_eq!(error, "memring: nobody: not found\n"),
                None => assert_eq!((code, error.as_str()), (Some(0), ""), "{text}"),
            }
        }
    }
    let (code, _, error) = run(&["ping"], &node.address, &["--ca", &ca]);
    assert!(code == Some(1) && error.contains("does it speak TLS?") || error.contains("does not speak TLS"), "{error}");
    for (flags, line) in [
        (
            vec!["--cert", &cert],
            format!("memring: {cert}: expected -----BEGIN PRIVATE KEY-----, but other PEM blocks are there\n"),
        ),
        (vec!["--key", &key], format!("memring: --key {key}: --cert is missing\n")),
        (vec!["--ca", "/nowhere"], "memring: /nowhere: No such file or directory (os error 2)\n".to_owned()),
        (
            vec!["--ca", &key],
            format!("memring: {key}: expected -----BEGIN CERTIFICATE-----, but other PEM blocks are there\n"),
        ),
    ] {
        assert_eq!(run(&["ping"], &node.address, &flags), (Some(2), String::new(), line));
    }
}

/// The node's own environment, as in its pod.
fn prestop(admin: &str, environment: &[(&str, &str)]) -> Command {
    let mut command = memring(&["prestop", "--admin", admin]);
    command.envs(environment.iter().copied());
    command
}

#[test]
fn a_hook_finds_its_own_node_by_the_environment_alone() {
    let (authority, mut node) = (Authority::new(), lone_node());
    // No name in the certificate says where the hook finds it.
    let admin = before(&node.admin, &authority.server(&["n1.prod.memring"], Verify::Request));
    let [cert, key, ca] = ["server.crt", "server.key", "ca.crt"].map(|name| authority.text(name));
    let environment = [("MEMRING_TLS_CERT", &*cert), ("MEMRING_TLS_KEY", &key), ("MEMRING_TLS_CA", &ca)];
    let expected = "prestop: no StatefulSet is set: assuming a restart";
    assert_eq!(capture(&mut prestop(&admin, &environment)), (Some(0), format!("{expected}\n"), String::new()));
    let mut log = node.follow_log();
    assert!(log.any(|line| line.contains(expected)), "the node heard of it");
}
