//! A node that is alone keeps its items in `--data-dir` while its process does not run, and takes them back once.

use std::io::Read;
use std::path::{Path, PathBuf};

use memring_daemon::config::{Config, JoinTarget};
use memring_engine::state::Settings;
use memring_store::StoreConfig;

use crate::node::{Client, OneNode, config_with, pause, until};

/// In as many partitions, about.
const ITEMS: usize = 3000;

/// Where the moment of writing lies in the file, in unix milliseconds.
const WRITTEN_AT: std::ops::Range<usize> = 28..36;

fn start(dir: &Path, config: Config) -> OneNode {
    OneNode::start(Config {
        data_dir: Some(dir.to_owned()),
        engine: Settings { shutdown_enabled: true, ..config.engine },
        ..config
    })
}

fn stop(node: OneNode) {
    let mut client = node.connect();
    client.check("shutdown graceful\r\n", "");
    node.until_ended();
}

fn snapshot(dir: &Path) -> PathBuf {
    dir.join("items.snapshot")
}

fn fill(client: &mut Client) {
    for number in 0..ITEMS {
        client.check(format!("set k{number} 7 0 {}\r\n{number}\r\n", number.to_string().len()), "STORED\r\n");
    }
}

/// What a get or gets of one key is answered: the words of its first line, and the value; `None` is a miss.
fn exchange(client: &mut Client, request: &str) -> Option<(Vec<String>, String)> {
    let text = client.until_end(&format!("{request}\r\n"));
    let mut lines = text.lines();
    let words = lines.next().filter(|line| line.starts_with("VALUE "))?.split(' ').map(str::to_owned).collect();
    Some((words, lines.next().expect("a value").to_owned()))
}

/// How many of them a node has, each whole.
fn held(client: &mut Client) -> usize {
    let has = |number: &usize| {
        let found = exchange(client, &format!("get k{number}"));
        if let Some((words, value)) = &found {
            assert_eq!((words[2].as_str(), value), ("7", &number.to_string()), "k{number}");
        }
        found.is_some()
    };
    (0..ITEMS).filter(has).count()
}

#[test]
fn a_lone_node_has_its_items_back_after_a_planned_stop() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = start(dir.path(), Config::default());
    let mut client = node.connect();
    fill(&mut client);
    client.check(
        "set short 0 1 1\r\n1\r\nset deleted 0 0 1\r\n1\r\ndelete deleted\r\n",
        "STORED\r\nSTORED\r\nDELETED\r\n",
    );
    client.check("set count 0 0 2\r\n41\r\nincr count 1\r\n", "STORED\r\n42\r\n");
    let token = exchange(&mut client, "gets k5").expect("a hit").0.pop().expect("a token");
    stop(node);
    assert!(snapshot(dir.path()).is_file());
    // Until the short one's time is over.
    std::iter::repeat_with(pause).take(60).for_each(drop);
    let node = start(dir.path(), Config::default());
    assert!(!snapshot(dir.path()).exists(), "what is kept is served once");
    let mut client = node.connect();
    assert_eq!(held(&mut client), ITEMS);
    client.check("get short deleted\r\n", "END\r\n");
    client.check("incr count 1\r\n", "43\r\n");
    // Tokens are as they were, and later ones are other ones.
    client.check(format!("cas k5 0 0 3 {token}\r\nnew\r\ncas k5 0 0 3 {token}\r\nold\r\n"), "STORED\r\nEXISTS\r\n");
    client.check("get k5\r\n", "VALUE k5 0 3\r\nnew\r\nEND\r\n");
}

#[test]
fn what_was_flushed_is_not_kept() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = start(dir.path(), Config::default());
    let mut client = node.connect();
    client.check("set old 0 0 1\r\n1\r\nflush_all\r\nset new 0 0 1\r\n2\r\n", "STORED\r\nOK\r\nSTORED\r\n");
    stop(node);
    let node = start(dir.path(), Config::default());
    node.connect().check("get old new\r\n", "VALUE new 0 1\r\n2\r\nEND\r\n");
}

fn items(client: &mut Client) -> usize {
    client.stat("curr_items") as usize
}

/// Starts on a folder with this snapshot in it, and says how many items are there.
fn back(dir: &Path, bytes: &[u8], config: Config) -> usize {
    std::fs::write(snapshot(dir), bytes).expect("written");
    let unfinished = dir.join("items.snapshot.tmp");
    std::fs::write(&unfinished, bytes).expect("written");
    let node = start(dir, config);
    // What the first releases have not finished is of no use.
    until(|| !unfinished.exists());
    let mut client = node.connect();
    let (items, _whole) = (items(&mut client), held(&mut client));
    // Nothing that is left aside is found by the next start.
    assert!(!snapshot(dir).exists());
    node.connect().check("flush_all\r\n", "OK\r\n");
    stop(node);
    let _ = std::fs::remove_file(snapshot(dir));
    items
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn what_is_torn_or_changed_is_left_out_and_nothing_else() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = start(dir.path(), Config::default());
    let mut client = node.connect();
    fill(&mut client);
    // So that there are some pages.
    const LONG: usize = 400;
    let all = ITEMS + LONG;
    for number in 0..LONG {
        client.check(format!("set long{number} 0 0 9000\r\n{:9000}\r\n", number), "STORED\r\n");
    }
    stop(node);
    let whole = std::fs::read(snapshot(dir.path())).expect("a file");
    let changed = |at: usize| {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        bytes
    };
    assert_eq!(back(dir.path(), &whole, Config::default()), all);
    assert_eq!(back(dir.path(), &changed(3), Config::default()), 0, "a strange file");
    assert_eq!(back(dir.path(), &changed(17), Config::default()), 0, "another version");
    assert_eq!(back(dir.path(), &whole[..20], Config::default()), 0, "not even a head");
    assert_eq!(back(dir.path(), &whole[..whole.len() - 1], Config::default()), all, "only the end mark is torn");
    let half = back(dir.path(), &whole[..whole.len() / 2], Config::default());
    let damaged = back(dir.path(), &changed(whole.len() / 2), Config::default());
    assert!(0 < half && half < damaged && damaged < all, "{half} of half a file, {damaged} of a damaged one");
}

