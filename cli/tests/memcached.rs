//! The binary as a replacement for memcached: its name, its exit codes, a chart's arguments.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use memring_launcher::prerequisite::{Provider, has_program, machine_allows, require};

use crate::certificates::{Authority, for_days};
use crate::operator::{finds, stores};
use crate::real::{
    Client, MEMRING, Node, Process, capture, eventually, memring, scratch_path, send_and_quit, signal, text,
    with_few_files,
};

fn memcached(arguments: &[&str]) -> Command {
    let mut command = memring(&["memcached"]);
    command.args(arguments);
    command
}

#[test]
fn a_link_called_memcached_is_memcached() {
    let folder = scratch_path("link");
    fs::create_dir_all(&folder).expect("a folder");
    let link = folder.join("memcached");
    std::os::unix::fs::symlink(MEMRING, &link).expect("a link");
    let linked = Command::new(&link).arg("-V").output().expect("it runs");
    let named = memcached(&["-V"]).output().expect("it runs");
    fs::remove_dir_all(&folder).expect("removed");
    for Output { status, stdout, .. } in [linked, named] {
        assert_eq!(status.code(), Some(0));
        assert!(text(&stdout).starts_with("memcached "), "{}", text(&stdout));
    }
    // By its own name it is memring.
    let own = memring(&["--version"]).output().expect("it runs");
    assert!(text(&own.stdout).starts_with("memring "), "{}", text(&own.stdout));
}

#[test]
fn what_is_wrong_is_one_line() {
    for (arguments, code) in [
        (&["-q"][..], 1),
        (&["-m"], 1),
        (&["--nope"], 1),
        (&["-o", "bogus"], 1),
        (&["-I", "5g"], 2),
        (&["-c", "0"], 2),
        (&["-c", "2000000"], 2),
        // A gigabyte, given in bytes.
        (&["-m", "1073741824"], 2),
        (&["-Z"], 2),
        (&["-S"], 2),
    ] {
        let Output { status, stdout, stderr } = memcached(arguments).output().expect("it runs");
        assert_eq!((status.code(), text(&stdout)), (Some(code), ""), "{arguments:?}");
        assert!(text(&stderr).starts_with("memring memcached: -"), "{}", text(&stderr));
        assert_eq!(text(&stderr).lines().count(), 1, "{}", text(&stderr));
    }
}

#[test]
fn a_chart_starts_a_node_that_takes_its_largest_chunks() {
    // Loki's list as its chart writes it; only where to listen and where the disk is are the test's own.
    let folder = tempfile::tempdir().expect("a folder");
    fs::set_permissions(&folder, Permissions::from_mode(0o777)).expect("open to the user of -u");
    let disk = folder.path().join("file");
    let extended = format!("--extended=modern,track_sizes,ext_path={}:9G,ext_wbuf_size=16", disk.display());
    let arguments = ["-m 8192", &extended, "-I 5m", "-c 16384", "-v", "-u 11211", "-t 4", "-l 127.0.0.1", "-p -1"];
    let node = Node::run(&mut memcached(&arguments));
    assert_eq!(node.log()[0], "memring memcached: ignored options: -o modern, track_sizes, ext_wbuf_size");

    let value = "x".repeat(1_500_000);
    let mut client = node.client().with_timeout(Duration::from_secs(30));
    let reply = client.until_end(&format!("set chunk 0 0 {}\r\n{value}\r\nget chunk\r\n", value.len()));
    assert!(reply == format!("STORED\r\nVALUE chunk 0 {}\r\n{value}\r\nEND\r\n", value.len()), "{reply:.80}");
}

#[test]
fn a_node_alone_advertises_no_address_to_clients_of_other_hosts() {
    for (listen, answer) in [
        // Every address, as memcached has it by default.
        (&["-p", "-1"][..], "ERROR\r\n"),
        (&["-p", "-1", "-l", "127.0.0.1"], "CONFIG cluster 0 "),
    ] {
        let node = Node::run(&mut memcached(listen));
        let client = Client::open(("127.0.0.1", node.socket_address().port()));
        client.with_timeout(Duration::from_secs(30)).check("config get cluster\r\n", answer);
    }
}

