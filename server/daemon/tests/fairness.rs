//! One worker serves all its clients: one that never stops sending, or never reads, does not hold up the others.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use memring_daemon::config::Config;
use socket2::SockRef;

use crate::node::{Client, OneNode};

/// Pipelined gets of a greedy client: far more than one time slice answers.
const GREEDY_GETS: usize = 200_000;

const SINGLE_GETS: usize = 5;

/// Clients that send without a pause: more than a worker's io_uring has buffers (128).
const STREAMS: usize = 200;

/// A fair worker needs a few rounds to serve every stream three times.
const ROUNDS_MAX: usize = 200;

const VALUE_BYTES: usize = 1000;

const GET: &str = "get key\r\n";

/// `VALUE key 0 1000`, the value, `END`, and their line ends.
const REPLY_BYTES: usize = 18 + VALUE_BYTES + 2 + 5;

fn one_worker() -> OneNode {
    let node = OneNode::start(Config { threads: Some(1), ..Config::default() });
    let mut client = node.connect();
    let value = "v".repeat(VALUE_BYTES);
    client.check(format!("set key 0 0 {VALUE_BYTES}\r\n{value}\r\n"), "STORED\r\n");
    node
}

/// Gets the value `times` times, without pipelining.
fn get_one_by_one(node: &OneNode, times: usize) {
    let mut client = node.connect();
    let reply = format!("VALUE key 0 {VALUE_BYTES}\r\n{}\r\nEND\r\n", "v".repeat(VALUE_BYTES));
    for _ in 0..times {
        client.check(GET, &reply);
    }
}

#[test]
fn a_deep_pipeline_does_not_starve_others() {
    let node = one_worker();
    let (mut sender, answered) = (node.connect(), AtomicUsize::new(0));
    let mut reading = sender.socket().try_clone().expect("a second handle");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut buffer = vec![0; 64 * 1024];
            while answered.load(Ordering::Relaxed) < GREEDY_GETS * REPLY_BYTES {
                let count = reading.read(&mut buffer).expect("bytes");
                answered.fetch_add(count, Ordering::Relaxed);
            }
        });
        scope.spawn(|| sender.send(GET.repeat(GREEDY_GETS).as_bytes()));
        while answered.load(Ordering::Relaxed) == 0 {
            std::thread::yield_now();
        }
        get_one_by_one(&node, SINGLE_GETS);
        let meanwhile = answered.load(Ordering::Relaxed) / REPLY_BYTES;
        assert!(meanwhile < GREEDY_GETS, "{SINGLE_GETS} single gets waited for all of a pipeline");
    });
    assert_eq!(answered.into_inner(), GREEDY_GETS * REPLY_BYTES, "and all of the pipeline is answered too");
}

#[test]
fn a_client_that_never_reads_holds_nobody_up() {
    let node = one_worker();
    let mut lazy = node.connect();
    // Far more replies than the node keeps for it, and than the sockets' buffers take.
    let mut unread = lazy.socket().try_clone().expect("a second handle");
    unread.set_write_timeout(Some(Duration::from_millis(200))).expect("a timeout");
    let sent = unread.write_all(GET.repeat(GREEDY_GETS).as_bytes());
    get_one_by_one(&node, SINGLE_GETS);
    let mut first = [0; 9];
    lazy.read_exact(&mut first).expect("its replies wait for it");
    assert_eq!(&first, b"VALUE key", "{sent:?}");
}

/// A client that sets its own key again and again, and expects no replies.
struct Stream {
    socket: TcpStream,
    commands: Vec<u8>,
    sent: usize,
}

impl Stream {
    fn connect(node: &OneNode, number: usize) -> Self {
        let mut client = node.connect();
        client.check("mn\r\n", "MN\r\n");
        client.socket().set_nonblocking(true).expect("a non-blocking socket");
        SockRef::from(client.socket()).set_send_buffer_size(128 * 1024).expect("a buffer size");
        let set = format!("set stream-{number} 0 0 {VALUE_BYTES} noreply\r\n{}\r\n", "v".repeat(VALUE_BYTES));
        Self { socket: client.into_socket(), commands: set.repeat(128).into_bytes(), sent: 0 }
    }

    /// Sends what the socket takes at once.
    fn feed(&mut self) {
        match self.socket.write(&self.commands[self.sent..]) {
            Ok(count) => self.sent = (self.sent + count) % self.commands.len(),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
    }
}

/// Deletes the keys of all streams until each was set again three times.
fn see_all_streams_served(mut observer: Client) {
    let deletes: String = (0..STREAMS).map(|number| format!("delete stream-{number}\r\n")).collect();
    let mut seen = [0; STREAMS];
    for _ in 0..ROUNDS_MAX {
        observer.send(&deletes);
        for count in &mut seen {
            *count += usize::from(observer.line() == "DELETED");
        }
        if seen.iter().all(|count| *count >= 3) {
            return;
        }
    }
    panic!("some streams stand still: {seen:?}");
}

#[test]
fn more_busy_clients_than_receive_buffers_are_all_served() {
    let node = one_worker();
    let mut observer = node.connect();
    observer.check("mn\r\n", "MN\r\n");
    let mut streams: Vec<_> = (0..STREAMS).map(|number| Stream::connect(&node, number)).collect();
    let mut feed = || streams.iter_mut().for_each(Stream::feed);
    (0..3).for_each(|_| feed());
    std::thread::scope(|scope| {
        let observing = scope.spawn(|| see_all_streams_served(observer));
        while !observing.is_finished() {
            feed();
        }
    });
}
