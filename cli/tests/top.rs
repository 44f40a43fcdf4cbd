//! `memring top` in a real terminal, on real nodes.

#[path = "../src/commands/top/screen.rs"]
#[expect(dead_code, reason = "here it only panics")]
mod screen;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;

use ratatui::widgets::Widget;
use screen::Screen;

use crate::real::{self, Node, capture, lone_node, memring, node_pair, signal, start_node, unused_port};
use crate::terminal::Terminal;

const UP: &str = "\x1b[A";
const DOWN: &str = "\x1b[B";
const RIGHT: &str = "\x1b[C";
const ESCAPE: &str = "\x1b";
const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

fn top(server: &str) -> Command {
    let mut command = memring(&["top", "--interval", "200ms", "--server", server]);
    command.env_remove("NO_COLOR");
    command
}

fn line<'a>(text: &'a str, node: &str) -> &'a str {
    text.lines().find(|line| line.split_whitespace().next() == Some(node)).unwrap_or_default()
}

#[test]
fn a_person_watches_sorts_looks_into_a_node_and_leaves() {
    let [first, _second] = node_pair(["n1", "n2"]);
    let mut terminal = Terminal::run(&top(&first.address), 80, 24);
    let text = terminal.shows(&["memring: 2 of 2 nodes alive", "NAME▲", "OPS/S", "P99", "EVICT/S", "q quit"]);
    assert!(text.find("\nn1 ") < text.find("\nn2 ") && line(&text, "n2").contains("alive"), "{text}");
    terminal.shows_so("gets without a hit", |text| {
        let (code, ..) = capture(&mut memring(&["get", "nobody", "--server", &first.address]));
        assert_eq!(code, Some(1));
        text.contains("hits   0.0%")
    });

    terminal.press("r");
    terminal.shows_so("the other way round", |text| text.contains("NAME▼") && text.find("\nn2 ") < text.find("\nn1 "));
    for column in ["STATE", "ITEMS", "MEMORY", "OPS/S", "HITS/S", "HIT%", "P99", "EVICT/S", "NAME", "STATE"] {
        terminal.press(RIGHT);
        terminal.shows_so(column, |text| ["▲", "▼"].iter().any(|arrow| text.contains(&format!("{column}{arrow}"))));
    }
    terminal.press(DOWN);
    terminal.press("\r");
    terminal.shows(&["n2: alive", "[Hot keys]", "connections ", "Esc back"]);
    terminal.press(RIGHT);
    terminal.shows(&["[Slow]", "No slow request."]);
    terminal.press(RIGHT);
    terminal.shows(&["[Statistics]", "uptime"]);
    terminal.press(DOWN);
    terminal.press(DOWN);
    terminal.shows_so("further down", |text| !text.contains("\npid "));
    terminal.press(UP);
    terminal.press("?");
    terminal.shows(&["share of gets with a value"]);
    terminal.press("x");
    terminal.press("?");
    terminal.press(" ");
    terminal.shows(&["[Statistics]"]);
    terminal.press(ESCAPE);
    terminal.shows(&["STATE▲"]);
    assert!(terminal.has_colours() && !terminal.is_as_before());
    terminal.press("q");
    assert_eq!(terminal.ended(), Some(0));
    assert!(terminal.is_as_before());
}

#[test]
fn a_killed_node_shows_at_once_and_the_next_one_reports_the_cluster() {
    let [mut first, _second] = node_pair(["n1", "n2"]);
    let terminal = Terminal::run(&top(&first.address), 80, 24);
    terminal.shows_so("both answer", |text| ["n1", "n2"].iter().all(|node| line(text, node).contains("B/64M")));
    first.kill();
    let text = terminal.shows_so("n1 failed", |text| line(text, "n1").contains("failed"));
    assert!(line(&text, "n2").contains("alive"), "{text}");
    terminal.shows(&["1 of 2 nodes alive; n1 is down"]);
}

#[test]
fn a_server_that_is_gone_is_awaited() {
    let port = unused_port().to_string();
    let start = || {
        let ports =
            ["serve", "--replicas", "1", "--name", "n1", "--peer-port", "0", "--admin-port", "0", "--port", &port];
        Node::run(&mut memring(&ports))
    };
    let address = format!("127.0.0.1:{port}");
    let mut terminal = Terminal::run(&top(&address), 80, 24);
    terminal.shows(&[&address, "refused"]);
    let node = start();
    terminal.shows(&["1 of 1 nodes alive"]);
    drop(node);
    terminal.shows(&["0 of 1 nodes alive", "failed", &address]);
    let _node = start();
    terminal.shows_so("all is well", |text| text.contains("1 of 1 nodes alive") && !text.contains("refused"));
    terminal.press(CTRL_C);
    assert_eq!(terminal.ended(), Some(0));
    assert!(terminal.is_as_before());
}

