//! `-d`: the node runs in its own session, and the command exits as soon as the node listens.
//!
//! The command executes itself again, because a fork is unsafe if there may be threads, and waits for the child to
//! report on a pipe. So the exit code says whether a server runs, and the file of `-P` exists by then, as systemd's
//! `Type=forking` requires. Until then both processes belong to the same terminal, and Ctrl-C stops both.

use std::env;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::{self, Command, ExitCode, Stdio};

use crate::output::print_stderr;

/// The environment variable that holds the id of the waiting parent process.
const PARENT_VARIABLE: &str = "MEMRING_BACKGROUND_OF";

/// What the child writes to its standard output once it listens.
const READY_SIGNAL: &[u8] = b"\n";

pub(super) fn is_daemon_child() -> bool {
    env::var_os(PARENT_VARIABLE).is_some_and(|process| process == *parent_id().to_string())
}

/// Whether this is the first process of a container, which would stop when the command exits.
pub(super) fn is_pid_1() -> bool {
    process::id() == 1
}

/// Spawns the node and waits until it listens. If it exits first, returns its exit code.
pub(super) fn start() -> io::Result<ExitCode> {
    let mut arguments = env::args_os();
    let program = arguments.next().unwrap_or_default();
    let mut node = Command::new(env::current_exe()?)
        .arg0(&program)
        .args(arguments)
        .env(PARENT_VARIABLE, process::id().to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut output = Vec::new();
    if let Some(mut stdout) = node.stdout.take() {
        stdout.read_to_end(&mut output)?;
    }
    if output == READY_SIGNAL {
        return Ok(ExitCode::SUCCESS);
    }
    // The child has already printed the reason.
    let code = node.wait()?.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.filter(|&code| code != 0).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Detaches from the terminal, optionally keeping stderr, and notifies the waiting parent.
pub(super) fn detach(keeps_stderr: bool) {
    let redirect = || {
        let null = File::options().read(true).write(true).open("/dev/null")?;
        // Fails only for a process group leader.
        let _ = rustix::process::setsid();
        if !keeps_stderr {
            rustix::stdio::dup2_stderr(&null)?;
        }
        io::stdout().write_all(READY_SIGNAL)?;
        io::stdout().flush()?;
        rustix::stdio::dup2_stdout(&null)?;
        Ok::<_, io::Error>(())
    };
    if let Err(error) = redirect() {
        print_stderr(format_args!("-d: {error}\n"));
    }
}

/// Sets the process name to the one that it was invoked by, for `killall` and `ps`. The kernel would use the
/// executable's.
pub(super) fn keep_name() {
    let name = env::args_os().next().and_then(|program| Some(Path::new(&program).file_name()?.to_owned()));
    if let Some(name) = name {
        // proc(5): comm.
        let _ = std::fs::write("/proc/self/comm", name.as_encoded_bytes());
    }
}
