//! Statistics of real nodes that have disks and shares of the memory.

use crate::real::{capture, eventually, memring, send_and_quit, start_node};

#[test]
fn nodes_with_a_disk_and_the_most_shares_are_all_in_the_sums() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let prefix = |number: usize| format!("{number:0200}:");
    let table = |number| format!("[[namespace]]\nprefix = '{}'\nmemory_max = '50%'\n", prefix(number));
    std::fs::write(path("config"), (0..256).map(table).collect::<String>()).expect("written");
    let start = |name: &str, more: &[&str]| {
        let (config, disk) = (path("config"), format!("{}:64m", path(name)));
        start_node(&[&["--replicas", "2", "--name", name, "--config", &config, "--disk", &disk], more].concat())
    };
    let first = start("n1", &[]);
    let _second = start("n2", &["--join", &first.peers]);
    let set = format!("set {}key 0 0 1\r\nx\r\n", prefix(255));
    eventually("both nodes are in the sum", || {
        send_and_quit(&first, &set);
        let sum = send_and_quit(&first, "stats cluster\r\n");
        (sum.contains("STAT nodes_answered 2\r\n") && sum.contains("STAT curr_items 2\r\n")).then_some(())
    });
    eventually("the last namespace has the items of both", || {
        let (_, status, _) = capture(&mut memring(&["status", "--json", "--server", &first.address]));
        let status: serde_json::Value = serde_json::from_str(&status).ok()?;
        let last = status["namespaces"].as_array()?.iter().find(|row| row["prefix"] == prefix(255))?;
        (last["items"] == 2).then_some(())
    });
}

#[test]
fn ext_item_size_is_the_smallest_value_for_disks() {
    for (arguments, bytes) in [(&[][..], 512), (&["--disk-min-value", "2k"], 2048)] {
        let node = start_node(&[&["--replicas", "1"], arguments].concat());
        let settings = send_and_quit(&node, "stats settings\r\n");
        assert!(settings.contains(&format!("STAT ext_item_size {bytes}\r\n")), "{settings}");
    }
}
