//! Chooses the server that is queried for the cluster status, and fails over to the next known one.

/// The servers that can be queried for the cluster status, and which of them is in use.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct StatusSources {
    given: Vec<String>,
    /// The client addresses of members that the user did not name.
    discovered: Vec<String>,
    current: String,
    /// The number of consecutive failures.
    failed: usize,
    error: Option<String>,
}

impl StatusSources {
    /// Starts with the servers that the user named; there is at least one.
    pub(super) fn new(given: &[String]) -> Self {
        let current = given.first().cloned().unwrap_or_default();
        Self { given: given.to_vec(), discovered: Vec::new(), current, failed: 0, error: None }
    }

    /// Returns the server to query.
    pub(super) fn current(&self) -> &str {
        &self.current
    }

    /// Returns the servers that the user named.
    pub(super) fn given(&self) -> &[String] {
        &self.given
    }

    /// Returns the errors since the last successful query, if any.
    pub(super) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Whether every known server has failed in a row.
    pub(super) fn are_exhausted(&self) -> bool {
        self.failed >= self.given.len() + self.discovered.len()
    }

    /// Records a successful query, and the member addresses that it returned.
    pub(super) fn on_answer(&mut self, members: impl Iterator<Item = String>) {
        (self.failed, self.error) = (0, None);
        let discovered: Vec<String> = members.filter(|address| !self.given.contains(address)).collect();
        if !discovered.is_empty() {
            self.discovered = discovered;
        }
    }

    /// Records a failure, and moves to the next server. Returns whether to query it at once.
    pub(super) fn on_error(&mut self, why: &str) -> bool {
        let why = format!("{}: {why}", self.current);
        // Collect one error per server, and start over after a full round.
        self.error = Some(match self.error.take() {
            Some(before) if self.failed > 0 && !self.are_exhausted() => format!("{before}; {why}"),
            _ => why,
        });
        self.failed = if self.are_exhausted() { 1 } else { self.failed + 1 };
        let all = || self.given.iter().chain(&self.discovered);
        let after = all().position(|address| *address == self.current).map_or(0, |at| at + 1);
        self.current = all().cycle().nth(after).cloned().unwrap_or_default();
        !self.are_exhausted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_known_server_is_queried() {
        let mut sources = StatusSources::new(&["a:1".to_owned(), "b:1".to_owned()]);
        assert!(sources.on_error("refused") && sources.current() == "b:1");
        assert!(!sources.on_error("no answer") && sources.current() == "a:1");
        assert_eq!(sources.error(), Some("a:1: refused; b:1: no answer"));
        assert!(sources.are_exhausted());
        assert!(sources.on_error("refused"), "another round");
        assert_eq!(sources.error(), Some("a:1: refused"));
        sources.on_answer(["b:1", "c:1"].map(str::to_owned).into_iter());
        assert_eq!((sources.current(), sources.error()), ("b:1", None));
        assert!(sources.on_error("refused") && sources.current() == "c:1");
        assert!(sources.on_error("refused") && sources.current() == "a:1");
        assert!(!sources.on_error("refused") && sources.are_exhausted());
    }
}
