//! The client of a whole cache against servers in the same process: what goes where, and what becomes of it when servers fall
//! silent, die, come and go.
//!
//! Must not repeat what the tables beside the code say of routing, the breaker and the budget.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use memring_client::{Client, Error, Hash, Level, Options, RetryBudget, Topology};
use tokio::task::JoinSet;

use crate::stand_in::{Nature, StandIn, eventually, ring_of};

/// Has long timeouts, so that a busy machine does not make one look silent.
fn options() -> Options {
    Options {
        deadline: Duration::from_secs(20),
        attempt: Duration::from_secs(5),
        refresh: Duration::from_millis(50),
        connections: 1,
        ..Options::default()
    }
}

/// The same, for servers that fall silent.
fn short_timeouts() -> Options {
    Options { attempt: Duration::from_millis(50), ..options() }
}

async fn ring(count: usize, options: Options) -> (Vec<StandIn>, Client) {
    let mut servers = Vec::new();
    for _ in 0..count {
        servers.push(StandIn::start(Nature::default()).await);
    }
    set_ring(&servers, 1);
    let client = Client::connect_with([servers[0].address.to_string()], options).await.unwrap();
    (servers, client)
}

fn set_ring(servers: &[StandIn], epoch: u64) {
    let addresses: Vec<SocketAddr> = servers.iter().map(|server| server.address).collect();
    let text = ring_of(epoch, &addresses);
    servers.iter().for_each(|server| server.change(|nature| nature.ring = Some(text.clone())));
}

/// Keys whose first replica this server is.
fn keys_of(topology: &Topology, server: SocketAddr, count: usize) -> Vec<String> {
    let keys = (0..).map(|number| format!("key-{number}"));
    keys.filter(|key| topology.replicas(key.as_bytes())[0].address == server.to_string()).take(count).collect()
}

fn bytes(value: Option<memring_client::Value>) -> Option<String> {
    value.map(|value| String::from_utf8_lossy(&value.bytes).into_owned())
}

#[tokio::test]
async fn each_key_goes_to_its_first_replica_and_gets_travel_together() {
    let (servers, client) = ring(3, options()).await;
    let topology = client.topology();
    let mut tasks = JoinSet::new();
    for server in &servers {
        for key in keys_of(&topology, server.address, 30) {
            server.keep(&key, &key);
            let client = client.clone();
            tasks.spawn(async move {
                client.set(format!("{key}-"), "x", 0, 0).await.unwrap();
                // Two tasks request each key.
                let (one, other) = tokio::join!(client.get(&key), client.get(&key));
                assert_eq!((bytes(one.unwrap()), bytes(other.unwrap())), (Some(key.clone()), Some(key)));
            });
        }
    }
    tasks.join_all().await;
    for server in &servers {
        let lines = server.lines("get");
        let keys = lines.iter().map(|line| line.split(' ').count() - 1).sum::<usize>();
        assert!(keys < 45, "a key that two callers read at once is requested once: {keys} keys");
        assert!(lines.len() * 3 < keys, "{} lines of {keys} keys", lines.len());
        assert_eq!(server.connections(), 1);
    }
}

#[tokio::test]
async fn calls_that_were_given_up_do_not_shift_the_answers_of_others() {
    let server = StandIn::start(Nature::default()).await;
    let client = Client::connect_with([server.address.to_string()], options()).await.unwrap();
    for number in 0..100 {
        server.keep(&format!("key-{number}"), &format!("value-{number}"));
    }
    let mut tasks = JoinSet::new();
    for number in 0..100 {
        let client = client.clone();
        tasks.spawn(async move {
            let (key, other) = (format!("key-{number}"), format!("key-{}", (number + 7) % 100));
            for round in 0..20 {
                if (number + round) % 3 == 0 {
                    // Given up at some moment: before it is sent, while it is on its way, or when it is there.
                    let timeout = async {
                        for _ in 0..(number + round) % 5 {
                            tokio::task::yield_now().await;
                        }
                    };
                    tokio::select! {
                        biased;
                        _ = client.get(&other) => {}
                        () = timeout => {}
                    }
                }
                assert_eq!(bytes(client.get(&key).await.unwrap()), Some(format!("value-{number}")));
            }
        });
    }
    tasks.join_all().await;
    assert_eq!(server.connections(), 1, "nothing was ever out of step");
}

