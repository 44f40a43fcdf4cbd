//! The logic of the probes `/livez`, `/readyz` and `/startupz`.
//!
//! Each checks only this process: a probe that depended on other nodes would take all of them out of service at once.
//! Only `/readyz?serving` adds a check of the peers, which is in the engine.

use std::time::Duration;

use memring_cluster::now::Mono;
use memring_engine::state::DrainState;

/// Event loops run at least once a second. One without a heartbeat for this long hangs.
const LOOP_SILENT_MAX: Duration = Duration::from_secs(5);

/// After this time the node counts as started even if it is not synced, so that a rolling restart continues.
const STARTUP_MAX: Duration = Duration::from_secs(5 * 60);

/// Checks the last heartbeat of each event loop. An error means that the process should be restarted.
pub(crate) fn live(now: Mono, mut heartbeats: impl Iterator<Item = Mono>) -> Result<(), String> {
    match heartbeats.position(|heartbeat| now.since(heartbeat) > LOOP_SILENT_MAX) {
        None => Ok(()),
        Some(number) => Err(format!("event loop {number} does not respond")),
    }
}

/// Fails, with the percentage, while saved items are being restored and the node admits no clients.
pub(crate) fn has_items(percent: Option<u8>) -> Result<(), String> {
    percent.map_or(Ok(()), |percent| Err(format!("restoring items: {percent} %")))
}

/// Checks that clients may be sent here: the node is in a ring, and is not leaving.
pub(crate) fn ready(is_stopping: bool, drain: DrainState, has_ring: bool) -> Result<(), String> {
    let why = match (is_stopping, drain, has_ring) {
        (true, _, _) => "stopping",
        (_, _, true) => return Ok(()),
        (_, DrainState::Drained, _) => "drained",
        _ => "no ring yet",
    };
    Err(why.to_owned())
}

/// Checks that the node would accept another client connection.
pub(crate) fn accepting(open: u64, limit: usize) -> Result<(), String> {
    if open < limit as u64 { Ok(()) } else { Err(format!("full: {open} of {limit} connections are open")) }
}

/// Checks that a rolling restart may continue with the next node: this one is a full member with all its data
/// (`is_settled`), or has tried for long. A node without a ring never counts as started: the next would fare no better.
pub(crate) fn started(now: Mono, is_settled: bool, has_ring: bool, waiting: Option<String>) -> Result<(), String> {
    if is_settled || (has_ring && now.since(Mono(0)) >= STARTUP_MAX) {
        return Ok(());
    }
    Err(waiting.unwrap_or_else(|| "not synced yet".to_owned()))
}

/// Whether a query string switches this form of a probe on. Other parameters are ignored.
pub(super) fn has_switch(query: &str, switch: &str) -> Result<bool, String> {
    let mut parameters = query.split('&').map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")));
    match parameters.find_map(|(name, value)| (name == switch).then_some(value)) {
        Some("" | "true" | "1") => Ok(true),
        Some("false" | "0") | None => Ok(false),
        Some(_) => Err(format!("{switch}: expected true, false or no value\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000;

    fn said(verdict: Result<(), String>) -> String {
        verdict.map_or_else(|why| why, |()| "ok".to_owned())
    }

    #[test]
    fn only_the_parameter_strict_makes_the_probe_strict() {
        for query in ["strict", "strict=", "strict=true", "a=b&strict=1"] {
            assert_eq!(has_switch(query, "strict"), Ok(true), "{query}");
        }
        for query in ["", "strict=false", "strictly", "a=strict"] {
            assert_eq!(has_switch(query, "strict"), Ok(false), "{query}");
        }
        assert!(has_switch("strict=maybe", "strict").is_err());
    }

    #[test]
    fn a_loop_that_has_not_turned_for_five_seconds_hangs() {
        for (heartbeats, expected) in [
            (vec![], "ok"),
            (vec![100 * S, 95 * S], "ok"),
            (vec![100 * S, 95 * S - 1], "event loop 1 does not respond"),
            (vec![0, 0, 100 * S], "event loop 0 does not respond"),
            (vec![101 * S], "ok"),
        ] {
            let verdict = live(Mono(100 * S), heartbeats.iter().map(|heartbeats| Mono(*heartbeats)));
            assert_eq!(said(verdict), expected, "{heartbeats:?}");
        }
    }

    #[test]
    fn a_node_is_ready_while_it_is_in_a_ring_and_stays() {
        for (is_stopping, drain, has_ring, expected) in [
            (false, DrainState::None, false, "no ring yet"),
            (false, DrainState::None, true, "ok"),
            // Its share is on the way to others: until they have it, clients are served here.
            (false, DrainState::Draining, true, "ok"),
            (false, DrainState::Drained, false, "drained"),
            (true, DrainState::None, true, "stopping"),
            (true, DrainState::Draining, true, "stopping"),
            (true, DrainState::Drained, false, "stopping"),
        ] {
            assert_eq!(said(ready(is_stopping, drain, has_ring)), expected, "{is_stopping} {drain:?} {has_ring}");
        }
    }

    #[test]
    fn a_start_is_done_when_all_is_held_or_after_five_minutes() {
        for (seconds, is_settled, expected) in [
            (0, false, "not synced yet"),
            (0, true, "ok"),
            (299, false, "not synced yet"),
            (300, false, "ok"),
            (300, true, "ok"),
        ] {
            assert_eq!(said(started(Mono(seconds * S), is_settled, true, None)), expected, "{seconds} s, {is_settled}");
        }
    }

    #[test]
    fn a_node_without_a_ring_has_not_started_and_says_why() {
        for (seconds, has_ring, expected) in
            [(0, false, "why"), (300, false, "why"), (0, true, "why"), (300, true, "ok")]
        {
            let result = said(started(Mono(seconds * S), false, has_ring, Some("why".to_owned())));
            assert_eq!(result, expected, "{seconds} s, {has_ring}");
        }
    }
}
