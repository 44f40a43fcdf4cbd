//! A node whose configuration, accounts, certificates and data are on a file system that stops answering.
#![cfg(target_os = "linux")]

use std::path::Path;
use std::process::Command;

use memring_launcher::prerequisite::{has_program, machine_allows};

use crate::certificates::{Authority, for_days};
use crate::real::{Client, MEMRING, Node, Process, eventually, nobody};

/// Covers the folder `$0` with a FUSE file system without a server. Each access hangs while descriptor 3 is open.
const MOUNT: &str = "exec 3<>/dev/fuse && mount -cin -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 hung \"$0\"";

fn can_hang(folder: &Path) -> bool {
    ["unshare", "nsenter", "mount"].into_iter().all(has_program)
        && machine_allows("FUSE", Command::new("unshare").args(["-rm", "sh", "-c", MOUNT]).arg(folder))
}

fn shell_beside(node: &Node, script: &str, folder: &Path) -> Command {
    let mut shell = Command::new("nsenter");
    shell.args(["--preserve-credentials", "-U", "-m", "-t", &node.pid().to_string(), "sh", "-c", script]).arg(folder);
    shell
}

/// Makes the folder hang for this node alone, until the returned process is dropped.
fn hang(node: &Node, folder: &Path) -> Process {
    let holder = Process::start(&mut shell_beside(node, &format!("{MOUNT} && exec sleep 600"), folder));
    let mounts = format!("/proc/{}/mounts", node.pid());

    eventually("it is mounted", || std::fs::read_to_string(&mounts).ok().filter(|mounts| mounts.contains("\nhung ")));
    holder
}

fn start(files: &Authority) -> Node {
    files.sign("n1", &["127.0.0.1"], for_days(1));
    std::fs::write(files.path("users"), "user:secret\n").expect("written");
    std::fs::write(files.path("config"), "threads = 1\nreplicas = 1\n").expect("written");

    let mut node = Node::memring(MEMRING, "n1");
    node.add_options(["--open-probes", "--listen", &format!("notls:127.0.0.1,{}", nobody())]);
    node.add_options(["--config", &files.text("config"), "--auth-file", &files.text("users")]);
    node.add_options(["--tls-cert", &files.text("n1.crt"), "--tls-key", &files.text("n1.key")]);
    node.add_options(["--disk", &files.text("values:64m")]);

    node.wrap(["unshare", "-rm"]).start().expect("it starts");
    node.wait_listening().expect("it listens");
    node
}

fn log_in(node: &Node) -> Client {
    let mut client = node.client();
    client.set("login", 0, "user secret");
    client
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_node_serves_while_its_files_hang_and_reads_them_afterwards() {
    let files = Authority::new();
    let folder = files.path("");
    if !can_hang(&folder) {
        return;
    }
    let mut node = start(&files);
    let mut operator = log_in(&node);

    let holder = hang(&node, &folder);
    node.signal("HUP").expect("it runs");
    operator.send("refresh_certs\r\nmn\r\n");

    for failure in ["cannot reload --auth-file", "cannot reload the configuration"] {
        assert!(node.follow_log().any(|line| line.contains(failure) && line.contains("timed out")));
        log_in(&node).set("key", 0, "value");
        node.get_ok("/livez").expect("it is alive");
    }
    assert_ne!(operator.line(), "OK");
    assert_eq!(operator.line(), "MN");

    drop(holder);
    assert!(shell_beside(&node, "umount -cnl \"${0%/}\"", &folder).status().expect("it runs").success());
    assert_eq!(operator.send("refresh_certs\r\n").line(), "OK");

    // A planned stop gets as far as closing its clients without the disk.
    let _holder = hang(&node, &folder);
    node.signal("TERM").expect("it runs");
    assert_eq!(operator.until_closed(""), "");
}
