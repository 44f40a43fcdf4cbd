//! An async memcached client, for memring and for memcached.
//!
//! [`Client`] is a whole cache: a cluster or some servers. It learns the ring from any node and sends each key straight
//! to a node that has it. If that one fails, it asks the next. Many tasks share its few connections, and their gets
//! travel together. [`Connection`] is one server, with one call at a time or a [`Pipeline`] of them.
//!
//! Both have deadlines and limited buffers, and errors that say whether the operation may have been applied. The parts
//! that decide (coalescing, breaker, budget, routing, topology) take time and chance as arguments, so tables test them.
//! Tasks of tokio carry out the rest. Must not know what a server does with a key, nor the bytes of the protocol, which
//! belong to `memring_protocol::text`.
//!
//! ```text
//! Client ── client/    commands, attempts, the retry budget, the view of the cluster
//!           routing    which server, and which one next        topology/  who is there, and where keys belong
//!           link/      a server: queues, drivers, coalescing, the breaker
//! Connection ── one method a command; run: sends requests, reads as many Answers in the same order
//! Pipeline ── requests as bytes, and what each one expects
//! binary, negotiate ── the same for the binary protocol; which protocol a server allows
//! dump, item ── lists of items, and whole items, for programs that copy them
//! exptime ── times to live as the protocol counts them
//! address, stream ── how servers are written, and the way to them
//! access, login, tls ── what they want to know first
//! Error ── what went wrong, and whether the operation may have been applied all the same
//! ```
//!
//! ```no_run
//! # async fn example() -> Result<(), memring_client::Error> {
//! let cache = memring_client::Client::connect(["127.0.0.1:11211"]).await?;
//! cache.set_for("greeting", "hello", std::time::Duration::from_secs(60)).await?;
//! let value = cache.get("greeting").await?;
//! assert_eq!(value.map(|value| value.bytes), Some("hello".into()));
//! # Ok(())
//! # }
//! ```

pub mod raw;

mod access;
mod address;
mod answer;
mod binary;
mod calls;
mod client;
mod connection;
mod dump;
mod error;
mod exptime;
mod item;
mod jitter;
mod link;
mod login;
mod negotiate;
mod pipeline;
mod routing;
mod stream;
mod tls;
mod topology;

/// The examples of the README compile too.
#[cfg(all(doctest, feature = "json"))]
#[doc = include_str!("../README.md")]
struct Readme;

pub use access::Access;
pub use address::{with_port, with_port_or};
pub use answer::{Answer, Leased, Value};
pub use binary::BinaryPipeline;
pub use calls::CasOutcome;
pub use client::Client;
pub use client::budget::RetryBudget;
pub use client::load::Loading;
pub use client::many::ManyError;
pub use client::options::Options;
#[cfg(feature = "json")]
pub use client::typed::Typed;
pub use connection::{Connection, Limits};
pub use dump::{Dump, Listed};
pub use error::Error;
pub use exptime::exptime;
pub use item::{Item, needs_binary_protocol};
pub use login::Login;
pub use pipeline::Pipeline;
pub use tls::Tls;
pub use topology::{Hash, Ring, Server, Topology};

pub use memring_protocol::key::{Partition, Token};
pub use memring_protocol::level::Level;
pub use memring_protocol::ring::{MemberStatus, RingMember};
pub use memring_protocol::text::{Direction, MemberHealth, MemberState, RingDescription, StoreVerb, read_ring_text};