#[tokio::test]
async fn a_server_that_dies_costs_no_read_and_its_writes_go_elsewhere() {
    let (mut servers, client) = ring(3, options()).await;
    let victim = servers.remove(1);
    let keys = keys_of(&client.topology(), victim.address, 50);
    for key in &keys {
        servers.iter().for_each(|server| server.keep(key, "kept"));
        victim.keep(key, "kept");
        assert_eq!(bytes(client.get(key).await.unwrap()), Some("kept".to_owned()));
    }
    let address = victim.kill().await;
    let many: Vec<_> = client.get_many(&keys).await.unwrap().into_iter().map(bytes).collect();
    assert_eq!(many, vec![Some("kept".to_owned()); 50]);
    for key in &keys {
        assert_eq!(bytes(client.get(key).await.unwrap()), Some("kept".to_owned()));
        client.set(key, "new", 0, 0).await.unwrap();
    }

    let nature = Nature { ring: None, ..Nature::default() };
    let back = StandIn::at(address, nature).await;
    eventually("a server that is back is queried again", async || {
        let _ = client.get(&keys[0]).await;
        !back.lines("get").is_empty()
    })
    .await;
    assert!(back.lines("version").len() >= 3, "trials came first");
}

#[tokio::test]
async fn a_silent_server_is_avoided_until_it_answers_again() {
    let (servers, client) = ring(3, short_timeouts()).await;
    let silent = &servers[2];
    let keys = keys_of(&client.topology(), silent.address, 20);
    servers.iter().for_each(|server| keys.iter().for_each(|key| server.keep(key, "kept")));
    silent.change(|nature| nature.is_silent = true);
    for key in keys.iter().cycle().take(30) {
        assert_eq!(bytes(client.get(key).await.unwrap()), Some("kept".to_owned()), "the next replica answers");
    }
    let request_count = silent.lines("get").len();
    assert!(request_count < 10, "it was queried {request_count} times");
    let (calls, repeats) = client.calls_and_retries();
    assert!(calls >= 30 && (1..10).contains(&repeats), "{repeats} of {calls} calls were repeated");

    silent.change(|nature| nature.is_silent = false);
    eventually("it is queried again", async || {
        let _ = client.get(&keys[0]).await;
        silent.lines("get").len() > request_count
    })
    .await;
}

#[tokio::test]
async fn a_ring_that_grows_is_noticed_and_keys_go_to_the_new_node() {
    let (mut servers, client) = ring(3, options()).await;
    servers.push(StandIn::start(Nature::default()).await);
    set_ring(&servers, 2);
    eventually("the new ring is known", async || client.topology().epoch().0 == 2).await;
    let new = &servers[3];
    for key in keys_of(&client.topology(), new.address, 10) {
        client.set(&key, "x", 0, 0).await.unwrap();
        assert!(new.has(&key));
    }
    assert_eq!(servers[0].connections(), 1, "connections to servers that stay are kept");
    // A node that is behind changes nothing.
    set_ring(&servers[..3], 1);
    let request_count = servers.iter().map(|server| server.lines("config").len()).sum::<usize>();
    eventually("others have reported theirs", async || {
        servers.iter().map(|server| server.lines("config").len()).sum::<usize>() > request_count + 8
    })
    .await;
    assert_eq!(client.topology().epoch().0, 2);
}

