//! The names that earlier releases used for some methods. They keep working.

use memring_protocol::key::Partition;
use memring_protocol::level::Level;
use memring_protocol::ring::RingMember;

use crate::{Client, Pipeline, Ring, Server, Topology};

impl Client {
    /// An earlier name of [`Client::retrying_writes`].
    #[must_use]
    pub fn repeating_writes(&self) -> Self {
        self.retrying_writes()
    }

    /// An earlier name of [`Client::calls_and_retries`].
    pub fn calls_and_repeats(&self) -> (u64, u64) {
        self.calls_and_retries()
    }
}

impl Pipeline {
    /// An earlier name of [`Pipeline::set_level`].
    pub fn ask_level(&mut self, level: Option<Level>) {
        self.set_level(level);
    }
}

impl Ring {
    /// An earlier name of [`Ring::replicas`].
    pub fn homes(&self, partition: Partition) -> impl Iterator<Item = &RingMember> {
        self.replicas(partition)
    }
}

impl Topology {
    /// An earlier name of [`Topology::replicas`].
    pub fn homes(&self, key: &[u8]) -> Vec<&Server> {
        self.replicas(key)
    }
}

#[cfg(test)]
mod tests {
    use crate::topology::ring_tests::describe;
    use crate::{Ring, Standing, Token, ToldMember, ToldRing, Topology};

    #[test]
    fn earlier_names_give_the_same_replicas() {
        let description: ToldRing = describe(1, &[("a", Standing::Active), ("b", Standing::Active)]);
        let _: &ToldMember = &description.members[0];
        let (ring, partition) = (Ring::of(description, None), Token::of(b"key").partition());
        assert!(ring.homes(partition).eq(ring.replicas(partition)));
        assert_eq!(ring.placement().homes(partition), ring.placement().replicas_of(partition));
        let topology = Topology::of_ring(ring);
        assert_eq!(topology.homes(b"key"), topology.replicas(b"key"));
    }
}
