//! A web service that starts without its cache, uses it once it is there, and keeps answering when nodes fail.
//!
//! ```sh
//! cargo run --package memring-client --example web_service memring://127.0.0.1:11211 127.0.0.1:8080
//! curl --include http://127.0.0.1:8080/products/7
//! ```
//!
//! The header `x-source` says whether the page came from the cache or from the database.

use std::error::Error;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use memring_client::{Client, Loading};
use tokio::net::TcpListener;

pub(crate) async fn run(cache_url: &str, listener: TcpListener) -> Result<(), Box<dyn Error>> {
    // This fails for a mistake in the URL, but not for a cache that is down.
    let cache = Client::builder().url(cache_url)?.connect_lazy()?;

    let routes = Router::new().route("/products/{id}", get(product)).with_state(cache);
    Ok(axum::serve(listener, routes).await?)
}

async fn product(State(cache): State<Client>, Path(id): Path<u64>) -> Result<impl IntoResponse, StatusCode> {
    let keep = Loading::keep_for(Duration::from_secs(600));
    let mut source = "cache";
    let load = async || {
        source = "database";
        query_database(id).await
    };

    // Only an error of the database fails the request.
    let page = cache.get_or_load(format!("product:{id}"), keep, load).await?;
    Ok(([("x-source", source)], page))
}

/// Stands for a slow query in a table of a thousand products.
async fn query_database(id: u64) -> Result<String, StatusCode> {
    tokio::time::sleep(Duration::from_millis(20)).await;
    if id < 1000 { Ok(format!("product {id}\n")) } else { Err(StatusCode::NOT_FOUND) }
}

#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "a test runs `run` on a cluster of its own")]
async fn main() -> Result<(), Box<dyn Error>> {
    let argument = |position, default: &str| std::env::args().nth(position).unwrap_or_else(|| default.to_owned());

    let listener = TcpListener::bind(argument(2, "127.0.0.1:8080")).await?;
    println!("listening on http://{}", listener.local_addr()?);
    run(&argument(1, "memring://127.0.0.1:11211"), listener).await
}