#[test]
fn a_terminal_of_any_size_shows_what_fits() {
    let node = lone_node();
    let terminal = Terminal::run(&top(&node.address), 40, 24);
    let text = terminal.shows(&["1 of 1 nodes alive", "NAME▲", "STATE", "OPS/S"]);
    assert!(!text.contains("EVICT/S"), "{text}");
    terminal.resize(120, 40);
    terminal.shows(&["EVICT/S"]);
    for (columns, lines) in [(1, 1), (200, 2), (3, 60), (80, 5)] {
        terminal.resize(columns, lines);
        terminal.press("?");
        terminal.press("?");
    }
    // crossterm reads a key that arrives together with a resize only after the next key.
    terminal.shows_so("the table", |text| {
        terminal.press("x");
        ["1 of 1 nodes alive", "NAME▲", "alive"].iter().all(|part| text.contains(part))
    });
    terminal.resize(20, 5);
    terminal.shows_so("the node on the smallest screen", |text| {
        line(text, "NAME▲").contains("STATE") && text.contains("alive")
    });
}

#[test]
fn a_signal_gives_the_terminal_back() {
    let node = lone_node();
    for (name, code) in [("TERM", 143), ("HUP", 129), ("INT", 130)] {
        let mut terminal = Terminal::run(&top(&node.address), 80, 24);
        terminal.shows(&["1 of 1 nodes alive"]);
        signal(name, terminal.process.0.id());
        assert_eq!(terminal.ended(), Some(code), "{name}");
        assert!(terminal.is_as_before(), "{name}");
    }
}

/// Set for the process that is to panic.
const PANICS: &str = "TOP_PANICS";

#[test]
fn a_panic_gives_the_terminal_back_before_it_says_why() {
    if std::env::var_os(PANICS).is_some() {
        let mut screen = Screen::open().expect("a terminal");
        screen.draw(|frame| "drawn".render(frame.area(), frame.buffer_mut())).expect("drawn");
        let _ = std::io::stdin().read(&mut [0]);
        // In a release, a panic ends the process, and nothing is dropped.
        std::mem::forget(screen);
        panic!("as requested");
    }
    let mut test = Command::new(std::env::current_exe().expect("a path"));
    test.args(["--exact", "top::a_panic_gives_the_terminal_back_before_it_says_why", "--nocapture"]).env(PANICS, "1");
    let mut terminal = Terminal::run(&test, 80, 24);
    terminal.shows(&["drawn"]);
    assert!(!terminal.is_as_before());
    terminal.press("x");
    terminal.shows(&["as requested"]);
    assert_eq!(terminal.ended(), Some(101));
    assert!(terminal.is_as_before());
}

#[test]
fn a_shell_suspends_it_and_has_its_screen_meanwhile() {
    let node = lone_node();
    let mut shell = Command::new("bash");
    shell.args(["--norc", "--noprofile", "-i"]).env("PS1", "ready> ").env("HISTFILE", "/dev/null");
    let terminal = Terminal::run(&shell, 80, 24);
    terminal.shows(&["ready>"]);
    let command = top(&node.address);
    let words = command.get_args().map(|word| word.to_string_lossy());
    let words = words.fold(command.get_program().to_string_lossy().into_owned(), |line, word| format!("{line} {word}"));
    terminal.press(&format!("{words}\r"));
    for times in 1..=2 {
        terminal.shows(&["1 of 1 nodes alive"]);
        terminal.press(CTRL_Z);
        terminal.shows_so("the shell's screen", |text| text.matches("Stopped").count() == times);
        assert!(terminal.look(|screen| !screen.alternate_screen() && !screen.hide_cursor()));
        terminal.press("fg\r");
    }
    terminal.shows(&["1 of 1 nodes alive"]);
    // A stopped process still exits on a signal.
    terminal.press(CTRL_Z);
    terminal.shows_so("the shell's screen", |text| text.matches("Stopped").count() == 3);
    terminal.press("top=$(jobs -p); kill %1; tail --pid=$top -f /dev/null; jobs\r");
    terminal.shows(&["Exit 143"]);
}

#[test]
fn without_colours_there_are_none() {
    let terminal = Terminal::run(top(&real::nobody()).env("NO_COLOR", "1"), 80, 24);
    terminal.shows(&["refused"]);
    assert!(!terminal.has_colours());
}

