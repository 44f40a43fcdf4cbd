//! The parts of a node's cluster status (`config get status`) that `top` needs.
//!
//! Fields of later releases are ignored, and missing ones are empty.

use serde::Deserialize;

use super::format::sanitize;

/// An upper bound on the size of a ring, whose member numbers have 10 bits.
const MEMBERS_MAX: usize = 1024;

/// A cluster, as one of its nodes sees it.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct StatusView {
    pub(super) cluster: String,
    /// The name of the reporting node.
    pub(super) node: String,
    /// Why there is no ring yet.
    pub(super) waiting: Option<String>,
    pub(super) members: Vec<MemberView>,
}

#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct MemberView {
    pub(super) name: String,
    pub(super) state: String,
    pub(super) zone: String,
    /// The member's client address.
    pub(super) client: Option<String>,
    /// Absent if the member did not answer.
    #[serde(flatten)]
    pub(super) load: Option<NodeLoad>,
}

/// A node's memory use, and its request counts since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub(super) struct NodeLoad {
    pub(super) items: u64,
    pub(super) bytes: u64,
    pub(super) limit_bytes: u64,
    pub(super) get_hits: u64,
    pub(super) get_misses: u64,
    pub(super) operations: u64,
    // Earlier releases do not report disks here. The limit is 0 without disks.
    #[serde(default)]
    pub(super) disk_bytes: u64,
    #[serde(default)]
    pub(super) disk_limit_bytes: u64,
    #[serde(default)]
    pub(super) disks_failing: u64,
}

impl StatusView {
    /// Parses the JSON, and makes its names safe to display.
    pub(super) fn parse(json: &str) -> Result<Self, String> {
        let mut view: Self = serde_json::from_str(json).map_err(|error| format!("cannot parse the answer: {error}"))?;
        view.members.truncate(MEMBERS_MAX);
        let members =
            view.members.iter_mut().flat_map(|member| [&mut member.name, &mut member.state, &mut member.zone]);
        for text in members.chain([&mut view.cluster, &mut view.node]).chain(&mut view.waiting) {
            *text = sanitize(text.as_bytes());
        }
        Ok(view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_is_read_whatever_else_it_has() {
        let view = StatusView::parse(
            r#"{"cluster": "a\u001bb", "node": "n1", "later": 1, "members": [
                {"name": "n1", "state": "alive", "client": "127.0.0.1:11211", "items": 1, "bytes": 2, "limit_bytes": 3,
                 "get_hits": 4, "get_misses": 5, "operations": 6}, {"name": "n2", "state": "failed", "client": null}]}"#,
        )
        .expect("JSON");
        assert_eq!((view.cluster.as_str(), view.members.len()), ("a\\u{1b}b", 2));
        assert_eq!(view.members[0].load.map(|load| load.operations), Some(6));
        assert_eq!((view.members[1].load, &view.members[1].client), (None, &None));
        assert!(StatusView::parse("<html>").expect_err("no JSON").starts_with("cannot parse the answer: "));
    }
}
