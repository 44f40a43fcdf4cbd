//! `memring manual`: generates manual pages, one for memring and one for each command, from their clap definitions.

#[cfg(test)]
mod reference;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};

use crate::output::print_stderr;

pub(crate) fn command() -> Command {
    Command::new("manual")
        .about("Write man pages to a directory")
        .arg(
            Arg::new("folder")
                .value_name("FOLDER")
                .required(true)
                .value_parser(value_parser!(PathBuf))
                .help("Target directory; created if it does not exist"),
        )
        .after_help("Examples:\n  memring manual /usr/local/share/man/man1 && man memring-serve")
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    let dir = matches.get_one::<PathBuf>("folder").expect("it is required");
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(crate::command(), dir));
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_stderr(format_args!("memring: cannot write the manual into {}: {error}\n", dir.display()));
            ExitCode::FAILURE
        }
    }
}
