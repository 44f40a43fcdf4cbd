//! What a test does when something that it needs is missing.
//!
//! Rust's test harness cannot skip a test that has started. Such a test prints a line that `scripts/steps.sh` shows and
//! counts. In CI it fails instead, unless no setup could have provided what it needs.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;
use std::process::Command;

/// Where a prerequisite comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Provider {
    /// Whoever runs the tests: programs, root, git's history.
    Setup,
    /// The kernel or the machine: io_uring, namespaces, IPv6.
    Machine,
}

/// Returns what was `found`, or reports that the calling test is skipped.
///
/// # Panics
///
/// If the variable `CI` is set and the setup should have provided it.
#[track_caller]
pub fn require<T>(provider: Provider, what: &str, found: Result<T, impl Display>) -> Option<T> {
    let why = match found {
        Ok(found) => return Some(found),
        Err(why) => why,
    };

    let ci = std::env::var_os("CI").unwrap_or_default();
    assert!(may_skip(provider, &ci.to_string_lossy()), "CI must provide {what}: {why}");

    // The harness names each thread after its test, and would hide the output of `eprintln!`.
    let line = format!("SKIPPED: {} needs {what}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    None
}

/// Whether a program of the search path can be started.
#[track_caller]
pub fn has_program(name: &str) -> bool {
    require(Provider::Setup, name, Command::new(name).arg("-V").output()).is_some()
}

/// Whether the machine allows what a command tries.
#[track_caller]
pub fn machine_allows(what: &str, probe: &mut Command) -> bool {
    let output = probe.output().expect("the probe starts");
    let error = String::from_utf8_lossy(&output.stderr);
    require(Provider::Machine, what, output.status.success().then_some(()).ok_or(error.trim())).is_some()
}

/// The path of memcached: `MEMCACHED_BIN`, or else the one of `scripts/install-tools.sh`.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "a variable of the tests")]
pub fn memcached() -> Option<String> {
    let installed = concat!(env!("CARGO_MANIFEST_DIR"), "/../../.tools/bin/memcached");
    let program = std::env::var("MEMCACHED_BIN").unwrap_or_else(|_| installed.to_owned());

    let found = Path::new(&program).exists().then_some(program);
    require(Provider::Setup, "memcached", found.ok_or("run scripts/install-tools.sh memcached, or set MEMCACHED_BIN"))
}

fn may_skip(provider: Provider, ci: &str) -> bool {
    provider == Provider::Machine || matches!(ci, "" | "0" | "false")
}

#[cfg(test)]
mod tests {
    use super::{Provider, may_skip};

    #[test]
    fn ci_skips_only_what_the_machine_cannot_provide() {
        assert!(!may_skip(Provider::Setup, "true"));
        assert!(may_skip(Provider::Machine, "true"));
        assert!(may_skip(Provider::Setup, ""));
        assert!(may_skip(Provider::Setup, "false"));
    }
}
