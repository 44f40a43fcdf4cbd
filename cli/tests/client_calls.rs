//! The client library's batches and lifetimes, on a real node and on memcached.

use std::time::Duration;

use memring_client::{CasOutcome, Client, Error, Level};

use crate::import::memcached;
use crate::real::{self, TIMEOUT, eventually, lone_node};

const HOUR: Duration = Duration::from_secs(3600);

/// Runs a test with the classic commands, and with the meta commands that a level needs. It also gets the address.
async fn on_both_servers<Test: Future<Output = ()> + Send>(test: impl Fn(Client, String) -> Test) {
    let (node, memcached) = (lone_node(), memcached());
    eventually("the node is ready", || node.is_ready().then_some(()));

    for server in [&node.address].into_iter().chain(memcached.as_ref().map(|(_, address)| address)) {
        let builder = Client::builder().servers([server]).deadline(TIMEOUT).attempt(TIMEOUT).connect_within(TIMEOUT);
        for builder in [builder.clone(), builder.level(Level::All)] {
            test(builder.connect_lazy().expect("a client"), server.clone()).await;
        }
    }
}

#[tokio::test]
async fn a_batch_reports_the_result_of_each_key() {
    on_both_servers(|cache, _| async move {
        let large = "x".repeat(9 << 20);
        let items = [("a", "first"), ("b", &large), ("no key", ""), ("c", ""), ("a", "last")];
        let batch = cache.set_many(&items, HOUR).await.expect_err("two keys fail");

        assert_eq!(batch.to_string(), "2 of 5 keys failed: the server failed: object too large for cache");
        assert!(matches!(batch.results[..], [Ok(()), Err(Error::Failed(_)), Err(Error::InvalidKey), Ok(()), Ok(())]));
        assert_eq!(cache.get("a").await.unwrap().unwrap().bytes, "last");

        assert_eq!(cache.delete_many(&["c", "b", "a", "a"]).await.unwrap(), [true, false, true, true]);
        assert!(cache.delete_many::<&str>(&[]).await.unwrap().is_empty());
    })
    .await;
}

#[tokio::test]
async fn a_value_of_another_type_fails_only_its_key() {
    on_both_servers(|cache, _| async move {
        let numbers = cache.typed::<u32>();
        numbers.set_many(&[("one", 1), ("two", 2)], HOUR).await.unwrap();
        assert_eq!(numbers.get_many(&["two", "missing", "one"]).await.unwrap(), [Some(2), None, Some(1)]);

        cache.set_for("one", "text", HOUR).await.unwrap();
        let results = numbers.get_many(&["one", "two"]).await.unwrap_err().results;
        assert!(matches!(results[..], [Err(Error::Json { .. }), Ok(Some(2))]), "{results:?}");
    })
    .await;
}

#[tokio::test]
async fn a_duration_becomes_the_ttl_of_the_item() {
    on_both_servers(|cache, server| async move {
        let hours_left = || {
            let reply = real::Client::open(&server).request("mg key t\r\n");
            let seconds: f64 = reply.trim().trim_start_matches("HD t").parse().expect(&reply);
            (seconds / HOUR.as_secs_f64()).round()
        };

        // Beyond 30 days the protocol needs a date.
        cache.set_many(&[("key", "1")], 1000 * HOUR).await.unwrap();
        assert_eq!(hours_left(), 1000.0);

        let value = cache.get_and_touch("key", 2 * HOUR).await.unwrap().unwrap();
        assert_eq!((&*value.bytes, hours_left()), (&b"1"[..], 2.0));

        assert_eq!(cache.cas_for("key", "2", 3 * HOUR, value.cas.unwrap()).await.unwrap(), CasOutcome::Stored);
        assert_eq!(hours_left(), 3.0);

        assert!(cache.replace_for("key", "3", 4 * HOUR).await.unwrap());
        assert_eq!(hours_left(), 4.0);

        assert_eq!(cache.typed().get_and_touch("key", 5 * HOUR).await.unwrap(), Some(3));
        assert_eq!(hours_left(), 5.0);
        assert_eq!(cache.get_and_touch("missing", HOUR).await.unwrap(), None);
    })
    .await;
}