/// Reads a value of `stats settings` over a Unix socket.
fn setting(client: &UnixStream, name: &str) -> String {
    Client::new(client).stats("stats settings").0.remove(name).unwrap_or_else(|| panic!("no {name}"))
}

#[test]
fn in_the_background_it_listens_when_the_command_ends() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    let (socket, pid_file) = (path("socket"), path("pid"));
    let arguments = ["-d", "-P", &pid_file, "-s", &socket, "-C", "-b", "77", "-B", "auto"];
    let (code, stdout, stderr) = capture(&mut memcached(&arguments));
    assert_eq!((code, stdout.as_str()), (Some(0), ""), "{stderr}");
    assert!(stderr.starts_with("memring memcached: ignored options: -C\n"), "{stderr}");
    let client = UnixStream::connect(&socket).expect("it listens");
    let reply = ["cas_enabled", "tcp_backlog", "binding_protocol"].map(|name| setting(&client, name));
    assert_eq!(reply, ["no", "77", "auto-negotiate"], "as they were given");

    let node: u32 = fs::read_to_string(&pid_file).expect("is there").trim().parse().expect("a process");
    let stat = fs::read_to_string(format!("/proc/{node}/stat")).expect("it runs");
    // proc(5): the session is the fourth field behind the command, which is in parentheses.
    let session = stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(3));
    assert_eq!(session, Some(node.to_string().as_str()), "{stat}");
    // One that cannot listen says so, and leaves no file of its own behind.
    let (code, _, stderr) = capture(&mut memcached(&["-d", "-s", &socket, "-P", &path("other")]));
    assert_eq!((code, stderr.lines().count()), (Some(1), 1), "{stderr}");
    assert!(stderr.contains("another process listens there"), "{stderr}");
    assert!(!folder.path().join("other").exists());
    signal("TERM", node);
    eventually("it ends", || (!Path::new(&pid_file).exists()).then_some(()));
}

#[test]
fn a_low_limit_of_open_files_is_raised() {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("socket");
    let command = memcached(&["-c", "600", "-s", &socket.to_string_lossy()]);
    let _node = Process::start(&mut with_few_files(&command, 64));
    let client = eventually("it listens", || UnixStream::connect(&socket).ok());
    assert_eq!(setting(&client, "maxconns"), "600");
    let clients: Vec<_> = (0..100).map(|_| UnixStream::connect(&socket).expect("there is capacity")).collect();
    for client in &clients {
        assert_eq!(setting(client, "maxconns"), "600");
    }
}

/// A user and a group that need not exist.
pub(crate) const USER: u32 = 11_211;

/// Whether this process can change to [`USER`] by setpriv(1).
pub(crate) fn can_change_user() -> bool {
    let root = rustix::process::geteuid().is_root().then_some(()).ok_or("another user runs the tests");
    require(Provider::Setup, "root", root).is_some()
        && has_program("setpriv")
        && machine_allows("a change of user", Command::new("setpriv").args(["--reuid", &USER.to_string(), "true"]))
}

