//! Write errors: which failed writes are safe to retry.
//!
//! `cargo run --package memring-client --example errors 127.0.0.1:11211`

use std::time::Duration;

use memring_client::{Client, Error};

/// Counts a visit. Repeating an increment that may have been applied could count the visit twice.
async fn count_visit(cache: &Client) -> Result<Option<u64>, Error> {
    match cache.increase("visits", 1).await {
        Err(error) if !error.may_have_been_applied() => {
            eprintln!("not counted, and safe to repeat: {error}");
            cache.increase("visits", 1).await
        }
        // In doubt. This counter may miss a visit, so the write is not repeated.
        Err(error) if error.may_have_been_applied() => {
            eprintln!("counted or not: {error}");
            Ok(None)
        }
        answer => answer,
    }
}

/// Sets and deletes are safe to retry: with `retrying_writes` the client does it.
pub(crate) async fn run(server: &str) -> Result<(), Error> {
    let cache = Client::builder().servers([server]).connect().await?.naming_servers();
    cache.retrying_writes().set_for("visits", "0", Duration::from_secs(60)).await?;
    println!("visits: {:?}", count_visit(&cache).await?);
    // Keys contain no spaces. The client refuses this one and sends nothing.
    let refused = cache.set_for("too large", "", Duration::from_secs(60)).await;
    assert!(matches!(refused, Err(Error::InvalidKey)), "{refused:?}");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "a test runs `run` on a node of its own")]
async fn main() -> Result<(), Error> {
    run(&std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:11211".to_owned())).await
}
