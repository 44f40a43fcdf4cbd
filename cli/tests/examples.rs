//! The client library's examples do what they say, on a real node.

use crate::real::lone_node;

#[path = "../../client/examples/cache_aside.rs"]
mod cache_aside;
#[path = "../../client/examples/errors.rs"]
mod errors;
#[path = "../../client/examples/many_keys.rs"]
mod many_keys;

#[tokio::test]
async fn each_example_runs_on_a_node() {
    let node = lone_node();
    cache_aside::run(&node.address).await.expect("one task computes");
    many_keys::run(&node.address).await.expect("all values are there");
    errors::run(&node.address).await.expect("a visit is counted");
}
