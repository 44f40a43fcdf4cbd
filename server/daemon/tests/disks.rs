//! Values in a real file: those that do not fit in memory can be read by every command. Also files that cannot be used.

use std::process::ExitCode;

use memring_daemon::config::{Config, DiskSpec};
use memring_store::StoreConfig;

use crate::node::{Client, OneNode, config_with, free_port};

const MEMORY_BYTES: usize = 16 << 20;
const VALUES: usize = 1500;

fn value(number: usize) -> String {
    format!("{number:08}").repeat(2000 + number % 1900)
}

/// Writes three times what memory holds.
fn fill(client: &mut Client) {
    for number in 0..VALUES {
        let value = value(number);
        client.check(format!("set key-{number} 7 0 {}\r\n{value}\r\n", value.len()), "STORED\r\n");
    }
}

#[test]
fn values_on_disk_are_read_and_changed_like_those_in_memory() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = |name: &str| DiskSpec { path: folder.path().join(name), bytes: 128 << 20 };
    let node = OneNode::start(Config {
        disks: vec![file("one"), file("two")],
        threads: Some(2),
        ..config_with(|engine| engine.store = StoreConfig::new(MEMORY_BYTES, 1 << 20))
    });
    let (mut client, mut other) = (node.connect(), node.connect());
    fill(&mut client);
    assert!(client.stat("extstore_objects_used") as usize > VALUES / 3);
    for number in 0..VALUES {
        let value = value(number);
        let hit = format!("VALUE key-{number} 7 {}\r\n{value}\r\n", value.len());
        match number % 3 {
            0 => client.check(format!("get key-{number}\r\n"), format!("{hit}END\r\n")),
            1 => client.check(format!("mg key-{number} s v\r\n"), format!("VA {0} s{0}\r\n{value}\r\n", value.len())),
            // With a key that is nowhere, and one that was just read.
            _ => other.check(format!("get nothing key-{number} key-{number}\r\n"), format!("{hit}{hit}END\r\n")),
        }
    }
    // Requests that came behind one for a disk are answered behind it.
    client.check("get key-3\r\nget nothing\r\nversion\r\n", {
        let value = value(3);
        format!("VALUE key-3 7 {}\r\n{value}\r\nEND\r\nEND\r\nVERSION 1.6.45\r\n", value.len())
    });
    fill(&mut client);
    client.check("append key-5 0 0 1\r\n!\r\ndelete key-6\r\nget key-6\r\n", "STORED\r\nDELETED\r\nEND\r\n");
    let longer = value(5) + "!";
    client.check("get key-5\r\n", format!("VALUE key-5 7 {}\r\n{longer}\r\nEND\r\n", longer.len()));
    client.check(
        "add key-7 0 0 1\r\n!\r\ntouch key-7 100\r\nflush_all\r\nget key-8\r\n",
        "NOT_STORED\r\nTOUCHED\r\nOK\r\nEND\r\n",
    );
    assert_eq!((client.stat("evictions"), client.stat("miss_from_extstore")), (0, 0));
}

#[test]
fn a_file_that_cannot_be_used_ends_the_node_unless_memcached_would_have_had_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let disks = vec![DiskSpec { path: folder.path().join("no/such/folder/file"), bytes: 64 << 20 }];
    let node = OneNode::start(Config { disks: disks.clone(), disks_may_fail: true, ..Config::default() });
    node.connect().check("set a 0 0 1\r\nx\r\nget a\r\n", "STORED\r\nVALUE a 0 1\r\nx\r\nEND\r\n");
    let ports = [(); 3].map(|()| free_port());
    let config = Config { port: ports[0], peer_port: ports[1], admin_port: ports[2], disks, ..Config::default() };
    assert_ne!(memring_daemon::serve(&config), ExitCode::SUCCESS);
}
