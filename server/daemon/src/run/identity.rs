//! A node's identity: its name, its certificates, and the user that it runs as.
//!
//! No file or socket may be created before [`Identity::assume`] has run, because they must belong to that user.

use std::sync::Arc;

use memring_config::Config;
use memring_protocol::ring::NodeName;
use memring_server::runtime::clock::Clock;
use memring_server::runtime::process;
use memring_server::security::Security;

use super::ownership;

/// What a node has before it opens anything.
pub(super) struct Identity {
    pub(super) clock: Clock,
    pub(super) name: NodeName,
    pub(super) security: Arc<Security>,
}

impl Identity {
    /// Reads certificates and keys, which may need root, and then changes to the user of `-u`, as memcached does.
    pub(super) fn assume(config: &Config) -> Result<Self, String> {
        let identity = Self::read(config)?;
        if let Some(user) = &config.user {
            process::allow_connections(config.conn_limit);
            ownership::transfer(config, user);
            user.drop_privileges()?;
        }
        Ok(identity)
    }

    /// Reads the identity without changing the user.
    pub(super) fn read(config: &Config) -> Result<Self, String> {
        let (clock, name) = (Clock::start(), node_name(config)?);
        let security = Arc::new(Security::new(config, &name, clock)?);
        Ok(Self { clock, name, security })
    }
}

fn node_name(config: &Config) -> Result<NodeName, String> {
    if let Some(name) = &config.name {
        return Ok(name.clone());
    }
    let host = process::host_name().ok_or("cannot find the host name: set --name")?;
    NodeName::new(&host)
        .map_err(|error| format!("the host name {host:?} cannot be the node name ({error}): set --name"))
}
