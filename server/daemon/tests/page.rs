//! What people see of a node: the page's data, and who may see keys. The page itself is tested in a browser (tests/page).

use memring_daemon::config::{Accounts, AuthFile, Config};

use crate::node::{OneNode, stat_lines, until};

/// An answer's head and body.
fn get(node: &OneNode, path: &str, more: &str) -> (String, String) {
    let answer = node.http_with("GET", path, more);
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    (head.to_lowercase(), body.to_owned())
}

#[test]
fn the_page_allows_nothing_from_elsewhere() {
    let node = OneNode::start(Config::default());
    for (path, kind) in [
        ("/", "text/html"),
        ("/page.css", "text/css"),
        ("/page.js", "text/javascript"),
        ("/page.svg", "image/svg+xml"),
        ("/uplot/uPlot.iife.min.js", "text/javascript"),
        ("/uplot/LICENSE", "text/plain"),
    ] {
        let (head, body) = get(&node, path, "");
        assert!(head.starts_with("http/1.1 200 ") && head.contains(&format!("content-type: {kind}")), "{head}");
        assert!(head.contains("content-security-policy: default-src 'none'; script-src 'self'"), "{head}");
        assert!(!body.contains("//cdn") && !body.contains("style=\"") && !body.contains("onclick"), "{path}");
    }
}

#[test]
fn every_module_that_the_page_imports_is_served() {
    let node = OneNode::start(Config::default());
    let mut modules = vec!["page.js".to_owned()];
    let mut checked = 0;
    while let Some(module) = modules.get(checked) {
        let (head, body) = get(&node, &format!("/{module}"), "");
        assert!(
            head.starts_with("http/1.1 200 ") && head.contains("content-type: text/javascript"),
            "{module}: {head}"
        );
        assert!(!body.contains("innerHTML"), "{module} could turn a key into markup");
        for import in body.lines().filter_map(|line| line.split_once(" from './")?.1.strip_suffix("';")) {
            if !modules.iter().any(|known| known == import) {
                modules.push(import.to_owned());
            }
        }
        checked += 1;
    }
    assert!(checked > 1, "no import was found");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn the_history_has_the_memory_and_the_start_of_the_node() {
    let node = OneNode::start(Config::default());
    node.connect().check("set a 0 0 1\r\nx\r\n", "STORED\r\n");
    let view = || serde_json::from_str::<serde_json::Value>(&get(&node, "/api/node", "").1).expect("JSON");
    until(|| view()["steps"].as_array().is_some_and(|steps| !steps.is_empty()) && view()["changes"][0].is_object());
    let view = view();
    let (step, change) = (&view["steps"][0], &view["changes"][0]);
    assert_eq!(step["memory_limit_bytes"], view["memory_limit_bytes"]);
    assert!(step["memory_bytes"].as_u64() > Some(0), "{step}");
    assert_eq!((change["node"].as_str(), change["state"].as_str()), (Some("n1"), Some("started")));
    assert!(change["at_ms"].as_u64() < step["at_ms"].as_u64(), "{change} {step}");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_key_that_is_read_much_is_seen() {
    let node = OneNode::start(Config::default());
    let (mut client, value) = (node.connect(), "VALUE <b>ä 0 1\r\nx\r\nEND\r\n".repeat(1000));
    client.check("set <b>ä 0 0 1\r\nx\r\n", "STORED\r\n");
    for _ in 0..10 {
        client.check("get <b>ä\r\n".repeat(1000), &value);
    }
    let lines = stat_lines(&mut client, "stats hotkeys\r\n");
    assert!(lines[0].starts_with("1 reads=") && lines[0].ends_with(" key=%3Cb%3E%C3%A4"), "{lines:?}");
    assert!(stat_lines(&mut client, "stats slow\r\n").is_empty());
    let (_, live) = get(&node, "/api/live", "");
    assert!(live.contains(r#""shows_keys":true"#) && live.contains(r#"{"key":"<b>ä","reads":"#), "{live}");
    // A step has ended by then.
    until(|| !stat_lines(&mut client, "stats latency\r\n").is_empty());
    let (_, node_view) = get(&node, "/api/node?keys=false", "");
    assert!(!node_view.contains("<b>") && node_view.contains(r#""hits":10000"#), "{node_view}");
}

#[test]
fn a_key_of_any_bytes_has_replicas() {
    let node = OneNode::start(Config::default());
    for key in ["a", "%00%FF%20", "gr%C3%B6%C3%9Fe"] {
        let (head, body) = get(&node, &format!("/api/homes?key={key}"), "");
        assert!(head.starts_with("http/1.1 200 ") && body.contains(r#""homes":["n1"]"#), "{key}: {body}");
    }
    for wrong in ["", "?key=", "?key=%2", &format!("?key={}", "k".repeat(251))] {
        assert!(get(&node, &format!("/api/homes{wrong}"), "").0.starts_with("http/1.1 400 "), "{wrong}");
    }
}

#[test]
fn where_clients_log_in_strangers_see_no_keys() {
    let folder = tempfile::tempdir().expect("a folder");
    let [path, token] = ["users", "token"].map(|name| folder.path().join(name));
    std::fs::write(&path, "reader:r:role=read-only\nwriter:w\n").expect("written");
    std::fs::write(&token, "0123456789abcdef0123456789abcdef\n").expect("written");
    let path = path.to_string_lossy().into_owned();
    let accounts = Accounts::read(&path).expect("legal");
    let mut config = Config { auth_file: Some(AuthFile { path, accounts }), ..Config::default() };
    config.security.admin_token_file = Some(token);
    let node = OneNode::start(config);
    let enter = |user: &str| {
        let mut client = node.connect();
        client.check(format!("set auth 0 0 {}\r\n{user}\r\n", user.len()), "STORED\r\n");
        client
    };
    let mut writer = enter("writer w");
    writer.check("set secret 0 0 1\r\nx\r\n", "STORED\r\n");
    writer.check("get secret\r\n".repeat(1000), "VALUE secret 0 1\r\nx\r\nEND\r\n".repeat(1000));
    assert!(!stat_lines(&mut writer, "stats hotkeys\r\n").is_empty());
    for command in ["stats hotkeys\r\n", "stats slow\r\n"] {
        enter("reader r").check(command, "CLIENT_ERROR command not allowed for this user\r\n");
    }
    for path in ["/api/live", "/api/node"] {
        for (header, shows) in [
            ("", false),
            ("Authorization: Bearer 0123456789abcdef0123456789abcdee\r\n", false),
            ("Authorization: Bearer 0123456789abcdef0123456789abcdef\r\n", true),
        ] {
            let (_, body) = get(&node, path, header);
            assert_eq!((body.contains("secret"), body.contains("\"log\"")), (shows, shows), "{path} {header}");
        }
    }
}
