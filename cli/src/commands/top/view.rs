//! Reads a node's cluster status (`config get status`) for display in a terminal.

use super::format::sanitize;
use crate::remote::members::ClusterState;

/// An upper bound on the size of a ring, whose member numbers have 10 bits.
const MEMBERS_MAX: usize = 1024;

/// Parses the JSON, and makes the names that `top` shows safe to display.
pub(super) fn parse_status(json: &str) -> Result<ClusterState, String> {
    let mut view: ClusterState =
        serde_json::from_str(json).map_err(|error| format!("cannot parse the answer: {error}"))?;
    view.members.truncate(MEMBERS_MAX);

    let members = view.members.iter_mut().flat_map(|member| [&mut member.name, &mut member.state, &mut member.zone]);
    for text in members.chain([&mut view.cluster, &mut view.node]).chain(&mut view.waiting) {
        *text = sanitize(text.as_bytes());
    }
    Ok(view)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_read_whatever_else_it_has() {
        let view = parse_status(
            r#"{"cluster": "a\u001bb", "node": "n1", "later": 1, "members": [
                {"name": "n1", "state": "alive", "client": "127.0.0.1:11211", "items": 1, "bytes": 2, "limit_bytes": 3,
                 "get_hits": 4, "get_misses": 5, "operations": 6}, {"name": "n2", "state": "failed", "client": null}]}"#,
        )
        .expect("JSON");
        assert_eq!((view.cluster.as_str(), view.members.len()), ("a\\u{1b}b", 2));
        assert_eq!(view.members[0].load.map(|load| load.operations), Some(6));
        assert_eq!((view.members[1].load, &view.members[1].client), (None, &None));
        assert!(parse_status("<html>").expect_err("no JSON").starts_with("cannot parse the answer: "));
    }
}
