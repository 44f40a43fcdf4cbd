//! Passes a transcript to `tests/porcupine`, which checks it against a model of one memcached.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::process::Command;

use super::transcript::Exchange;
use crate::check::evictable::Memory;

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.tools/porcupine");

/// Fails unless the history of every key is linearizable.
pub(super) fn check(name: &str, transcript: &[Exchange], memory: Memory, logs: &Path) -> Result<(), String> {
    violations(name, transcript, memory, logs)?.map_or(Ok(()), Err)
}

/// Describes the first histories that are not linearizable, if there are any. An undecided key is an error.
pub(super) fn violations(
    name: &str,
    transcript: &[Exchange],
    memory: Memory,
    logs: &Path,
) -> Result<Option<String>, String> {
    let path = logs.join("transcript.tsv");
    write(&path, transcript, memory).map_err(|error| format!("{}: {error}", path.display()))?;

    let output = Command::new(PROGRAM).arg(format!("-evictions={}", memory == Memory::Full)).arg(&path).output();
    let output = output.map_err(|error| format!("{PROGRAM}: {error}; run scripts/install-tools.sh faults"))?;

    let report = String::from_utf8_lossy(&output.stdout);
    let (summary, histories) = report.split_once('\n').unwrap_or_default();
    println!("{name}: Porcupine: {summary}");

    match output.status.code() {
        Some(0) => Ok(None),
        Some(1) => Ok(Some(format!("one memcached cannot give these replies of {}:\n{histories}", path.display()))),
        _ => Err(format!("no verdict on {}:\n{histories}{}", path.display(), String::from_utf8_lossy(&output.stderr))),
    }
}

fn write(path: &Path, transcript: &[Exchange], memory: Memory) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);

    // A read may miss an item that only a minority still holds, and find it later. Only a write's "not found" is final.
    for exchange in transcript.iter().filter(|exchange| memory == Memory::Free || !exchange.is_plain_miss()) {
        writeln!(file, "{exchange}")?;
    }
    file.flush()
}
