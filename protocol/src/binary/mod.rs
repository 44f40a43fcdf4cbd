//! memcached's binary protocol, of the server's side: bytes in, the commands of the text protocol out, and back.
//!
//! memcached calls it deprecated, and clients that have it by default are still many. So it has no engine of its own: a request
//! becomes the [`Command`](crate::text::Command) that the text protocol has for it, mostly a meta command, and only the answer is
//! written in another way. Must not know sockets, clocks or who owns a key. Whatever a client sends is answered with a value of
//! [`BinaryStep`], never with a panic.
//!
//! ```text
//! bytes ── header (framing) ── request (by opcode) ──> Command        Response ── reply ──> bytes
//!          plain (what is sent most)                                   client: the other side
//! ```
//!
//! The yardstick is protocol_binary.h and what memcached 1.6.45 answers.

mod client;
mod fast_path;
mod header;
mod opcode;
mod reply;
mod request;
mod sasl;
mod status;

pub use self::client::{
    BinaryAnswer, BinaryRequest, BinaryResponse, BinaryResponseStep, TEXT_GREETING, put_binary_get, put_binary_set,
    read_binary_answer,
};
pub use self::fast_path::{FastGet, FastRequest, FastSet, parse_fast};
pub use self::header::{BINARY_HEADER_BYTES, BINARY_REQUEST};
pub use self::opcode::Opcode;
pub use self::reply::BinaryResponder;
pub use self::request::{BinaryStep, MetaFlagBuffer, awaited_value, parse};
pub use self::sasl::{Mechanism, SASL_MECHANISM_LIST, SaslStep, parse_cram_md5, parse_plain, parse_sasl};
pub use self::status::Status;
