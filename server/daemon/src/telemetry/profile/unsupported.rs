//! The replacement for `sampling` on platforms where samples cannot be taken without endangering the node.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use super::Profile;

pub(super) fn sample(_time: Duration, _cancelled: &Receiver<!>) -> Result<Profile, String> {
    Err("profiles need Linux with a dynamically linked glibc on x86_64 or aarch64".to_owned())
}
