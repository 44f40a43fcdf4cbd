//! Why a server has not done what a test or a benchmark expects.

use std::{fmt, io};

/// A message for people. It converts to the errors that scenarios and benchmarks return.
#[derive(Debug)]
pub struct Error(pub(crate) String);

/// The result of an operation on a node or a cluster.
pub type Result<T> = std::result::Result<T, Error>;

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.0
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
