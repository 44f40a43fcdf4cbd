//! `memring bench` against a real node: its counts match the requests that the node received.

use std::fs;
use std::io::{Cursor, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::real::{Node, Process, capture, eventually, lone_node, memring, nobody, object, with_few_files};

fn bench(node: &Node, words: &str) -> Command {
    let mut command = memring(&["bench", "--json", "--warm-up", "0s", "--server", &node.address]);
    command.args(words.split_whitespace());
    command
}

fn counter(node: &Node, name: &str) -> u64 {
    let (_, json, _) = capture(&mut memring(&["stats", "--json", "--server", &node.address]));
    object(&json)[name].as_u64().expect("a number")
}

/// Waits until more than this many keys have been requested from the node.
fn until_requested(node: &Node, keys: u64) {
    eventually("the load runs", || (counter(node, "cmd_get") > keys).then_some(()));
}

/// What a load says, and how it ends.
fn outcome(load: &mut Process) -> (Option<i32>, String) {
    let mut text = String::new();
    load.0.stdout.take().expect("piped").read_to_string(&mut text).expect("text");
    (load.0.wait().expect("it ends").code(), text)
}

#[test]
fn a_closed_loop_sends_just_what_was_configured() {
    sends_what_was_configured("ascii");
}

#[test]
fn it_does_so_by_the_binary_protocol_too() {
    sends_what_was_configured("binary");
}

fn sends_what_was_configured(protocol: &str) {
    let node = lone_node();
    let words =
        "--fill --keys 500 --operations 5k --multi-get 3 --value-size 10..2k --pipeline 8 --threads 2 --connections 4";
    let (code, json, stderr) = capture(bench(&node, words).args(["--protocol", protocol]));
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    let report = object(&json);
    let count = |name: &str| report[name].as_u64().unwrap_or_else(|| panic!("{name} in {json}"));
    assert_eq!((count("operations"), count("errors_total"), count("misses")), (5000, 0, 0));
    assert_eq!((count("gets") + count("sets"), count("hits")), (5000, 3 * count("gets")));
    assert_eq!((counter(&node, "cmd_get"), counter(&node, "cmd_set")), (3 * count("gets"), count("sets") + 500));
    assert_eq!(report["latency_us"]["from_sent"]["get"]["count"], count("gets"));
    let series = report["series"].as_array().expect("a series");
    assert_eq!(series.iter().filter_map(|row| row["operations"].as_u64()).sum::<u64>(), 5000);
}

#[test]
fn more_connections_than_files_at_first_are_made() {
    let node = lone_node();
    let words = "--keys 50 --operations 1k --connections 200 --threads 1";
    let (code, json, stderr) = capture(&mut with_few_files(&bench(&node, words), 64));
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    assert_eq!((&object(&json)["operations"], &object(&json)["errors_total"]), (&1000.into(), &0.into()), "{json}");
}

#[test]
fn an_open_loop_sends_what_is_due_and_no_more() {
    let node = lone_node();
    let words = "--keys 50 --rate 2k --duration 1s --ratio 0:1 --connections 3 --distribution uniform";
    let (code, json, _) = capture(&mut bench(&node, words));
    let report = object(&json);
    assert_eq!((code, &report["operations"], &report["errors_total"]), (Some(0), &2000.into(), &0.into()), "{json}");
    assert_eq!((counter(&node, "cmd_set"), report["asked"]["loop"].as_str()), (2000, Some("open")));
    let p50 = |from: &str| report["latency_us"][from]["all"]["p50"].as_f64().expect("a number");
    assert!(p50("from_due") >= p50("from_sent"), "{json}");
}

#[test]
fn several_servers_have_their_share() {
    let nodes = [lone_node(), lone_node()];
    let servers = format!("{},{}", nodes[0].address, nodes[1].address);
    let words =
        ["bench", "--ratio", "1:0", "--operations", "1k", "--rate", "20k", "--warm-up", "0s", "--server", &servers];
    let (code, tables, _) = capture(&mut memring(&words));
    assert_eq!(code, Some(0), "{tables}");
    assert!(tables.contains("\n1000 requests in ") && tables.contains("\nfrom due, all "), "{tables}");
    assert_eq!(nodes.each_ref().map(|node| counter(node, "cmd_get")), [500, 500]);
}

#[test]
fn ctrl_c_ends_a_load_and_reports_what_was_measured() {
    let (node, folder) = (lone_node(), tempfile::tempdir().expect("a folder"));
    let picture = folder.path().join("run.svg");
    let mut load = Process::start(bench(&node, "--duration 60s --plot").arg(&picture).stdout(Stdio::piped()));
    until_requested(&node, 100);
    load.interrupt();
    let (code, json) = outcome(&mut load);
    assert!(texts(&picture).contains(&"Latency over time".to_owned()));
    let report = object(&json);
    assert_eq!((code, &report["interrupted"]), (Some(130), &true.into()));
    assert!(report["operations"].as_u64() > Some(100) && report["seconds"].as_f64() < Some(60.0), "{json}");
}

/// The texts of a picture, which is XML.
fn texts(path: &Path) -> Vec<String> {
    let svg = fs::read_to_string(path).expect("a picture");
    let document = roxmltree::Document::parse(&svg).unwrap_or_else(|error| panic!("{error}: {svg}"));
    let texts = document.descendants().filter(|element| element.has_tag_name("text"));
    texts.filter_map(|element| element.text().map(str::to_owned)).collect()
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_load_is_drawn_and_each_second_has_a_row() {
    let (node, folder) = (lone_node(), tempfile::tempdir().expect("a folder"));
    let [svg, png, csv] = ["run.svg", "run.PNG", "run.csv"].map(|name| folder.path().join(name));
    fs::write(&csv, "x".repeat(10_000)).expect("written");
    let mut load = bench(&node, "--rate 500 --duration 2s --plot");
    let (code, json, stderr) = capture(load.arg(&svg).arg("--plot").arg(&png).arg("--csv").arg(&csv));
    assert_eq!((code, stderr.as_str()), (Some(0), ""));

    let texts = texts(&svg);
    let has = |text: &str| texts.iter().any(|found| found == text);
    assert!(has(&node.address) && has("Latency by percentile") && has("99 %") && has("1 s"), "{texts:?}");
    let png = png::Decoder::new(Cursor::new(fs::read(png).expect("a picture"))).read_info().expect("a PNG");
    assert!(png.info().width > 1000);

    let report = object(&json);
    let heat = report["heat_map"]["columns"].as_array().expect("columns").iter().flat_map(|column| column.as_array());
    assert_eq!(heat.flatten().filter_map(Value::as_u64).sum::<u64>(), 1000, "{json}");
    let csv = fs::read_to_string(csv).expect("rows");
    let rows: Vec<Vec<&str>> = csv.lines().map(|line| line.split(',').collect()).collect();
    assert_eq!(rows[0], ["second", "operations", "hits", "misses", "errors", "p50_us", "p99_us", "max_us"]);
    let seconds: Vec<&str> = rows[1..].iter().map(|row| row[0]).collect();
    let operations: u64 = rows[1..].iter().map(|row| row[1].parse::<u64>().expect("a number")).sum();
    assert_eq!((seconds, operations), (vec!["1", "2"], 1000), "{csv}");
}

#[test]
fn rows_can_be_printed() {
    let node = lone_node();
    let words = ["bench", "--warm-up", "0s", "--operations", "100", "--csv", "-", "--server", &node.address];
    let (code, csv, _) = capture(&mut memring(&words));
    let lines: Vec<&str> = csv.lines().collect();
    assert_eq!((code, lines.len()), (Some(0), 2), "{csv}");
    assert!(lines[0].starts_with("second,operations,") && lines[1].starts_with("1,100,"), "{csv}");
}

#[test]
fn results_of_two_runs_are_drawn_side_by_side() {
    let (node, folder) = (lone_node(), tempfile::tempdir().expect("a folder"));
    let runs = ["a <b>.json", "b.json"].map(|name| folder.path().join(name));
    for run in &runs {
        let (code, json, _) = capture(&mut bench(&node, "--operations 200"));
        fs::write(run, json).expect("written");
        assert_eq!(code, Some(0));
    }
    let picture = folder.path().join("both.svg");
    let (code, stdout, stderr) = capture(memring(&["bench", "plot"]).args(&runs).arg("--plot").arg(&picture));
    assert_eq!((code, stdout.as_str(), stderr.as_str()), (Some(0), "", ""));
    let texts = texts(&picture);
    assert!(["a <b>", "b"].iter().all(|name| texts.iter().any(|text| text == name)), "{texts:?}");
}

#[test]
fn what_cannot_be_written_is_said_before_the_load() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = |name: &str| folder.path().join(name).display().to_string();
    fs::write(at("notes.txt"), "mine").expect("written");
    fs::create_dir(at("folder.svg")).expect("a folder");
    let closed = nobody();
    for (words, message) in [
        (["--plot", &at("notes.txt")], "expected a name that ends in .svg or .png"),
        (["--csv", &at("notes.txt")], "expected a name that ends in .csv, or -"),
        (["--plot", &at("nowhere/a.svg")], "No such file or directory (os error 2)"),
        (["--csv", &at("nowhere/a.csv")], "No such file or directory (os error 2)"),
        (["--plot", &at("folder.svg")], "not a regular file"),
    ] {
        let (code, stdout, stderr) = capture(memring(&["bench", "--server", &closed]).args(words));
        assert_eq!((code, stdout.as_str(), stderr.lines().count()), (Some(2), "", 1), "{stderr}");
        assert!(stderr.ends_with(&format!("{}: {message}\n", words[1])), "{stderr}");
    }
    assert_eq!(fs::read_to_string(at("notes.txt")).expect("it is there"), "mine");
    // A load that fails leaves what there was.
    fs::write(at("old.svg"), "old").expect("written");
    let words = ["bench", "--server", &closed, "--plot", &at("old.svg"), "--plot", &at("new.svg")];
    let (code, _, stderr) = capture(&mut memring(&words));
    assert!(code == Some(1) && stderr.contains("cannot connect"), "{stderr}");
    assert_eq!(
        (fs::read_to_string(at("old.svg")).ok().as_deref(), Path::new(&at("new.svg")).exists()),
        (Some("old"), false)
    );
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_server_that_dies_is_counted_and_not_timed() {
    let mut node = lone_node();
    let mut load = Process::start(bench(&node, "--rate 500 --duration 3s --timeout 500ms").stdout(Stdio::piped()));
    until_requested(&node, 10);
    node.kill();
    let (code, json) = outcome(&mut load);
    assert_eq!(code, Some(0));
    let report = object(&json);
    let count = |path: &str| report.pointer(path).and_then(Value::as_u64).unwrap_or_else(|| panic!("{path} in {json}"));
    assert!(count("/errors/unsent") > 0 && count("/errors/connect") > 0, "{json}");
    let unanswered = count("/errors_total") - count("/errors/connect");
    assert_eq!(
        (count("/operations") + unanswered, count("/latency_us/from_due/all/count")),
        (1500, count("/operations"))
    );
}

#[test]
fn what_cannot_be_measured_is_one_line() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let closed = nobody();
    let refused = format!("memring: cannot connect to {closed}: Connection refused (os error 111)\n");
    let unfilled = format!("memring: {closed}: filling: cannot connect: ");
    for (words, code, line) in [
        (&["--keys", "x"][..], 2, "memring: --keys x: expected a whole number from 1 to 10000000000\n"),
        (&["--server", &closed], 1, &refused),
        (&["--server", &closed, "--fill"], 1, &unfilled),
    ] {
        let (ended_with, stdout, stderr) = capture(memring(&["bench"]).args(words));
        assert_eq!((ended_with, stdout.as_str(), stderr.lines().count()), (Some(code), "", 1), "{stderr}");
        assert!(stderr.starts_with(line), "{stderr}");
    }
    // A server that never answers: every request fails, and so does the command.
    let address = silent.local_addr().expect("bound").to_string();
    let words =
        ["bench", "--json", "--server", &address, "--operations", "16", "--warm-up", "0s", "--timeout", "100ms"];
    let (code, json, _) = capture(&mut memring(&words));
    let report = object(&json);
    assert_eq!((code, &report["errors"]["timeout"], &report["operations"]), (Some(1), &16.into(), &0.into()), "{json}");
}
