//! Cache-aside: when several tasks miss the same value, one computes it and the others wait.
//!
//! `cargo run --package memring-client --example cache_aside 127.0.0.1:11211`

use std::cell::Cell;
use std::time::Duration;

use memring_client::{Client, Error, Loading};
use serde::{Deserialize, Serialize};

/// A value that is expensive to compute. The cache stores it as JSON.
#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Report {
    title: String,
    visits: u64,
}

/// Three tasks request the same value. Prints how often it was computed.
pub(crate) async fn run(server: &str) -> Result<(), Error> {
    let cache = Client::builder().servers([server]).connect().await?;
    cache.delete("report").await?;
    let computed = Cell::new(0);
    let compute = async || {
        computed.set(computed.get() + 1);
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok::<_, Error>(Report { title: "November".to_owned(), visits: 42 })
    };
    let minute = Loading::keep_for(Duration::from_secs(60));
    let reports = cache.typed::<Report>();
    let load = || reports.get_or_load("report", minute, compute);
    let (one, two, three) = tokio::join!(load(), load(), load());
    println!("{:?} {:?} {:?}, computed {} time(s)", one?, two?, three?, computed.get());
    assert_eq!(computed.get(), 1);
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "a test runs `run` on a node of its own")]
async fn main() -> Result<(), Error> {
    run(&std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:11211".to_owned())).await
}