#[test]
fn a_terminal_that_has_only_lines_gets_one_table() {
    let node = lone_node();
    let mut terminal = Terminal::run(top(&node.address).env("TERM", "dumb"), 80, 24);
    let text = terminal.shows(&["EVICT/S", "alive"]);
    assert!(!text.contains("q quit"), "{text}");
    assert_eq!(terminal.ended(), Some(0));
}

#[test]
fn without_a_terminal_there_is_one_table() {
    let [first, _second] = node_pair(["n1", "n2"]);
    let (code, table, complaint) = capture(&mut top(&first.address));
    assert_eq!((code, complaint.as_str()), (Some(0), ""));
    assert_eq!(table.lines().count(), 3, "{table}");
    assert!(
        table.starts_with("NAME  STATE  ITEMS") && line(&table, "n2").starts_with("n2    alive      0 "),
        "{table}"
    );
    let (code, json, _) = capture(top(&first.address).arg("--json"));
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!((code, &json["nodes"][1]["name"], &json["nodes"][1]["items"]), (Some(0), &"n2".into(), &0.into()));
    assert_eq!(json["nodes"][0]["operations_per_s"], 0.0);

    let nobody = real::nobody();
    let (code, table, complaint) = capture(top(&nobody).arg("--once"));
    assert_eq!((code, table.as_str(), complaint.lines().count()), (Some(1), "", 1));
    assert!(complaint.starts_with(&format!("memring: {nobody}: ")), "{complaint}");
    let (code, _, complaint) = capture(&mut memring(&["top", "--interval", "5ms"]));
    assert!(code == Some(2) && complaint.contains("expected a time from 100ms to 1h"), "{complaint}");
}

#[test]
fn disks_have_a_column() {
    let folder = tempfile::tempdir().expect("a folder");
    let disk = format!("{}:64m", folder.path().join("values").display());
    let node = start_node(&["--replicas", "1", "--name", "n1", "--disk", &disk]);
    let terminal = Terminal::run(&top(&node.address), 100, 24);
    let text = terminal.shows(&["DISK", "disk 0B/"]);
    assert_eq!(line(&text, "n1").matches('/').count(), 2, "{text}");
    let json: serde_json::Value = serde_json::from_str(&capture(top(&node.address).arg("--json")).1).expect("JSON");
    assert!(json["nodes"][0]["disk_limit_bytes"].as_u64() > Some(32 << 20), "{json}");
}

/// A mock node that reports a key which would clear the screen and set the window's title.
fn serve_one_key(listener: &TcpListener) {
    let address = listener.local_addr().expect("bound");
    let member = format!(r#"{{"name":"n1","state":"alive","client":"{address}"}}"#);
    let status = format!(r#"{{"cluster":"mock","node":"n1","members":[{member}]}}"#);
    let status = format!("CONFIG status 0 {}\r\n{status}\r\nEND\r\n", status.len());
    for stream in listener.incoming().map_while(Result::ok) {
        let status = status.clone();
        let serve = move || {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            for line in lines {
                let answer: &str = match line.trim() {
                    "config get status" => &status,
                    "stats" => "STAT curr_items 7\r\nSTAT time 1766553700\r\nEND\r\n",
                    "stats latency" => "STAT p50_us 61\r\nSTAT p99_us 240\r\nSTAT p999_us 900\r\nEND\r\n",
                    "stats hotkeys" => "STAT 1 reads=12800 key=%1B%5B2J%1B%5D0%3Bowned%07\r\nEND\r\n",
                    "stats slow" => "STAT 1 at=1766553600.123 us=15320 command=get outcome=hit key=a%20b\r\nEND\r\n",
                    _ => "ERROR\r\n",
                };
                if (&stream).write_all(answer.as_bytes()).is_err() {
                    return;
                }
            }
        };
        std::thread::Builder::new().spawn(serve).expect("a thread");
    }
}

#[test]
fn keys_are_shown_and_steer_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    // It ends with the test's process.
    std::thread::Builder::new().spawn(move || serve_one_key(&listener)).expect("a thread");
    let terminal = Terminal::run(&top(&address), 80, 24);
    terminal.shows(&["mock: 1 of 1 nodes alive", "240µs"]);
    terminal.press("\r");
    terminal.shows(&["p99.9 900 µs", r"12k \u{1b}[2J\u{1b}]0;owned\u{7}"]);
    terminal.press(RIGHT);
    terminal.shows(&["100s  15ms get    hit    a b"]);
}
