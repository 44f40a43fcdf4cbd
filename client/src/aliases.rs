//! The constructors and the names of methods that earlier releases used. They keep working.

use memring_protocol::key::Partition;
use memring_protocol::level::Level;
use memring_protocol::ring::RingMember;

use crate::{Access, Client, ClientBuilder, Error, Login, Options, Pipeline, Ring, Server, Topology};

impl Client {
    /// Short for `Client::builder().servers(seeds).connect()`: see [`ClientBuilder::connect`].
    pub async fn connect(seeds: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, Error> {
        Self::connect_with(seeds, Options::default()).await
    }

    /// Like [`Client::connect`] with other options.
    pub async fn connect_with(
        seeds: impl IntoIterator<Item = impl Into<String>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::connect_by(Access::default(), seeds, options).await
    }

    /// Like [`Client::connect_with`], with a login. It is sent only to servers that require one.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] also if the servers do not accept the login.
    pub async fn connect_as(
        login: Login,
        seeds: impl IntoIterator<Item = impl Into<String>>,
        options: Options,
    ) -> Result<Self, Error> {
        Self::connect_by(Access::default().login(login), seeds, options).await
    }

    /// Like [`Client::connect_with`], with a login and TLS, each if `access` has it.
    ///
    /// # Errors
    ///
    /// [`Error::Tls`] if a server is not trusted or speaks no TLS.
    pub async fn connect_by(
        access: Access,
        seeds: impl IntoIterator<Item = impl Into<String>>,
        options: Options,
    ) -> Result<Self, Error> {
        ClientBuilder::with(access, options).servers(seeds).connect().await
    }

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