#[test]
fn root_changes_to_the_user_between_reading_keys_and_creating_files() {
    if !can_change_user() {
        return;
    }
    let keys = Authority::new();
    keys.sign("node", &["localhost"], for_days(1));
    fs::set_permissions(keys.path("node.key"), Permissions::from_mode(0o600)).expect("for root alone");
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    fs::write(path("users"), "u:p\n").expect("written");
    for own in [path("users"), path("")] {
        fs::set_permissions(&own, Permissions::from_mode(0o700)).expect("for the user alone");
        chown(&own, Some(USER), Some(USER)).expect("given away");
    }
    let (cert, key, disk) = (keys.text("node.crt"), keys.text("node.key"), path("disk"));
    // With the capabilities of Debian's unit, root cannot open the user's files.
    let mut command = Command::new("setpriv");
    command.args(["--groups", "4", "--bounding-set=-all,+setgid,+setuid,+sys_resource", MEMRING, "memcached"]);
    command.args(["-u", &USER.to_string(), "-s", &path("socket"), "-P", &path("pid"), "-Y", &path("users"), "-Z"]);
    command.args(["-o", &format!("ssl_chain_cert={cert},ssl_key={key},ext_path={disk}:64m")]);
    let mut node = Node::run(command.env("MEMRING_DATA_DIR", path("data")));
    let process = node.pid();
    for thread in fs::read_dir(format!("/proc/{process}/task")).expect("it runs") {
        // A thread of the start may have ended by now.
        let Ok(status) = fs::read_to_string(thread.expect("a thread").path().join("status")) else { continue };
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).expect("a field").trim();
        let ids = format!("{USER}\t{USER}\t{USER}\t{USER}");
        assert_eq!(["Uid:", "Gid:", "Groups:", "CapPrm:"].map(field), [&ids, &ids, "", "0000000000000000"]);
    }
    for name in ["socket", "pid", "disk", "data/lock"] {
        let file = fs::metadata(path(name)).expect(name);
        assert_eq!((file.uid(), file.gid()), (USER, USER), "{name}");
    }
    signal("INT", node.pid());
    assert!(node.wait_exit().expect("it ends").success());
    assert!(!Path::new(&path("pid")).exists() && !Path::new(&path("socket")).exists());
}

#[test]
fn root_never_serves_instead_of_the_user() {
    if !can_change_user() {
        return;
    }
    let (code, _, error) = capture(&mut memcached(&["-u", "no such user", "-l", "127.0.0.1:0"]));
    assert!(code == Some(2) && error.contains("-u no such user: no such user"), "{error}");
    let mut command = Command::new("setpriv");
    command.args(["--bounding-set=-all", MEMRING, "memcached", "-u", &USER.to_string(), "-l", "127.0.0.1:0"]);
    let (code, _, error) = capture(&mut command);
    assert!(code == Some(1) && error.contains("cannot change to this user"), "{error}");
}

#[test]
fn a_memory_file_gives_a_warm_restart() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("memory");
    fs::write(&file, "of memcached").expect("written");
    let serve = |file: &Path| memcached(&["-l", "127.0.0.1", "-p", "-1", "-t", "1", "-e", &file.to_string_lossy()]);

    let mut first = Node::run(&mut serve(&file));
    stores(&first, "session", "kept");
    signal("USR1", first.pid());
    assert!(first.wait_exit().expect("it ends").success());

    finds(&Node::run(&mut serve(&file)), "session", "kept");
    assert_eq!(fs::read_to_string(&file).expect("still there"), "of memcached");

    // An unusable path does not prevent the start.
    stores(&Node::run(&mut serve(&file.join("below"))), "session", "new");
}

#[test]
fn removing_the_memory_file_empties_the_cache_unless_an_earlier_release_has_saved_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("memory");
    let marker = folder.path().join("memory.memring/memory-file");
    let starts_warm = || {
        let mut node =
            Node::run(&mut memcached(&["-l", "127.0.0.1", "-p", "-1", "-t", "1", "-e", &file.to_string_lossy()]));
        let replies = send_and_quit(&node, "add k 0 0 1\r\nx\r\nstats settings\r\n");
        assert!(replies.contains(&format!("memory_file {}\r\n", file.display())), "{replies}");

        signal("USR1", node.pid());
        assert!(node.wait_exit().expect("it ends").success());
        replies.starts_with("NOT_STORED")
    };

    assert!(!starts_warm());
    let earlier_marker = fs::read(&marker).expect("a marker");
    assert!(starts_warm());

    fs::remove_file(&file).expect("the node has created it");
    assert!(!starts_warm());

    // Release 0.3.0 leaves neither of the two, or after a rollback the marker of an earlier snapshot.
    fs::remove_file(&file).and(fs::remove_file(&marker)).expect("removed");
    assert!(starts_warm());
    fs::remove_file(&file).and(fs::write(&marker, earlier_marker)).expect("replaced");
    assert!(starts_warm());
}
