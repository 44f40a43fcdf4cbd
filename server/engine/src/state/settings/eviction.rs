//! The eviction policy of each namespace.

use memring_store::Eviction;

use super::startup::Settings;

impl Settings {
    /// Returns the policy of the namespace with this number. Number 0 stands for all other keys.
    pub(crate) fn eviction_of(&self, number: usize) -> Eviction {
        let namespace = number.checked_sub(1).map(|index| &self.namespaces[index]);
        if let Some(chosen) = namespace.and_then(|namespace| namespace.eviction).or(self.eviction) {
            return chosen;
        }

        // Whoever accepts that a crash loses an item has declared that it can be fetched again.
        let cold_replicas = namespace.and_then(|namespace| namespace.cold_replicas).or(self.cold_replicas);
        if cold_replicas.is_some_and(|count| count < self.replicas) { Eviction::ImpliedAdaptive } else { Eviction::Lru }
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::ring::NodeName;

    use super::Eviction::{Adaptive, ImpliedAdaptive, Lru};
    use super::*;
    use crate::state::settings::startup::Namespace;

    #[test]
    fn eviction_is_adaptive_only_for_keys_that_are_declared_replaceable() {
        let namespaces = vec![
            Namespace::default(),
            Namespace { cold_replicas: Some(1), ..Namespace::default() },
            Namespace { cold_replicas: Some(3), ..Namespace::default() },
            Namespace { eviction: Some(Lru), ..Namespace::default() },
        ];
        let name = NodeName::new("n1").expect("a legal name");
        let mut settings = Settings { replicas: 3, namespaces, ..Settings::single_node(name) };

        for (cold_replicas, eviction, expected) in [
            (None, None, [Lru, Lru, ImpliedAdaptive, Lru, Lru]),
            (Some(1), None, [ImpliedAdaptive, ImpliedAdaptive, ImpliedAdaptive, Lru, Lru]),
            (Some(1), Some(Lru), [Lru; 5]),
            (None, Some(Adaptive), [Adaptive, Adaptive, Adaptive, Adaptive, Lru]),
        ] {
            settings.cold_replicas = cold_replicas;
            settings.eviction = eviction;
            assert_eq!([0, 1, 2, 3, 4].map(|number| settings.eviction_of(number)), expected);
        }
    }
}
