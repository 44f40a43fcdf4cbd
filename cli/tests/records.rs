//! Which replies share a TLS record: those whose requests did.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use memring_tls::{CIPHERTEXT_BYTES_MAX, ClientFiles, Session, client_config, server_name};

use crate::certificates::Authority;
use crate::guarded::{TlsCluster, TlsNode, serve, sign, write_key};
use crate::real::eventually;

/// A client that chooses its records, and sees those of the node.
struct Client {
    stream: TcpStream,
    session: Session,
}

impl Client {
    fn connect(node: &TlsNode, files: &Authority) -> Self {
        let config = client_config(&ClientFiles { ca: Some(files.path("ca.crt")), own: None }).expect("a CA");
        let session = Session::client(config, server_name("localhost").expect("legal")).expect("a client");
        let (mut stream, mut session) = (TcpStream::connect(node.clients).expect("it listens"), session.by_record());
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a socket");
        let mut sealed = [0; 4096];
        while !session.is_established() {
            session.flush_to(|bytes| stream.write(bytes)).expect("sent");
            let count = stream.read(&mut sealed).ok().filter(|count| *count > 0).expect("an answer");
            session.decrypt(&mut sealed[..count], &mut []).expect("a handshake");
        }
        Self { stream, session }
    }

    /// Sends these records in one write, at first together with the end of the handshake. Returns the records that carry so
    /// many bytes of replies.
    fn exchange<T: AsRef<[u8]>>(&mut self, requests: &[T], mut bytes: usize) -> Vec<Vec<u8>> {
        let Self { stream, session } = self;
        let (mut wire, mut buffer) = (session.outgoing().to_vec(), vec![0; CIPHERTEXT_BYTES_MAX]);
        session.sent(wire.len());
        for request in requests {
            let count = session.encrypt(request.as_ref(), &mut buffer).expect("sealed").expect("established");
            wire.extend_from_slice(&buffer[..count]);
        }
        stream.write_all(&wire).expect("sent");
        let mut records = Vec::new();
        while bytes > 0 {
            let read = session.read_from(&mut buffer, |space| (&*stream).read(space), |own| (&*stream).write(own));
            let count = read.ok().filter(|count| *count > 0).unwrap_or_else(|| panic!("{bytes} more: {records:?}"));
            records.push(buffer[..count].to_vec());
            bytes -= count;
        }
        records
    }

    #[track_caller]
    fn assert_records<T: AsRef<[u8]>>(&mut self, requests: &[T], expected: &[&str]) {
        let records = self.exchange(requests, expected.concat().len());
        assert_eq!(records.iter().map(|record| String::from_utf8_lossy(record)).collect::<Vec<_>>(), expected);
    }
}

fn assert_replies_follow_requests(node: &TlsNode, files: &Authority) {
    let mut client = Client::connect(node, files);
    // More than a pipeline holds, and than one write cuts.
    let sets: Vec<_> = (0..600).map(|key| format!("set k{key} 0 0 1\r\nv\r\n")).collect();
    for _ in 0..2 {
        client.assert_records(&sets, &["STORED\r\n"; 600]);
    }
    let mixed = ["get k1\r\n", "set k1 0 0 1 noreply\r\nw\r\n", "get k", "1\r\n", "nonsense\r\n", "get none\r\n"];
    let hits = ["v", "w"].map(|value| format!("VALUE k1 0 1\r\n{value}\r\nEND\r\n"));
    client.assert_records(&mixed, &[&hits[0], &hits[1], "ERROR\r\n", "END\r\n"]);

    // A value that is sent from the store's memory, in several records.
    let set = [&b"set large 0 0 100000\r\n"[..], &[b'x'; 100_000], b"\r\n"].concat();
    let requests: Vec<_> = set.chunks(16_384).chain([&b"mn\r\n"[..]]).collect();
    client.assert_records(&requests, &["STORED\r\n", "MN\r\n"]);
    let records = client.exchange(&["mn\r\n", "mg large v\r\n", "mn\r\n"], 4 + 11 + 100_002 + 4);
    assert!(records[0] == b"MN\r\n" && records[records.len() - 1] == b"MN\r\n");

    let binary_get = [&[0x80, 0, 0, 1][..], &[0; 7], &[1], &[0; 12], b"?"].concat();
    let miss_bytes = 24 + "Not found".len();
    let records = Client::connect(node, files).exchange(&vec![binary_get; 20], 20 * miss_bytes);
    assert!(records.iter().all(|record| record.len() == miss_bytes), "{records:?}");
}

#[test]
fn a_lone_node_answers_record_by_record() {
    let files = Authority::new();
    write_key(&files, '1');
    sign(&files, "n1");
    for io in ["auto", "epoll"] {
        let options = ["--io", io, "--replicas", "1", "--max-item-size", "1m"];
        let node = TlsNode::start("n1", serve(&files, "n1").args(options));
        eventually("it has its ring", || (node.healthy_members() == ["n1"]).then_some(()));
        assert_replies_follow_requests(&node, &files);
        let mut client = Client::connect(&node, &files);
        client.assert_records(&["mn\r\nmn\r\nmn\r\n", "mn\r\nmn\r\n"], &["MN\r\nMN\r\nMN\r\n", "MN\r\nMN\r\n"]);
        // A record that nobody has sealed.
        client.stream.write_all(&[&[23, 3, 3, 0, 32][..], &[0; 32]].concat()).expect("sent");
        eventually("it counts", || node.request("stats").contains(&"STAT ssl_proto_errors 1".to_owned()).then_some(()));
    }
}

#[test]
fn a_session_continues_on_another_worker() {
    let files = Authority::new();
    write_key(&files, '1');
    sign(&files, "n1");

    for io in ["auto", "epoll"] {
        let options = ["--io", io, "--replicas", "1", "--threads", "2"];
        let node = TlsNode::start("n1", serve(&files, "n1").args(options));

        eventually("a move", || {
            let mut client = Client::connect(&node, &files);
            for _ in 0..20 {
                client.assert_records(&["mn\r\nmn\r\n", "mn\r\n"], &["MN\r\nMN\r\n", "MN\r\n"]);
            }
            (node.metric("memring_connections_moved_total") > 0).then_some(())
        });
    }
}

#[test]
fn a_cluster_answers_record_by_record() {
    let cluster = TlsCluster::start_beside("", |files, name| {
        let mut serve = serve(files, name);
        serve.args(["--max-item-size", "1m"]);
        serve
    });
    assert_replies_follow_requests(&cluster.nodes[0], &cluster.files);
}
