//! `memring memcached`, also run if the binary is named memcached: accepts memcached's options and defaults.
//!
//! So a memring node can replace memcached in a chart, a unit file or a script. This file performs the side effects:
//! output, switching the user, starting the node.
//!
//! ```text
//! table, extended   the options, and those of -o     getopt    splits the arguments
//! translate         maps them to memring's options   limits    checks combinations
//! numbers, listen   parse the values                 help      the output of -h
//! background        -d                               tls       -Z
//! ```

mod background;
mod extended;
mod getopt;
mod help;
mod limits;
mod listen;
mod numbers;
mod table;
mod tls;
mod translate;

use std::ffi::OsString;
use std::net::{Ipv6Addr, UdpSocket};
use std::process::ExitCode;

use clap::Command;
use memring_daemon::config::{self, Config, SystemUser};

use self::translate::{Invocation, Translation, translate};
use crate::commands::serve;
use crate::output::print_stderr;

/// The name under which the binary behaves as memcached.
pub(crate) const NAME: &str = "memcached";

/// An invalid command line: a one-line message and the exit code.
#[derive(Clone, PartialEq, Eq, Debug)]
struct UsageError {
    line: String,
    code: u8,
}

impl UsageError {
    fn unknown(line: String) -> Self {
        Self { line, code: 1 }
    }

    /// An invalid value, or an option that memring refuses.
    fn value(line: String) -> Self {
        Self { line, code: crate::output::outcome::USAGE }
    }
}

/// Only for the list of subcommands and `memring help memcached`: clap never parses these arguments.
pub(crate) fn command() -> Command {
    Command::new(NAME)
        .about("Run a node with the options and defaults of memcached")
        .override_help(help::help().trim_end().to_owned())
}

/// Runs a node. Error messages are prefixed with `program`.
pub(crate) fn run(program: &str, arguments: Vec<OsString>, commit: Option<&'static str>) -> ExitCode {
    match start(program, arguments, commit) {
        Ok(code) => code,
        Err(UsageError { line, code }) => {
            print_stderr(format_args!("{program}: {}\n", crate::output::outcome::one_line(&line)));
            ExitCode::from(code)
        }
    }
}

fn start(program: &str, arguments: Vec<OsString>, commit: Option<&'static str>) -> Result<ExitCode, UsageError> {
    let translation = match translate(&utf8_arguments(arguments)?)? {
        Invocation::Help => return Ok(print_and_succeed(&help::help())),
        Invocation::License => return Ok(print_and_succeed(help::LICENSE)),
        Invocation::Version => return Ok(print_and_succeed(&help::version())),
        Invocation::Serve(translation) => translation,
    };
    let Translation { mut options, mut warnings, user, pid_file, memory_file, compat, daemon, sasl } = translation;
    if sasl && !options.iter().any(|options| options.option == "auth-file") {
        let missing =
            || UsageError::value("-S: set MEMCACHED_SASL_PWDB or -Y to a file of user:password lines".to_owned());
        options.push(config::sasl_users().ok_or_else(missing)?);
    }
    let pid_file = pid_file.map(Into::into);
    let name = user.unwrap_or_default();
    let user = SystemUser::lookup(&name).map_err(|why| UsageError::value(format!("-u {name}: {why}")))?;
    let config = config::from_memcached(&options, all_addresses(), pid_file, user, compat);
    let mut config = config.map_err(|error| UsageError::value(error.to_string()))?;
    config.engine.commit = commit;
    // Earlier releases ignored -e, so an unusable path must not prevent the start.
    if let Some(file) = memory_file
        && let Err(why) = config.keep_items_beside(&file)
    {
        warnings.push(format!("-e {file}: {why}; a restart will lose the items"));
    }
    if daemon && background::is_daemon_child() {
        background::keep_name();
        let keeps_stderr = config.verbosity > 0;
        let config = Config { warnings_only: !keeps_stderr, ..config };
        return Ok(serve::run_node(&config, || background::detach(keeps_stderr)));
    }
    for warning in warnings {
        print_stderr(format_args!("{program}: {}\n", crate::output::outcome::one_line(&warning)));
    }
    if !daemon {
        return Ok(serve::run_node(&config, || {}));
    }
    if background::is_pid_1() {
        print_stderr(format_args!(
            "{program}: -d: running in the foreground, because a container ends with its first process\n"
        ));
        return Ok(serve::run_node(&config, || {}));
    }
    background::start().map_err(|error| UsageError::unknown(format!("-d: cannot start in the background: {error}")))
}

fn print_and_succeed(text: &str) -> ExitCode {
    crate::output::print(text);
    ExitCode::SUCCESS
}

fn utf8_arguments(arguments: Vec<OsString>) -> Result<Vec<String>, UsageError> {
    let text = |argument: OsString| {
        argument.into_string().map_err(|raw| UsageError::value(format!("{}: not UTF-8", raw.to_string_lossy())))
    };
    arguments.into_iter().map(text).collect()
}

/// Returns the wildcard addresses to listen on, including IPv6 if the host supports it.
fn all_addresses() -> &'static str {
    if UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok() { "0.0.0.0,::" } else { "0.0.0.0" }
}

#[cfg(test)]
mod tests;
