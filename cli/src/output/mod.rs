//! Output and exit codes.

pub(crate) mod json;
pub(crate) mod outcome;