#[tokio::test]
async fn plain_memcached_servers_have_keys_of_their_own() {
    for hash in [Hash::Ketama, Hash::Jump] {
        let mut servers = Vec::new();
        for _ in 0..3 {
            servers.push(StandIn::start(Nature::default()).await);
        }
        let seeds: Vec<String> = servers.iter().map(|server| server.address.to_string()).collect();
        let client = Client::connect_with(seeds.clone(), Options { hash, ..options() }).await.unwrap();
        let topology = Topology::of_memcached(&seeds, hash);
        let keys: Vec<String> = (0..100).map(|number| format!("key-{number}")).collect();
        for key in &keys {
            client.set(key, key, 0, 0).await.unwrap();
            let holder = servers.iter().find(|server| server.has(key)).expect("one has it");
            assert_eq!(topology.replicas(key.as_bytes())[0].address, holder.address.to_string());
            assert_eq!(servers.iter().filter(|server| server.has(key)).count(), 1);
        }
        assert!(client.get_many(&keys).await.unwrap().iter().zip(&keys).all(|(value, key)| {
            value.as_ref().is_some_and(|value| value.bytes == key.as_bytes() && value.key == key.as_bytes())
        }));

        let victim = servers.remove(0);
        let lost: Vec<usize> = (0..100).filter(|&index| victim.has(&keys[index])).collect();
        victim.kill().await;
        let error = client.get_many(&keys).await.unwrap_err();
        assert_eq!(error.unread, lost, "only the keys of the dead server are not known");
        assert!(error.values.iter().flatten().count() == 100 - lost.len());
        let error = client.set(&keys[lost[0]], "x", 0, 0).await.unwrap_err();
        assert!(!error.may_have_been_applied(), "{error:?}");

        client.delete(&keys[(lost[0] + 1..).find(|index| !lost.contains(index)).unwrap()]).await.unwrap();
        assert!(client.flush_all(None).await.is_err(), "one of the servers was not reached");
    }
}

#[tokio::test]
async fn a_read_whose_connection_closes_is_retried_at_the_only_server() {
    let server = StandIn::start(Nature::default()).await;
    let client = Client::connect_with([server.address.to_string()], options()).await.unwrap();
    server.keep("k", "kept");
    server.change(|nature| nature.closes_on_read = true);
    assert_eq!(bytes(client.get("k").await.unwrap()), Some("kept".to_owned()));
    server.change(|nature| nature.closes_on_read = true);
    let many = client.get_many(&["k", "nope"]).await.unwrap();
    assert_eq!(many.into_iter().map(bytes).collect::<Vec<_>>(), [Some("kept".to_owned()), None]);
    assert_eq!(server.connections(), 3);
}

#[tokio::test]
async fn nodes_that_do_not_report_their_ring_serve_any_key() {
    let mut servers = Vec::new();
    for _ in 0..3 {
        servers.push(StandIn::start(Nature { is_memring: true, ..Nature::default() }).await);
    }
    let addresses: Vec<String> = servers.iter().map(|server| server.address.to_string()).collect();
    servers.iter().for_each(|server| server.change(|nature| nature.cluster.clone_from(&addresses)));
    let client = Client::connect_with([&addresses[2]], options()).await.unwrap();
    let topology = client.topology();
    assert!(topology.is_one_cache() && topology.ring().is_none());
    assert_eq!(topology.servers().len(), 3);
    for number in 0..60 {
        client.set(format!("key-{number}"), "x", 0, 0).await.unwrap();
    }
    assert!(servers.iter().all(|server| !server.lines("set").is_empty()));
    servers.remove(0).kill().await;
    for number in 0..60 {
        client.set(format!("key-{number}"), "x", 0, 0).await.unwrap();
        client.get(format!("key-{number}")).await.unwrap();
    }
}

#[tokio::test]
async fn a_write_is_retried_only_if_it_may_be_applied_twice() {
    let (servers, client) = ring(3, options()).await;
    let key = &keys_of(&client.topology(), servers[0].address, 1)[0];
    client.set(key, "1", 0, 0).await.unwrap();
    servers[0].change(|nature| nature.closes_on_write = true);
    let error = client.set(key, "2", 0, 0).await.unwrap_err();
    assert!(error.may_have_been_applied(), "{error:?}");
    assert!(servers[1..].iter().all(|server| server.lines("set").is_empty()));

    servers[0].change(|nature| nature.closes_on_write = true);
    client.retrying_writes().set(key, "3", 0, 0).await.unwrap();
    assert_eq!(servers[1..].iter().filter(|server| server.has(key)).count(), 1);
}

#[tokio::test]
async fn without_a_budget_nothing_is_retried() {
    let retries = RetryBudget { percent: 0, floor_per_second: 0, saved_max: 0 };
    let (servers, client) = ring(3, Options { retries, ..short_timeouts() }).await;
    let key = &keys_of(&client.topology(), servers[0].address, 1)[0];
    servers[0].change(|nature| nature.is_silent = true);
    let error = client.get(key).await.unwrap_err();
    assert!(matches!(error, Error::Deadline(_)), "{error:?}");
}

