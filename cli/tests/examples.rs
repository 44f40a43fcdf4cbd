//! The client library's examples do what they say, on real nodes.

use std::thread;
use std::time::Duration;

use memring_launcher::clock::pause;
use memring_launcher::http_get;
use tokio::net::TcpListener;

use crate::real::{Cluster, MEMRING, Node, TIMEOUT, eventually, lone_node};

#[path = "../../client/examples/cache_aside.rs"]
mod cache_aside;
#[path = "../../client/examples/errors.rs"]
mod errors;
#[path = "../../client/examples/many_keys.rs"]
mod many_keys;
#[path = "../../client/examples/web_service.rs"]
mod web_service;

#[tokio::test]
async fn each_example_runs_on_a_node() {
    let node = lone_node();
    cache_aside::run(&node.address).await.expect("one task computes");
    many_keys::run(&node.address).await.expect("all values are there");
    errors::run(&node.address).await.expect("a visit is counted");
}

#[tokio::test]
async fn the_web_service_answers_without_its_cache_and_through_restarts_and_a_kill() {
    let cluster = Cluster::new(["n1", "n2", "n3"].map(|name| Node::memring(MEMRING, name))).expect("prepared");
    let url = format!("memring://{}", cluster.nodes[0].address);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let service = listener.local_addr().expect("an address").to_string();

    let scenario = tokio::task::spawn_blocking(move || {
        thread::scope(|scope| {
            let operator = scope.spawn(|| start_restart_and_kill(cluster, &service));

            // Hits and misses take turns for as long as the operator works.
            let mut rounds = 0;
            while !operator.is_finished() {
                is_from_cache(&service, 10 + rounds % 10);
                is_from_cache(&service, 20 + rounds % 980);
                rounds += 1;
                pause(Duration::from_millis(1));
            }

            println!("{} requests were answered", 2 * rounds);
            operator.join().expect("no panic")
        })
    });

    tokio::select! {
        ended = web_service::run(&url, listener) => panic!("the service has ended: {ended:?}"),
        result = scenario => result.expect("no panic").expect("the nodes start and stop"),
    }
}

fn start_restart_and_kill(mut cluster: Cluster, service: &str) -> std::io::Result<()> {
    let wait_for_hits = |when| {
        for id in 0..10 {
            eventually(when, || is_from_cache(service, id).then_some(()));
        }
    };
    assert!(!is_from_cache(service, 0) && !is_from_cache(service, 0));

    cluster.start()?;
    wait_for_hits("hits after the start");

    for index in 0..cluster.nodes.len() {
        cluster.nodes[index].stop()?;
        wait_for_hits("hits during a restart");
        cluster.nodes[index].start()?;
        cluster.wait_healthy()?;
    }

    // This is the only node that the URL names.
    cluster.nodes[0].kill();
    wait_for_hits("hits after the kill");
    Ok(())
}

/// Requests a product, and checks the response.
fn is_from_cache(service: &str, id: u64) -> bool {
    let response = http_get(service, &format!("/products/{id}"), TIMEOUT).expect("a response");
    assert!(response.contains(" 200 OK\r\n") && response.ends_with(&format!("\r\n\r\nproduct {id}\n")), "{response}");
    response.contains("x-source: cache\r\n")
}
