//! `memring version`: the same as `memring --version`.

use std::process::ExitCode;

use clap::Command;

pub(crate) fn command() -> Command {
    Command::new("version")
        .about("Print the version of this program")
        .after_help("memring ping shows the versions of running nodes.\n\nExamples:\n  memring version")
}

pub(crate) fn run() -> ExitCode {
    crate::output::print(&crate::command().render_version());
    ExitCode::SUCCESS
}