#[tokio::test]
async fn a_level_of_its_own_travels_with_the_request() {
    let (servers, client) = ring(1, options()).await;
    let client = client.at("2".parse().unwrap());
    client.set("k", "value", 7, 60).await.unwrap();
    let value = client.get("k").await.unwrap().unwrap();
    assert_eq!((&value.bytes[..], value.flags), (&b"value"[..], 7));
    assert_eq!(client.get("nope").await.unwrap(), None);
    let many = client.at(Level::One).get_many(&["k", "nope"]).await.unwrap();
    assert_eq!(many.into_iter().map(bytes).collect::<Vec<_>>(), [Some("value".to_owned()), None]);
    assert_eq!(servers[0].lines("ms"), ["ms k 5 F7 T60 L2"]);
    assert_eq!(servers[0].lines("mg")[..2], ["mg k v f k L2", "mg nope v f k L2"]);
    assert_eq!(servers[0].lines("mg")[2..], ["mg k v f k Lone", "mg nope v f k Lone"]);
}

#[tokio::test]
async fn times_to_live_are_given_as_durations_too() {
    let (servers, client) = ring(1, options()).await;
    client.set_for("k", "value", Duration::from_millis(59_500)).await.unwrap();
    client.at(Level::One).set_for("k", "value", Duration::MAX).await.unwrap();
    let stored = [servers[0].lines("set"), servers[0].lines("ms")].concat();
    assert_eq!(stored, ["set k 0 60 5", "ms k 5 F0 T0 Lone"]);
    // The stand-in knows neither command.
    assert!(client.add_for("k", "value", Duration::ZERO).await.is_err());
    assert!(client.touch_for("k", Duration::from_secs(5)).await.is_err());
    assert_eq!([servers[0].lines("add"), servers[0].lines("touch")].concat(), ["add k 0 -1 5", "touch k 5"]);
}

