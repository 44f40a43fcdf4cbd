//! Requests and replies as bytes, for a program with its own sockets, such as a load generator that writes without
//! waiting.
//!
//! Nothing here checks a request: use [`is_sendable_key`] first, or [`Pipeline`](crate::Pipeline), which does.

pub use memring_protocol::binary::{
    BinaryAnswer, BinaryResponse, BinaryResponseStep, Status, put_binary_get, put_binary_set, read_binary_answer,
};
pub use memring_protocol::text::{ReplyLine, ReplyStep, encode_get, encode_store, is_sendable_key, parse_reply};
