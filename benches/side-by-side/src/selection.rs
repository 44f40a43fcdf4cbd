//! The options of `hits` and `production` that choose tables, rows and columns. An empty list chooses all.

use std::str::FromStr;

use crate::clusters::{NODES_RANGE, Setup};

/// A table of `hits`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Part {
    OneNode,
    Applications,
    Clusters,
    Restart,
    Production,
}

impl FromStr for Part {
    type Err = ();

    fn from_str(word: &str) -> Result<Self, ()> {
        match word {
            "one-node" => Ok(Self::OneNode),
            "applications" => Ok(Self::Applications),
            "clusters" => Ok(Self::Clusters),
            "restart" => Ok(Self::Restart),
            "production" => Ok(Self::Production),
            _ => Err(()),
        }
    }
}

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Selection {
    parts: Vec<Part>,
    traces: Vec<String>,
    nodes: Vec<usize>,
    setups: Vec<Setup>,
}

impl Selection {
    /// Takes an option with its list. Returns `None` if either is invalid.
    pub(crate) fn set(&mut self, option: &str, value: &str) -> Option<()> {
        match option {
            "--parts" => self.parts = list(value)?,
            "--traces" => self.traces = list(value)?,
            "--nodes" => self.nodes = list(value).filter(|all| all.iter().all(|nodes| NODES_RANGE.contains(nodes)))?,
            "--setups" => self.setups = list(value)?,
            _ => return None,
        }
        Some(())
    }

    pub(crate) fn has_part(&self, part: Part) -> bool {
        self.parts.is_empty() || self.parts.contains(&part)
    }

    pub(crate) fn has_chosen_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    pub(crate) fn traces(&self) -> &[String] {
        &self.traces
    }

    pub(crate) fn has_trace(&self, name: &str) -> bool {
        self.traces.is_empty() || self.traces.iter().any(|trace| trace == name)
    }

    pub(crate) fn has_setup(&self, setup: Setup) -> bool {
        self.setups.is_empty() || self.setups.contains(&setup)
    }

    /// The sizes of the clusters.
    pub(crate) fn nodes(&self) -> &[usize] {
        if self.nodes.is_empty() { &[3, 6] } else { &self.nodes }
    }
}

fn list<T: FromStr>(value: &str) -> Option<Vec<T>> {
    value.split(',').map(|word| word.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Part, Selection};
    use crate::clusters::Setup;

    #[test]
    fn an_option_narrows_its_own_list_only() {
        let mut selection = Selection::default();
        selection.set("--setups", "memcached,cold").expect("two setups");
        selection.set("--traces", "zipf").expect("a trace");
        assert!(selection.has_setup(Setup::Cold) && !selection.has_setup(Setup::AllCopies));
        assert!(selection.has_trace("zipf") && !selection.has_trace("scans"));
        assert!(selection.has_part(Part::Restart));
        assert_eq!(selection.nodes(), [3, 6]);
    }

    #[test]
    fn unknown_words_and_sizes_out_of_range_are_refused() {
        for (option, value) in [("--parts", "all"), ("--setups", "cold,"), ("--nodes", "0"), ("--nodes", "3,7")] {
            assert_eq!(Selection::default().set(option, value), None, "{option} {value}");
        }
    }
}