#[cfg(feature = "json")]
#[tokio::test]
async fn values_of_a_type_are_json_that_others_read_and_write() {
    type Scores = std::collections::BTreeMap<String, u32>;
    let (servers, client) = ring(1, options()).await;
    let scores = client.typed::<Scores>();
    let ann = Scores::from([("ann".to_owned(), 7)]);
    scores.set("scores", &ann, Duration::from_secs(60)).await.unwrap();
    assert_eq!(bytes(client.get("scores").await.unwrap()).as_deref(), Some(r#"{"ann":7}"#));
    servers[0].keep("others", "{ \"bob\" : 8 }\n");
    assert_eq!(scores.get("others").await.unwrap(), Some(Scores::from([("bob".to_owned(), 8)])));
    assert_eq!((scores.get("scores").await.unwrap(), scores.get("nope").await.unwrap()), (Some(ann), None));
    let error = client.typed::<Vec<u32>>().get("scores").await.unwrap_err();
    let message = "scores: not a alloc::vec::Vec<u32>: invalid type: map, expected a sequence at line 1 column 0";
    assert!(matches!(&error, Error::Json { key, .. } if key == "scores") && !error.may_have_been_applied());
    assert_eq!(error.to_string(), message);
}

#[tokio::test]
async fn errors_name_the_server_and_stay_what_they_are() {
    let server = StandIn::start(Nature::default()).await;
    let at = server.address.to_string();
    let retries = RetryBudget { percent: 0, floor_per_second: 0, saved_max: 0 };
    let brief = Options { deadline: Duration::from_millis(400), retries, ..options() };
    let plain = Client::connect_with([&at], brief).await.unwrap();
    let client = plain.naming_servers();
    let refused = client.touch("k", 0).await.unwrap_err();
    assert_eq!(refused.to_string(), format!("{at}: the server refused the request: ERROR"));
    assert!(!refused.may_have_been_applied() && matches!(plain.touch("k", 0).await, Err(Error::Refused(_))));

    server.change(|nature| nature.closes_on_write = true);
    let closed = client.set("k", "", 0, 0).await.unwrap_err();
    assert!(closed.may_have_been_applied() && closed.to_string().contains(&at), "{closed}");
    server.change(|nature| nature.is_silent = true);
    let silent = client.set("k", "", 0, 0).await.unwrap_err();
    assert_eq!((silent.to_string(), silent.may_have_been_applied()), (format!("{at}: no answer within 400ms"), true));
    assert!(matches!(plain.set("k", "", 0, 0).await, Err(Error::Deadline(_))));
    let many = client.get_many(&["a", "b"]).await.unwrap_err();
    assert_eq!(many.to_string(), format!("2 of 2 keys could not be read: {at}: no answer within 400ms"));

    server.kill().await;
    let unreachable = format!("cannot connect to {at}: Connection refused");
    eventually("nobody may be queried", async || matches!(plain.get("k").await, Err(Error::NotSent(_)))).await;
    // Until another connection was tried, what is known of the server is that it did not answer.
    eventually("it is known why", async || client.get("k").await.unwrap_err().to_string().starts_with(&unreachable))
        .await;
    for error in [client.get("k").await.unwrap_err(), client.get_many(&["a", "b"]).await.unwrap_err().source] {
        assert!(error.to_string().starts_with(&unreachable) && !error.may_have_been_applied(), "{error}");
    }
}

#[tokio::test]
async fn a_connection_that_sends_nonsense_is_closed_and_the_next_replica_tried() {
    for nonsense in ["STORED\r\n", "VALUE other 0 1\r\nx\r\nEND\r\n", "HTTP/1.1 400\r\n", "END\r\nEND\r\n"] {
        let (servers, client) = ring(3, options()).await;
        let keys = keys_of(&client.topology(), servers[0].address, 2);
        servers.iter().for_each(|server| keys.iter().for_each(|key| server.keep(key, "kept")));
        servers[0].change(|nature| nature.says = Some(nonsense));
        let first = client.get(&keys[0]).await.unwrap();
        // One END too many is noticed after the answer.
        assert!(nonsense.starts_with("END") || bytes(first) == Some("kept".to_owned()), "{nonsense}");
        eventually("the server is queried on a new connection", async || {
            bytes(client.get(&keys[1]).await.unwrap()) == Some("kept".to_owned()) && servers[0].connections() == 2
        })
        .await;
    }
}

#[tokio::test]
async fn a_full_queue_is_waited_for_and_then_reports_that_nothing_was_sent() {
    let server = StandIn::start(Nature::default()).await;
    // Nothing but the calls is to be in the queue.
    let refresh = Duration::from_secs(3600);
    let options = Options { requests_max: 2, deadline: Duration::from_millis(200), refresh, ..options() };
    let client = Client::connect_with([server.address.to_string()], options).await.unwrap();
    server.change(|nature| nature.is_silent = true);
    let (one, two, three) =
        tokio::join!(client.set("a", "", 0, 0), client.set("b", "", 0, 0), client.set("c", "", 0, 0));
    for (result, may_have_been_applied) in [(one, true), (two, true), (three, false)] {
        let error = result.unwrap_err();
        assert_eq!(error.may_have_been_applied(), may_have_been_applied, "{error:?}");
    }
    assert_eq!(server.lines("set").len(), 2);
}

#[tokio::test]
async fn invalid_requests_and_unreachable_servers_fail_at_once() {
    let (_servers, client) = ring(1, options()).await;
    assert!(matches!(client.get("two words").await, Err(Error::InvalidKey)));
    assert!(matches!(client.set("", "x", 0, 0).await, Err(Error::InvalidKey)));
    let error = client.get_many(&["a", "b c"]).await.unwrap_err();
    assert!(matches!(error.source, Error::InvalidKey) && error.unread == [0, 1]);
    assert!(matches!(Client::connect(Vec::<String>::new()).await, Err(Error::NotSent(_))));
    let nobody = StandIn::start(Nature::default()).await.kill().await;
    let error = Client::connect([nobody.to_string()]).await.unwrap_err();
    assert!(matches!(&error, Error::Connect(cause) if cause.kind() == ErrorKind::ConnectionRefused), "{error:?}");
    assert!(error.to_string().starts_with(&format!("cannot connect to {nobody}: Connection refused")), "{error}");
    let stats = client.stats("").await.unwrap();
    assert_eq!(stats.len(), 1);
    assert_eq!(stats[0].1.as_ref().unwrap()[0], ("pid".to_owned(), "1".to_owned()));
}

/// Fifty items for each server, in the order of the servers.
fn items_of(client: &Client, servers: &[StandIn]) -> Vec<(String, &'static str)> {
    let keys = servers.iter().flat_map(|server| keys_of(&client.topology(), server.address, 50));
    keys.map(|key| (key, "1")).collect()
}

#[tokio::test]
async fn a_batch_reaches_all_servers_before_any_has_answered() {
    let (servers, client) = ring(3, Options { refresh: Duration::from_secs(3600), ..options() }).await;
    let items = items_of(&client, &servers);
    let keys: Vec<_> = items.iter().map(|(key, _)| key).collect();
    servers.iter().for_each(|server| server.change(|nature| nature.is_silent = true));

    let has_all = |server: &StandIn| server.lines("set").len() == 50 && server.lines("delete").len() == 50;
    tokio::select! {
        result = client.set_many(&items, Duration::MAX) => panic!("{result:?}"),
        result = client.delete_many(&keys) => panic!("{result:?}"),
        () = eventually("all are sent", async || servers.iter().all(has_all)) => {}
    }
}

#[tokio::test]
async fn a_batch_repeats_writes_in_doubt_only_if_the_caller_allows_it() {
    let (servers, client) = ring(3, options()).await;
    let items = items_of(&client, &servers);

    servers[0].change(|nature| nature.closes_on_write = true);
    let batch = client.set_many(&items, Duration::MAX).await.unwrap_err();
    for (index, error) in batch.failures() {
        assert!(index < 50 && error.may_have_been_applied(), "{index}: {error}");
    }
    for ((key, _), result) in items.iter().zip(&batch.results) {
        assert_eq!(servers.iter().any(|server| server.has(key)), result.is_ok(), "{key}");
    }

    servers[0].change(|nature| nature.closes_on_write = true);
    client.retrying_writes().set_many(&items, Duration::MAX).await.unwrap();
    assert!(items.iter().all(|(key, _)| servers.iter().any(|server| server.has(key))));
}

#[tokio::test]
async fn a_batch_may_be_larger_than_the_queues() {
    let (servers, client) = ring(3, Options { requests_max: 4, ..options() }).await;
    let items = items_of(&client, &servers);
    client.set_many(&items[..100], Duration::MAX).await.unwrap();

    let keys: Vec<_> = items.iter().map(|(key, _)| key).collect();
    assert_eq!(client.delete_many(&keys).await.unwrap(), [[true; 50], [true; 50], [false; 50]].concat());
}

#[tokio::test]
async fn a_large_batch_does_not_fill_the_queue_ahead_of_other_callers() {
    for (value_bytes, in_flight) in [(1, 1000), (1_000_000, 8)] {
        let (servers, client) = ring(1, Options { refresh: Duration::from_secs(3600), ..options() }).await;
        let server = &servers[0];
        server.change(|nature| nature.is_silent = true);

        let value = vec![0; value_bytes];
        let items: Vec<_> = (0..2 * in_flight).map(|number| (number.to_string(), &value)).collect();
        let other_call = async {
            eventually("the batch is sent", async || server.lines("set").len() >= in_flight).await;
            client.delete("other").await
        };

        tokio::select! {
            result = client.set_many(&items, Duration::MAX) => panic!("{result:?}"),
            result = other_call => panic!("{result:?}"),
            () = eventually("the other call arrives", async || !server.lines("delete").is_empty()) => {}
        }
        assert_eq!(server.lines("set").len(), in_flight);
    }
}

#[cfg(feature = "json")]
#[tokio::test]
async fn typed_values_of_a_failed_server_are_errors_and_not_misses() {
    let (servers, client) = ring(3, options()).await;
    let items = items_of(&client, &servers);
    client.set_many(&items, Duration::MAX).await.unwrap();

    servers[0].change(|nature| nature.says = Some("SERVER_ERROR busy\r\n"));
    let results = client.typed::<u8>().get_many(&["", &items[50].0, &items[0].0]).await.unwrap_err().results;
    assert!(matches!(results[..], [Err(Error::InvalidKey), Ok(Some(1)), Err(Error::Failed(_))]), "{results:?}");
}
