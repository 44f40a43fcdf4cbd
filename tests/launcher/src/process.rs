//! Child processes, and signals to them.

use std::ffi::OsStr;
use std::io::{Error, Result};
use std::process::{Child, Command};

/// A command prefix that makes Linux kill the process when the thread that started it exits, even if it is stopped.
pub const KILL_WITH_PARENT: [&str; 3] = ["setpriv", "--pdeathsig=KILL", "--"];

/// Variables with these prefixes configure memring.
const CONFIGURATION_PREFIXES: [&str; 4] = ["MEMRING_", "POD_", "KUBERNETES_", "OTEL_"];

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Starts a command.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        command.spawn().map(Self)
    }

    /// Starts a command, and panics if that fails.
    #[track_caller]
    pub fn start(command: &mut Command) -> Self {
        Self::spawn(command).expect("the process starts")
    }

    /// Sends SIGINT, as Ctrl-C does, and panics if that fails.
    pub fn interrupt(&self) {
        signal("INT", self.0.id()).expect("the process can be signalled");
    }

    /// Whether the process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.0.try_wait().is_ok_and(|status| status.is_some())
    }

    /// Returns the resident memory (VmRSS) in bytes. Fails if the process has exited.
    pub fn resident_bytes(&self) -> Result<u64> {
        let path = format!("/proc/{}/status", self.0.id());
        resident_bytes_in(&std::fs::read_to_string(&path)?).ok_or_else(|| Error::other(format!("{path}: no VmRSS")))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error means that it has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a command that inherits none of the environment variables that would configure memring.
pub fn command_without_configuration(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);

    for (name, _) in std::env::vars_os() {
        if CONFIGURATION_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// Sends a signal, named without `SIG`, to a process.
pub fn signal(name: &str, pid: u32) -> Result<()> {
    let line = format!("kill -s {name} {pid}");
    let status = Command::new("sh").args(["-c", &line]).status()?;
    if status.success() { Ok(()) } else { Err(Error::other(format!("{line} failed"))) }
}

fn resident_bytes_in(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes << 10)
}

#[cfg(test)]
mod tests {
    use super::resident_bytes_in;

    #[test]
    fn resident_memory_is_read_in_bytes() {
        assert_eq!(resident_bytes_in("Name:\tmemring\nVmRSS:\t    2048 kB\nThreads:\t3\n"), Some(2 << 20));
        assert_eq!(resident_bytes_in("Name:\tmemring\nState:\tZ (zombie)\n"), None);
    }
}
