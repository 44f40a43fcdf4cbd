//! The store's flush.

mod prefixes;
mod register;

pub use self::prefixes::Prefixes;
pub(crate) use self::register::{Floors, FlushRegister};
