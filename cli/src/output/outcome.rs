//! Exit codes, and the single line that a failed command prints to standard error.

use std::process::ExitCode;

use memring_daemon::config::printable;

/// Exit code for a missing key or a failed request.
pub(crate) const FAILED: u8 = 1;

/// Exit code for an invalid command line; the same as clap's.
pub(crate) const USAGE: u8 = 2;

/// Exit code after Ctrl-C, by shell convention (128 + SIGINT).
pub(crate) const INTERRUPTED: u8 = 130;

/// The reason that a command failed, as a one-line message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// The arguments are invalid, and nothing was done.
    Usage(String),
    /// The arguments are valid, but the operation failed.
    Failed(String),
}

impl Failure {
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Usage(why) | Self::Failed(why) => why,
        }
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// Runs a command on a single-threaded runtime and returns its exit code. A failure is printed.
pub(crate) fn block_on(work: impl Future<Output = Result<ExitCode, Failure>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(work);
            // Do not wait for a DNS lookup that is still blocking.
            runtime.shutdown_background();
            result
        }
        Err(error) => Err(Failure::Failed(error.to_string())),
    };
    exit_code(result)
}

/// Converts a command's result into an exit code, and prints the message of a failure.
pub(crate) fn exit_code(result: Result<ExitCode, Failure>) -> ExitCode {
    let (why, code) = match result {
        Ok(code) => return code,
        Err(Failure::Usage(why)) => (why, USAGE),
        Err(Failure::Failed(why)) => (why, FAILED),
    };
    print_error(&why);
    ExitCode::from(code)
}

/// Prints an error or warning to standard error, as one line.
pub(crate) fn print_error(why: &str) {
    super::print_stderr(format_args!("memring: {}\n", one_line(why)));
}

/// Characters kept at each end of a long message: one end names the input, the other says what is wrong with it.
const END_CHARS_MAX: usize = 240;

/// Makes text safe to print as one line: escapes control characters, and elides the middle of very long text.
pub(crate) fn one_line(text: &str) -> String {
    let at = |index: usize| text.char_indices().nth(index).map(|(at, _)| at);
    let last = text.char_indices().rev().nth(END_CHARS_MAX - 1).map_or(0, |(at, _)| at);
    match at(END_CHARS_MAX) {
        Some(first) if first < last => {
            format!("{} … {} bytes … {}", printable(&text[..first]), last - first, printable(&text[last..]))
        }
        _ => printable(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_stays_one_whatever_was_given() {
        assert_eq!(one_line("--port x: expected a number"), "--port x: expected a number");
        assert_eq!(one_line("--name a\r\nb\u{1b}[2J: no"), "--name a\\r\\nb\\u{1b}[2J: no");
        let line = one_line(&format!("--name {}: expected a name", "ü".repeat(100_000)));
        assert!(line.starts_with("--name üü") && line.ends_with("üü: expected a name"), "{line}");
        assert!(line.contains(" … 199") && line.chars().count() < 520, "{line}");
        let whole = "x".repeat(2 * END_CHARS_MAX);
        assert_eq!(one_line(&whole), whole);
    }
}