/// As commit c1ad7e1, the last to write version 1, wrote it at a SIGTERM, after `set k0 0 0 1` to `set k19 19 0 3` with the
/// squares of their numbers, `set ends 0 2100000000 4`, `set over 0 2 4`, a deleted key, `incr count 1` from 41,
/// `md stale I T2100000000` of a value, and some reads.
const VERSION_1: &[u8] = include_bytes!("snapshots/version-1.snapshot");

#[test]
fn a_snapshot_of_version_1_opens_whole() {
    let dir = tempfile::tempdir().expect("a folder");
    std::fs::write(snapshot(dir.path()), VERSION_1).expect("written");
    let node = start(dir.path(), config_with(|engine| engine.remove_after = None));
    let mut client = node.connect();
    for number in 0..20 {
        let (words, value) = exchange(&mut client, &format!("get k{number}")).expect("a hit");
        assert_eq!((words[2].clone(), value), (number.to_string(), (number * number).to_string()));
    }
    client.check("get ends over gone read\r\n", "VALUE ends 0 4\r\nlate\r\nVALUE read 3 5\r\noften\r\nEND\r\n");
    client.check("incr count 1\r\nmg stale s v\r\n", "43\r\nVA 5 s5 Z X\r\nvalue\r\n");
    client.check("cas k5 5 0 1 259738000890532864\r\n6\r\n", "STORED\r\n");
    assert_eq!(items(&mut client), 24, "all but one that has expired");
    stop(node);
    let written_at = |at: u64| {
        let mut bytes = VERSION_1.to_vec();
        bytes[WRITTEN_AT].copy_from_slice(&at.to_le_bytes());
        bytes
    };
    assert_eq!(back(dir.path(), VERSION_1, Config::default()), 0, "older than a node is expected back");
    let of_another_cluster = config_with(|engine| {
        engine.cluster = "another".to_owned();
        engine.remove_after = None;
    });
    assert_eq!(back(dir.path(), VERSION_1, of_another_cluster), 0);
    assert_eq!(back(dir.path(), &written_at(u64::MAX / 2), Config::default()), 0, "from the far future");
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_that_joins_has_its_items_back_only_where_it_is_alone() {
    let dir = tempfile::tempdir().expect("a folder");
    let join = |port| vec![JoinTarget { host: "127.0.0.1".to_owned(), port: Some(port) }];
    let alone = || Config { join: join(1), ..config_with(|engine| engine.expect = Some(1)) };
    let node = start(dir.path(), alone());
    fill(&mut node.connect());
    stop(node);
    let node = start(dir.path(), alone());
    assert_eq!(held(&mut node.connect()), ITEMS);
    stop(node);
    // Others have answered meanwhile.
    let other = OneNode::start(Config::default());
    let config = Config {
        name: Some("n2".to_owned().try_into().expect("legal")),
        join: join(other.config.peer_port),
        ..Config::default()
    };
    let node = start(dir.path(), config);
    let mut client = node.connect();
    assert_eq!((held(&mut client), items(&mut client)), (0, 0));
}

#[test]
fn values_of_every_size_are_kept() {
    let dir = tempfile::tempdir().expect("a folder");
    let config = || config_with(|engine| engine.store = StoreConfig::new(256 << 20, 6 << 20));
    let node = start(dir.path(), config());
    let mut client = node.connect();
    let sizes = [0, 1, 20_000, 300_000, (1 << 20) - 50, 1 << 20, 5_000_000, 6_000_000];
    let value = |size: usize| (0..size).map(|at| b'a' + (at % 23) as u8).collect::<Vec<_>>();
    for size in sizes {
        client.send([format!("set v{size} 0 0 {size}\r\n").as_bytes(), &value(size), b"\r\n"].concat());
        client.check("", "STORED\r\n");
    }
    stop(node);
    let node = start(dir.path(), config());
    let mut client = node.connect();
    for size in sizes {
        let expected = [format!("VALUE v{size} 0 {size}\r\n").as_bytes(), &value(size), b"\r\nEND\r\n"].concat();
        client.send(format!("get v{size}\r\n").as_bytes());
        let mut answer = vec![0; expected.len()];
        client.read_exact(&mut answer).expect("an answer");
        assert!(answer == expected, "{size} bytes");
    }
}
