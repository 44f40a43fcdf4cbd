//! Many keys in one call: the client reads each key from a replica. A failed node does not affect the other keys.
//!
//! `cargo run --package memring-client --example many_keys 127.0.0.1:11211`

use std::error::Error;
use std::time::Duration;

use memring_client::{Client, Level};

/// Stores a hundred values, and reads them together with a missing key.
pub(crate) async fn run(server: &str) -> Result<(), Box<dyn Error>> {
    let cache = Client::builder().servers([server]).connect().await?;
    let mut keys: Vec<String> = (0..100).map(|number| format!("chunk-{number}")).collect();
    let items: Vec<_> = keys.iter().map(|key| (key, format!("the value of {key}"))).collect();
    cache.set_many(&items, Duration::from_secs(60)).await?;

    keys.push("never-stored".to_owned());
    // Level one reads one copy of each key. This suits values that never change.
    let values = match cache.at(Level::One).get_many(&keys).await {
        Ok(values) => values,
        // Some nodes did not answer. Use the values that arrived, and treat the others as misses.
        Err(some) => {
            eprintln!("{} keys are unread: {}", some.unread.len(), some.source);
            some.values
        }
    };
    let found = values.iter().flatten().count();
    println!("{found} of {} keys found", keys.len());
    assert_eq!(found, 100);
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "a test runs `run` on a node of its own")]
async fn main() -> Result<(), Box<dyn Error>> {
    run(&std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:11211".to_owned())).await
}
