//! The binary in memcached's place: its name, its exit codes, a chart's arguments. Must not know how arguments are read (`cli/src/memcached`).

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::real::{Process, ended, eventually, memring, signal, with_few_files};

const MEMRING: &str = env!("CARGO_BIN_EXE_memring");

fn memcached(arguments: &[&str]) -> Command {
    let mut command = memring(&["memcached"]);
    command.args(arguments);
    command
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("text")
}

#[test]
fn a_link_called_memcached_is_memcached() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("link-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder");
    let link = folder.join("memcached");
    std::os::unix::fs::symlink(MEMRING, &link).expect("a link");
    let linked = Command::new(&link).arg("-V").output().expect("it runs");
    let named = memcached(&["-V"]).output().expect("it runs");
    std::fs::remove_dir_all(&folder).expect("removed");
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
        // A gigabyte, told in bytes.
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
    let disk = folder.path().join("file");
    let extended = format!("--extended=modern,track_sizes,ext_path={}:9G,ext_wbuf_size=16", disk.display());
    let arguments = ["-m 8192", &extended, "-I 5m", "-c 16384", "-v", "-u 11211", "-t 4", "-l 127.0.0.1", "-p -1"];
    let mut node = Process::start(memcached(&arguments).stderr(Stdio::piped()));
    let mut lines = BufReader::new(node.0.stderr.take().expect("piped")).lines().map(|line| line.expect("text"));
    assert_eq!(
        lines.next().as_deref(),
        Some("memring memcached: ignored options: -o modern, track_sizes, ext_wbuf_size")
    );
    let hello = lines.find_map(|line| Some(line.split_once("clients on tcp:")?.1.to_owned())).expect("it listens");
    let address = hello.split(',').next().expect("one address");

    let mut client = TcpStream::connect(address).expect("it answers");
    client.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
    let value = "x".repeat(1_500_000);
    write!(client, "set chunk 0 0 {}\r\n{value}\r\nget chunk\r\n", value.len()).expect("sent");
    let expected = format!("STORED\r\nVALUE chunk 0 {}\r\n{value}\r\nEND\r\n", value.len());
    let mut answer = vec![0; expected.len()];
    client.read_exact(&mut answer).expect("answered");
    assert!(answer == expected.as_bytes(), "{}", String::from_utf8_lossy(&answer[..80]));
}

#[test]
fn a_node_alone_tells_clients_of_other_hosts_no_address_of_its_own() {
    for (listen, answer) in [
        // Every address, as memcached has it by default.
        (&["-p", "-1"][..], "ERROR\r\n"),
        (&["-p", "-1", "-l", "127.0.0.1"], "CONFIG cluster 0 "),
    ] {
        let mut node = Process::start(memcached(listen).stderr(Stdio::piped()));
        let mut lines = BufReader::new(node.0.stderr.take().expect("piped")).lines().map(|line| line.expect("text"));
        let hello = lines.find_map(|line| Some(line.split_once("clients on tcp:")?.1.to_owned())).expect("it listens");
        let port = hello.split([',', ' ']).next().and_then(|address| address.rsplit(':').next()).expect("a port");
        let mut client = TcpStream::connect(format!("127.0.0.1:{port}")).expect("it answers");
        client.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
        write!(client, "config get cluster\r\n").expect("sent");
        let mut told = vec![0; answer.len()];
        client.read_exact(&mut told).expect("answered");
        assert_eq!(String::from_utf8_lossy(&told), answer, "{listen:?}");
    }
}

/// A figure of `stats settings`, asked over a Unix socket.
fn setting(client: &UnixStream, name: &str) -> String {
    let mut client = BufReader::new(client);
    client.get_mut().write_all(b"stats settings\r\n").expect("sent");
    let mut found = None;
    loop {
        let mut line = String::new();
        client.read_line(&mut line).expect("a line");
        if line == "END\r\n" {
            return found.unwrap_or_else(|| panic!("no {name}"));
        }
        let value = line.trim_end().strip_prefix("STAT ").and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
        found = found.or(value.map(str::to_owned));
    }
}

#[test]
fn in_the_background_it_listens_when_the_command_ends() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    let (socket, pid_file) = (path("socket"), path("pid"));
    let arguments = ["-d", "-P", &pid_file, "-s", &socket, "-C", "-b", "77", "-B", "auto"];
    let (code, stdout, stderr) = ended(&mut memcached(&arguments));
    assert_eq!((code, stdout.as_str()), (Some(0), ""), "{stderr}");
    assert!(stderr.starts_with("memring memcached: ignored options: -C\n"), "{stderr}");
    let client = UnixStream::connect(&socket).expect("it listens");
    let told = ["cas_enabled", "tcp_backlog", "binding_protocol"].map(|name| setting(&client, name));
    assert_eq!(told, ["no", "77", "auto-negotiate"], "as they were given");

    let node: u32 = std::fs::read_to_string(&pid_file).expect("is there").trim().parse().expect("a process");
    let stat = std::fs::read_to_string(format!("/proc/{node}/stat")).expect("it runs");
    // proc(5): the session is the fourth field behind the command, which is in parentheses.
    let session = stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(3));
    assert_eq!(session, Some(node.to_string().as_str()), "{stat}");
    // One that cannot listen says so, and leaves no file of its own behind.
    let (code, _, stderr) = ended(&mut memcached(&["-d", "-s", &socket, "-P", &path("other")]));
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
    let clients: Vec<_> = (0..100).map(|_| UnixStream::connect(&socket).expect("there is room")).collect();
    for client in &clients {
        assert_eq!(setting(client, "maxconns"), "600");
    }
}
