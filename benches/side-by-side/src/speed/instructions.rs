//! Instructions of a plain get and set in a real server: free of noise, so that they compare machines and releases.
//!
//! Must not count anything itself: scripts/count-server.py does.

use std::io::{Error, Result};
use std::process::{Command, Stdio};

use crate::bars::{Bar, judge};
use crate::report::Table;
use crate::servers::{Contestant, ServerKind};

/// Requests of the shorter run; the other has twice as many, and the difference is what they cost.
const REQUESTS: u64 = 2000;

/// The requests, and the most that each may cost memring.
const ROWS: [(&str, u64); 2] = [("get", 3600), ("set", 4060)];

/// The first contestant is ours, the second the yardstick.
pub(crate) fn table(contestants: &[Contestant], counter: &str, only: &str) -> Result<Option<String>> {
    let rows = ROWS.map(|(verb, bar)| (format!("instructions: {} 1 KB", verb.to_uppercase()), verb, bar));
    let rows: Vec<_> = rows.into_iter().filter(|(name, ..)| !counter.is_empty() && name.contains(only)).collect();
    if rows.is_empty() {
        return Ok(None);
    }
    let mut header = vec!["load".to_owned()];
    header.extend(contestants.iter().take(2).map(|contestant| contestant.name.clone()));
    header.extend(["bar", "bar reached"].map(str::to_owned));
    let mut table = Table::new(header);
    for (name, verb, bar) in rows {
        let counts = contestants.iter().take(2).map(|contestant| each(contestant, counter, verb));
        let counts: Vec<u64> = counts.collect::<Result<_>>()?;
        let mut cells = vec![name.clone()];
        cells.extend(counts.iter().map(u64::to_string));
        cells.extend([bar.to_string(), judge(&name, counts[0] as f64, Bar::AtMost(bar as f64))]);
        eprintln!("side-by-side: {}", cells.join("  "));
        table.row(cells);
    }
    Ok(Some(table.to_string()))
}

fn each(contestant: &Contestant, counter: &str, verb: &str) -> Result<u64> {
    let [few, many] = [REQUESTS, 2 * REQUESTS].map(|requests| counted(contestant, counter, verb, requests));
    Ok((many? - few?) / REQUESTS)
}

fn counted(contestant: &Contestant, counter: &str, verb: &str, requests: u64) -> Result<u64> {
    let out = std::env::temp_dir().join(format!("side-by-side-{}-{verb}-{requests}", std::process::id()));
    let server = if contestant.kind == ServerKind::Memring { "memring" } else { "memcached" };
    let mut command = Command::new(counter);
    command.arg(&out).arg(server).arg(contestant.binary()).args([verb, &requests.to_string(), "1"]);
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output()?;
    let failed = || Error::other(format!("{counter} cannot count {}", contestant.name));
    for thread in 0..16 {
        // One file a thread; as many as there are.
        let _ = std::fs::remove_file(format!("{}-{thread:02}", out.display()));
    }
    let _ = std::fs::remove_file(&out);
    String::from_utf8_lossy(&output.stdout).trim().parse().map_err(|_| failed())
}
