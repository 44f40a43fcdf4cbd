//! Does one thing so many times: `memring-instructions <case> <times>`. scripts/instructions.sh runs it under callgrind
//! with two numbers of times, and the difference is what doing it once costs, whatever starting up does.

mod alone;
mod cluster;
mod estimating;
mod quorum;
mod reading;
mod replicating;
mod ring;
mod storing;

use std::process::ExitCode;

use memring_protocol::entry::UnixMillis;
use memring_protocol::version::STAMP_EPOCH_UNIX_MS;

/// The time at which every case starts: 2026-01-01.
const NOW: UnixMillis = UnixMillis(STAMP_EPOCH_UNIX_MS + 365 * 24 * 60 * 60 * 1000);

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let (Some(case), Some(Ok(times))) = (arguments.next(), arguments.next().map(|times| times.parse::<usize>())) else {
        eprintln!("memring-instructions: <case> <times>");
        return ExitCode::from(2);
    };
    let runs = [reading::run, storing::run, alone::run, estimating::run, replicating::run, quorum::run];
    if runs.iter().any(|run| run(&case, times)) {
        return ExitCode::SUCCESS;
    }
    eprintln!("memring-instructions: unknown case {case}");
    ExitCode::from(2)
}
