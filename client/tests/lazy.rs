//! A client that is made before its servers have answered.

use std::time::Duration;

use memring_client::{Client, ClientBuilder, Error};

use crate::stand_in::{Nature, StandIn, eventually};

fn without_timeouts(servers: &[StandIn]) -> ClientBuilder {
    let builder = Client::builder().servers(servers.iter().map(|server| server.address.to_string()));
    builder.deadline(Duration::MAX).attempt(Duration::MAX).connect_within(Duration::MAX)
}

async fn silent() -> [StandIn; 1] {
    [StandIn::start(Nature { is_silent: true, ..Nature::default() }).await]
}

#[tokio::test]
async fn the_first_call_waits_to_learn_that_the_servers_are_memcached() {
    let servers = [StandIn::start(Nature::default()).await, StandIn::start(Nature::default()).await];
    let client = without_timeouts(&servers).connect_lazy().unwrap();
    assert!(client.topology().servers().is_empty());

    client.flush_all(None).await.unwrap();
    assert!(servers.iter().all(|server| server.lines("flush_all").len() == 1));
}

#[tokio::test]
async fn a_call_waits_for_the_first_attempt_only_until_its_deadline() {
    let servers = silent().await;
    let client = without_timeouts(&servers).connect_lazy().unwrap();

    let result = client.within(Duration::from_millis(10)).get("key").await;
    assert!(matches!(result, Err(Error::NotSent(_))), "{result:?}");
}

#[tokio::test]
async fn calls_fail_unsent_until_a_server_answers() {
    let servers = silent().await;
    let client = without_timeouts(&servers).attempt(Duration::from_millis(100)).connect_lazy().unwrap();

    for error in [
        client.set("key", "early", 0, 0).await.unwrap_err(),
        client.get_many(&["key"]).await.unwrap_err().source,
        client.flush_all(None).await.unwrap_err(),
        client.stats("").await.unwrap_err(),
    ] {
        assert_eq!(error.to_string(), "cannot connect: no answer within 100ms");
        assert!(!error.may_have_been_applied());
    }

    servers[0].change(|nature| nature.is_silent = false);
    eventually("it connects", async || client.get("key").await.is_ok()).await;
    assert!(servers[0].lines("set").is_empty());
}

#[tokio::test]
async fn a_dropped_client_stops_trying() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("socket").display().to_string();
    let client = Client::builder().servers([missing]).deadline(Duration::MAX).connect_lazy().unwrap();
    assert!(matches!(client.get("key").await, Err(Error::Connect(_))));

    drop(client);
    let metrics = tokio::runtime::Handle::current().metrics();
    eventually("its tasks end", async || metrics.num_alive_tasks() == 0).await;
}

#[tokio::test]
async fn a_client_needs_a_server() {
    assert!(matches!(Client::builder().connect_lazy(), Err(Error::NotSent("no server was named"))));
}

#[test]
fn a_client_needs_a_runtime() {
    let error = Client::builder().servers(["cache.invalid"]).connect_lazy().unwrap_err();
    assert!(error.to_string().contains("tokio runtime"), "{error}");
}
