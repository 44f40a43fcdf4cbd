//! Pipelines at quorum on real nodes, which confirm gets and order the writes of one key in batches.

use std::io::Read;

use bytes::BytesMut;
use memring_protocol::binary::BinaryRequest;
use memring_protocol::text::{Direction, StoreVerb};

use crate::real::ring;

#[test]
fn pipelined_gets_are_answered_in_order_and_see_the_writes_between_them() {
    let nodes = ring(3, &["-I", "100k"]);
    // Some are too large for a batch, and together they fill several of its buffers.
    let value_of = |key: usize| format!("{key}.").repeat(key * 100);
    let hit = |key: &str, value: &str| format!("VALUE {key} 0 {}\r\n{value}\r\nEND\r\n", value.len());
    let mut writer = nodes[0].client();
    (0..80).for_each(|key| writer.set(&format!("key-{key}"), 0, &value_of(key)));
    for node in &nodes {
        let (mut requests, mut expected) = (String::new(), String::new());
        for key in 0..80 {
            requests += &format!("get key-{key}\r\nget absent-{key}\r\n");
            expected += &(hit(&format!("key-{key}"), &value_of(key)) + "END\r\n");
        }
        for digit in 0..10 {
            requests += &format!("set changing 0 0 1\r\n{digit}\r\nget key-1\r\nget changing\r\n");
            expected += &format!("STORED\r\n{}{}", hit("key-1", &value_of(1)), hit("changing", &digit.to_string()));
        }
        assert!(node.client().request(&requests) == expected, "through {}", node.address);
        let metrics = node.get("/metrics");
        let compared = metrics.lines().find(|line| line.contains("hops_total") && line.contains("\"compare\""));
        assert!(compared.is_some_and(|line| !line.ends_with(" 0")), "{compared:?}");
    }
}

#[test]
fn a_cluster_answers_a_pipeline_of_writes_to_few_keys_like_a_single_node() {
    let mut random = 1_u64;
    let mut requests = String::from("delete k0 noreply\r\ndelete k1 noreply\r\ndelete k2 noreply\r\n");
    for number in 1000..2500 {
        random = random * 48_271 % 0x7fff_ffff;
        let key = format!("k{}", random % 3);

        requests += &match random / 3 % 20 {
            0 => format!("get {key}\r\n"),
            1 => format!("append {key} 0 0 1\r\n1\r\n"),
            2 => format!("set {key} 0 0 4 noreply\r\n{number}\r\n"),
            3..12 => format!("set {key} 0 0 4\r\n{number}\r\n"),
            _ => format!("delete {key}\r\n"),
        };
    }

    let single = ring(1, &[]);
    let expected = single[0].client().request(&requests);

    for node in &ring(3, &[]) {
        assert!(node.client().request(&requests) == expected, "through {}", node.address);
    }
}

#[test]
fn a_cluster_batches_binary_commands_for_one_key_and_answers_like_a_single_node() {
    const ROUNDS: usize = 50;

    let key = b"key";
    let store = |verb, value| BinaryRequest::Store { verb, key, flags: 7, exptime: 0, value };
    let commands = [
        store(StoreVerb::Add, b"5"),
        BinaryRequest::Arithmetic { direction: Direction::Increase, key, delta: 1 },
        BinaryRequest::Touch { key, exptime: 100 },
        store(StoreVerb::Append, b"0"),
        BinaryRequest::Get { key, exptime: None },
        BinaryRequest::Get { key, exptime: Some(200) },
        store(StoreVerb::Add, b"6"),
        BinaryRequest::Delete { key },
        BinaryRequest::Touch { key, exptime: 100 },
    ];
    let mut requests = BytesMut::new();
    commands.repeat(ROUNDS).into_iter().for_each(|command| command.put(&mut requests));

    let nodes: Vec<_> = ring(1, &[]).into_iter().chain(ring(3, &[])).collect();
    let mut expected = None;
    for node in &nodes {
        let mut client = node.client();
        client.send(&requests);

        let mut replies = Vec::new();
        for _ in 0..ROUNDS * commands.len() {
            let mut header = [0; 24];
            client.read_exact(&mut header).expect("answered");
            let mut body = vec![0; usize::from(header[11])];
            client.read_exact(&mut body).expect("answered");

            // The header ends with the cas token.
            replies.push([&header[..16], &body].concat());
        }
        assert!(*expected.get_or_insert_with(|| replies.clone()) == replies, "through {}", node.address);
    }

    for node in &nodes[1..] {
        assert!(node.client().stats("stats memring").number("batched_commands").expect("reported") > 0);
    }
}
