//! Notes on namespaces that match no key. Their consistency levels and shares then apply to nothing, which no error
//! shows.

use std::collections::BTreeSet;

use super::DoctorNote;
use super::remedy::join_names;
use super::report::{NodeReport, ReportedNamespace};

/// A cache is in use once a node holds this many items. Before that, the first key of a namespace may still come.
const IN_USE_ITEMS_MIN: u64 = 1000;

const REMEDY: &str = "Compare the prefixes with the keys that `memring keys` lists. Correct those that are wrong, \
                      and remove those that no client uses.";

/// Names the namespaces of which no node has seen a key.
pub(super) fn unmatched_note(reports: &[&NodeReport]) -> Option<DoctorNote> {
    if reports.iter().all(|report| report.stat("curr_items") < IN_USE_ITEMS_MIN) {
        return None;
    }

    let namespaces = || reports.iter().flat_map(|report| &report.status.namespaces);
    let matched: BTreeSet<&str> = namespaces().filter(|it| has_matched(it)).map(|it| it.prefix.as_str()).collect();
    let prefixes: BTreeSet<&str> = namespaces().map(|it| it.prefix.as_str()).filter(|it| !it.is_empty()).collect();
    let names: Vec<String> = prefixes.difference(&matched).map(|prefix| format!("\"{prefix}\"")).collect();

    let subject = match names.as_slice() {
        [] => return None,
        [name] => format!("the namespace {name} matches"),
        several => format!("the namespaces {} match", join_names(several)),
    };
    Some(DoctorNote {
        note: format!("{subject} no key that is stored or was read, although the cache is in use"),
        remedy: Some(REMEDY.to_owned()),
    })
}

fn has_matched(namespace: &ReportedNamespace) -> bool {
    [namespace.items, namespace.evictions, namespace.get_hits, namespace.get_misses].iter().any(|count| *count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unused(prefix: &str) -> ReportedNamespace {
        ReportedNamespace { prefix: prefix.to_owned(), ..ReportedNamespace::default() }
    }

    fn report(items: u64, namespaces: Vec<ReportedNamespace>) -> NodeReport {
        let mut report = NodeReport::default();
        report.stats.insert("curr_items".to_owned(), items.to_string());
        report.status.namespaces = namespaces;
        report
    }

    fn text(reports: &[&NodeReport]) -> Option<String> {
        unmatched_note(reports).map(|note| note.note)
    }

    #[test]
    fn a_namespace_without_keys_is_named_once_the_cache_is_in_use() {
        assert_eq!(text(&[&report(IN_USE_ITEMS_MIN - 1, vec![unused("a:")])]), None);
        assert_eq!(
            text(&[&report(IN_USE_ITEMS_MIN, vec![unused(""), unused("a:")])]).as_deref(),
            Some("the namespace \"a:\" matches no key that is stored or was read, although the cache is in use")
        );
    }

    #[test]
    fn several_namespaces_and_nodes_give_one_note() {
        let node = report(IN_USE_ITEMS_MIN, vec![unused("b:"), unused("a:")]);
        let note = text(&[&node, &node]).expect("a note");

        assert!(note.starts_with("the namespaces \"a:\" and \"b:\" match no key"), "{note}");
    }

    #[test]
    fn any_sign_of_a_key_on_any_node_counts() {
        let without_keys = report(IN_USE_ITEMS_MIN, vec![unused("a:")]);
        for matched in [
            ReportedNamespace { items: 1, ..unused("a:") },
            ReportedNamespace { evictions: 1, ..unused("a:") },
            ReportedNamespace { get_hits: 1, ..unused("a:") },
            ReportedNamespace { get_misses: 1, ..unused("a:") },
        ] {
            assert_eq!(text(&[&without_keys, &report(0, vec![matched])]), None);
        }
    }
}
