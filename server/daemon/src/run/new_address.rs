//! Restarts a node that must advertise another address.
//!
//! The other nodes know a run by its address, and accept a new address only from a new run. So the node stops as planned,
//! and executes its own command again. Silent peers are never a reason, because the fault may be theirs.

use std::env;
use std::io;
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use memring_config::Config;
use memring_engine::state::Shared;

use crate::net::advertise::Choice;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How many checks in a row must agree. An interface that is configured anew lacks its address for a moment.
const CHECKS_MIN: usize = 3;

/// Waits until the node must restart with another address. `choice` is `None` if the options determine the address.
pub(super) async fn until_needed(config: &Config, shared: &Shared, choice: Option<Choice>) {
    let Some(choice) = choice else { return std::future::pending().await };

    let mut last = None;
    let mut agreeing = 0;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;

        let wanted = wanted_address(config, shared, &choice).await;
        agreeing = if wanted == last { agreeing + 1 } else { 1 };
        last = wanted;

        if let Some(new) = wanted.filter(|_| agreeing >= CHECKS_MIN) {
            let why = if choice.has_left_host() { "has left this host" } else { "has led to no other node" };
            tracing::warn!("the advertised address {} {why}: restarting to advertise {new}", choice.ip());
            return;
        }
    }
}

async fn wanted_address(config: &Config, shared: &Shared, choice: &Choice) -> Option<IpAddr> {
    let has_joined = || shared.topology().me().is_some() && !shared.is_only_member();

    // No other node needs the address of a cache on its own, and a restart could empty it.
    if config.join.is_empty() && !has_joined() {
        return None;
    }
    if choice.has_left_host() {
        return choice.replacement().await;
    }
    if has_joined() {
        return None;
    }

    // The node may join while the names are looked up.
    choice.improvement().await.filter(|_| !has_joined())
}

/// Replaces this process by a new run of its command. Returns only if that fails.
pub(super) fn restart(config: &Config) -> io::Error {
    // A pipe is empty by now, so the node would start with the defaults.
    if let Some(file) = config.file.as_deref().filter(|file| !Path::new(file).is_file()) {
        return io::Error::other(format!("--config {file} cannot be read again"));
    }

    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    match env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).exec(),
        Err(error) => error,
    }
}
