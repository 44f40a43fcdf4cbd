//! `Client::get_or_load` on a real node and on memcached: cancelled loads, and changes during a load.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use memring_client::{Client, Loading};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::import::memcached;
use crate::real::lone_node;

/// Far below the leases of these tests, so that only a release can end one in time.
const TIMEOUT: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

fn loading() -> Loading {
    Loading::keep_for(HOUR).loads_within(HOUR)
}

/// Runs a test with two clients of a node, then with two of memcached.
async fn on_both_servers(test: impl AsyncFn(Client, Client)) {
    let (node, memcached) = (lone_node(), memcached());
    for server in [&node.address].into_iter().chain(memcached.as_ref().map(|(_, address)| address)) {
        let (deadline, attempt, connect_within) = (TIMEOUT, TIMEOUT, TIMEOUT);
        let options = memring_client::Options { deadline, attempt, connect_within, ..Default::default() };
        let connect = async || Client::connect_with([server], options.clone()).await.expect("connected");
        let (first, second) = (connect().await, connect().await);
        while first.set("ready", "", 0, 0).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
        timeout(TIMEOUT, test(first, second)).await.unwrap_or_else(|_| panic!("{server}: a lease was not released"));
    }
}

async fn load(client: &Client, key: &str, loading: Loading, value: &'static str) -> Bytes {
    let Ok(value) = client.get_or_load(key, loading, async || Ok::<_, !>(value)).await;
    value
}

async fn stored(client: &Client, key: &str) -> Option<Bytes> {
    client.get(key).await.expect("answered").map(|value| value.bytes)
}

/// Drops a call once its loader runs.
async fn cancel_load(client: &Client, key: &str, loading: Loading) {
    let (started, has_started) = oneshot::channel();
    let loader = async || {
        started.send(()).expect("the test waits");
        pending::<Result<Bytes, !>>().await
    };
    tokio::select! {
        value = client.get_or_load(key, loading, loader) => panic!("{value:?}"),
        _ = has_started => {}
    }
}

#[tokio::test]
async fn a_dropped_load_releases_its_lease() {
    on_both_servers(async |first, second| {
        cancel_load(&first, "missing", loading()).await;
        assert_eq!(load(&second, "missing", loading(), "new").await, "new");

        let renewing = loading().serve_stale_for(HOUR);
        first.set("old", "old", 0, 600).await.expect("stored");
        cancel_load(&first, "old", renewing).await;
        assert_eq!(stored(&second, "old").await.expect("the old value stays"), "old");
        while load(&second, "old", renewing, "new").await != "new" {}
        assert_eq!(load(&first, "old", renewing, "newer").await, "new");
    })
    .await;
}

#[tokio::test]
async fn a_call_that_is_dropped_before_the_answer_releases_its_lease() {
    on_both_servers(async |first, second| {
        {
            let mut call = pin!(load(&first, "k", loading(), "never"));
            assert!(poll_fn(|context| Poll::Ready(call.as_mut().poll(context).is_pending())).await);
        }
        // The second call of this client after the set is the release.
        while first.calls_and_retries().0 < 3 {
            sleep(Duration::from_millis(2)).await;
        }
        assert_eq!(load(&second, "k", loading(), "new").await, "new");
    })
    .await;
}

#[tokio::test]
async fn a_delete_or_a_write_during_the_load_wins() {
    on_both_servers(async |first, second| {
        first.set("renewed", "old", 0, 600).await.expect("stored");
        for (key, written) in [("deleted", None), ("renewed", None), ("written", Some("written"))] {
            let loader = async || {
                match written {
                    Some(value) => second.set(key, value, 0, 0).await?,
                    None => assert!(second.delete(key).await?),
                }
                Ok::<_, memring_client::Error>("outdated")
            };
            let value = first.get_or_load(key, loading().serve_stale_for(HOUR), loader).await;
            assert_eq!(value.expect("loaded"), "outdated");
            assert_eq!(stored(&second, key).await, written.map(Bytes::from), "{key}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_task_that_reads_after_a_delete_does_not_get_the_outdated_load() {
    on_both_servers(async |first, second| {
        let (deleted, is_deleted) = oneshot::channel();
        let loader = async || {
            second.delete("k").await?;
            deleted.send(()).expect("the other task waits");
            Ok::<_, memring_client::Error>("outdated")
        };
        let follower = async {
            is_deleted.await.expect("the loader runs");
            load(&first, "k", loading(), "current").await
        };
        assert_eq!(tokio::join!(first.get_or_load("k", loading(), loader), follower).1, "current");
    })
    .await;
}

#[tokio::test]
#[ignore = "slow: each load outlasts its lease"]
async fn a_load_that_outlasts_its_lease_is_stored() {
    on_both_servers(async |first, second| {
        let loader = async || {
            sleep(Duration::from_secs(7)).await;
            Ok::<_, !>("slow")
        };
        first.get_or_load("k", Loading::keep_for(HOUR), loader).await.expect("loaded");
        assert_eq!(stored(&second, "k").await.expect("stored"), "slow");
    })
    .await;
}
