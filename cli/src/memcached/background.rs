//! `-d`: the node runs in a session of its own, and the command ends as soon as the node listens.
//!
//! The command starts itself again, because a fork is unsafe if there may be threads. It waits until the node reports.
//! So its exit code says whether a server runs, and the file of `-P` exists when it ends, as systemd's `Type=forking`
//! needs it. Until then both belong to the same terminal, and Ctrl-C ends both. Must not know the node's options.

use std::env;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::process::{CommandExt, parent_id};
use std::path::Path;
use std::process::{self, Command, ExitCode, Stdio};

/// Names the process that waits for this one's word.
const PARENT_VARIABLE: &str = "MEMRING_BACKGROUND_OF";

/// What the node says when it listens.
const READY_SIGNAL: &[u8] = b"\n";

/// Whether this process is to be the one in the background.
pub(super) fn is_daemon_child() -> bool {
    env::var_os(PARENT_VARIABLE).is_some_and(|process| process == *parent_id().to_string())
}

/// Whether a container would end with this command.
pub(super) fn is_pid_1() -> bool {
    process::id() == 1
}

/// Starts the node, and ends as it does if it never listens.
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
    // It has said why.
    let code = node.wait()?.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.filter(|&code| code != 0).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Lets go of the terminal, but for stderr if something is to be read there, and tells the one who waits.
pub(super) fn detach(keeps_stderr: bool) {
    let redirect = || {
        let null = File::options().read(true).write(true).open("/dev/null")?;
        // Fails only for who leads a group already, and so has no terminal to lose.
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
        eprintln!("-d: {error}");
    }
}

/// Keeps the name by which the command was called, for `killall` and `ps`: the system takes that of the file.
pub(super) fn keep_name() {
    let name = env::args_os().next().and_then(|program| Some(Path::new(&program).file_name()?.to_owned()));
    if let Some(name) = name {
        // proc(5): comm.
        let _ = std::fs::write("/proc/self/comm", name.as_encoded_bytes());
    }
}
