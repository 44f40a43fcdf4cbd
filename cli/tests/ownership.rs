//! `memring memcached -u USER` on the files of a node that ran as root.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::memcached::{USER, can_change_user};
use crate::operator::{finds, stores};
use crate::real::{Node, capture, memring};

const ROOT: u32 = 0;
const SEGMENT: &str = "data/hints/0000000000000001.hints";

/// A directory of root, in which nodes run with the data directory `data` and the file `values`.
struct Host(TempDir);

impl Host {
    /// Lets a node store an item as root, and stops it.
    fn after_root() -> Option<Self> {
        let host = can_change_user().then(|| Self(tempfile::tempdir().expect("a folder")))?;
        host.set_mode("", 0o755);

        let mut node = Node::run(&mut host.command(ROOT));
        stores(&node, "k", "v");
        assert!(node.stop().expect("it ends").success());
        Some(host)
    }

    fn command(&self, user: u32) -> Command {
        let mut command = memring(&["memcached", "-t", "1", "-l", "127.0.0.1:0", "-o", "ext_path=values:64m"]);
        command.args(["-u", &user.to_string()]).env("MEMRING_DATA_DIR", self.path("data")).current_dir(self.path(""));
        command
    }

    /// Returns the log of a start as the user. A socket that cannot be made ends it before it reads or removes a file.
    fn transfer(&self) -> String {
        capture(self.command(USER).args(["-s", "missing/socket"])).2
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().expect("it exists").join(name)
    }

    fn set_mode(&self, name: &str, mode: u32) {
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).expect("changed");
    }

    #[track_caller]
    fn assert_owner(&self, owner: u32, names: &[&str]) {
        for name in names {
            assert_eq!(self.path(name).metadata().expect(name).uid(), owner, "{name}");
        }
    }
}

#[test]
fn the_user_serves_the_items_that_root_has_saved() {
    let Some(host) = Host::after_root() else { return };

    finds(&Node::run(&mut host.command(USER)), "k", "v");
    host.assert_owner(USER, &["data", "data/lock", "data/hints", "values"]);
    host.assert_owner(ROOT, &[""]);
}

#[test]
fn hints_and_all_snapshots_are_transferred() {
    let Some(host) = Host::after_root() else { return };
    let snapshots = ["data/items.snapshot.tmp", "values.snapshot", "values.snapshot.tmp"];
    for name in snapshots {
        fs::copy(host.path("data/items.snapshot"), host.path(name)).expect("copied");
    }
    fs::write(host.path(SEGMENT), "mrhints\0").expect("written");
    fs::create_dir(host.path("data/lost+found")).expect("made");

    host.transfer();
    host.assert_owner(USER, &snapshots);
    host.assert_owner(USER, &["data", "data/hints", SEGMENT]);
    host.assert_owner(ROOT, &["data/lost+found"]);
}

#[test]
fn foreign_files_and_their_directories_keep_their_owner() {
    let Some(host) = Host::after_root() else { return };
    let foreign = ["values", "data/notes", SEGMENT];
    for name in foreign {
        fs::write(host.path(name), "something else").expect("written");
    }
    chown(host.path("data/items.snapshot"), Some(USER + 1), None).expect("given away");

    let log = host.transfer();
    assert!(log.contains("data still belongs to root: it also holds") && log.contains("--data-dir"), "{log}");
    host.assert_owner(ROOT, &foreign);
    host.assert_owner(ROOT, &["data", "data/hints"]);
    host.assert_owner(USER + 1, &["data/items.snapshot"]);
}

#[test]
fn no_symbolic_link_is_followed() {
    for name in ["values", "data", "data/lock", "data/hints", "data/items.snapshot"] {
        let Some(host) = Host::after_root() else { return };
        fs::rename(host.path(name), host.path("target")).expect("moved");
        symlink(host.path("target"), host.path(name)).expect("linked");

        let log = host.transfer();
        assert!(log.contains(&format!("{name} still belongs to root")), "{log}");
        host.assert_owner(ROOT, &["target"]);
    }
}

#[test]
fn a_symbolic_link_above_the_data_directory_is_not_followed() {
    let Some(host) = Host::after_root() else { return };
    symlink(".", host.path("link")).expect("linked");

    let (_, _, log) = capture(host.command(USER).args(["-s", "missing/socket"]).env("MEMRING_DATA_DIR", "link/data"));
    assert!(log.contains("link is a symbolic link"), "{log}");
    host.assert_owner(ROOT, &["data", "data/lock"]);
}

#[test]
fn a_file_with_a_second_name_keeps_its_owner() {
    let Some(host) = Host::after_root() else { return };
    chown(host.path("data"), Some(USER), None).expect("given away");
    fs::hard_link(host.path("values"), host.path("first")).expect("linked");
    fs::hard_link(host.path("data/items.snapshot"), host.path("second")).expect("linked");

    host.transfer();
    host.assert_owner(ROOT, &["first", "second"]);
    host.assert_owner(USER, &["data/lock", "data/hints"]);
}

#[test]
fn a_node_keeps_its_files_until_it_is_killed() {
    let Some(host) = Host::after_root() else { return };
    host.set_mode("", 0o1777);
    host.set_mode("data", 0o1777);
    let options = ["-s", "socket", "-P", "pid"];
    let files = ["socket", "pid", "values", "data/lock"];
    let running = Node::run(host.command(ROOT).args(options));

    assert_eq!(capture(host.command(USER).args(options)).0, Some(2));
    host.assert_owner(ROOT, &files);

    drop(running);
    let _node = Node::run(host.command(USER).args(options));
    host.assert_owner(USER, &files);
    host.assert_owner(ROOT, &["data"]);
}
