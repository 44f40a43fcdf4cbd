//! Builds the engine's settings from the configuration.

use std::net::SocketAddr;

use memring_engine::cluster::prefix_retention::PREFIX_RETENTION;
use memring_engine::state::{Levels, Settings};
use memring_protocol::ring::NodeName;

use super::Config;

/// The addresses that are known only once the node has bound its sockets.
#[derive(Clone, Copy, Debug)]
pub struct BoundAddresses {
    /// The address at which peers reach the node.
    pub peer: SocketAddr,
    /// The client port.
    pub client_port: u16,
    /// See [`Settings::advertised_client_port`].
    pub advertised_client_port: u16,
    /// See [`Settings::serves_other_hosts`].
    pub serves_other_hosts: bool,
    /// The admin port.
    pub admin_port: u16,
}

impl Config {
    /// Returns the consistency options, which a running node can replace.
    pub(crate) fn levels(&self) -> Levels {
        let Self { read, write, unmet, sloppy, .. } = *self;
        Levels { read, write, unmet, sloppy, namespaces: self.namespaces.clone() }
    }

    /// Builds the settings that the engine runs with.
    pub fn settings(&self, name: NodeName, at: BoundAddresses, generation: u64, seed: u64, workers: u16) -> Settings {
        Settings {
            name,
            cluster: self.cluster_name.clone(),
            zone: self.zone.clone(),
            weight: self.weight,
            replicas: self.replicas,
            is_replicas_given: self.sources.provided.contains_key("replicas"),
            keeps_items: self.data_dir.is_some() || !self.disks.is_empty(),
            vnodes: self.vnodes,
            read: self.read,
            write: self.write,
            namespaces: self.namespaces.clone(),
            unmet: self.unmet,
            sloppy: self.sloppy,
            memory_limit_bytes: self.memory_limit_bytes,
            item_bytes_max: self.item_bytes_max,
            evict: !self.disable_evictions,
            joining: !self.join.is_empty(),
            expect: self.expect,
            nodes_total: self.nodes_total,
            rejoin_empty: self.rejoin_empty,
            refound_after: self.refound_after,
            prefix_retention: PREFIX_RETENTION,
            remove_after: Some(self.remove_after).filter(|wait| !wait.is_zero()),
            hint_memory_bytes: self.hint_memory_bytes,
            hint_disk_bytes: self.data_dir.as_ref().map_or(0, |_| self.hint_disk_bytes),
            hint_rate_bytes: self.hint_rate_bytes,
            disk_value_bytes_min: self.disk_value_bytes_min,
            flush_enabled: !self.disable_flush_all,
            drain_enabled: !self.disable_drain,
            dump_enabled: !self.disable_dumping,
            watch_enabled: !self.disable_watch,
            shutdown_enabled: self.enable_shutdown,
            traces_keys: self.verbosity > 2,
            idle_timeout_s: self.idle_timeout_s,
            listen: self.listen.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
            socket: self.socket.clone(),
            socket_mode: self.socket_mode,
            auth_file: self.auth_file.as_ref().map(|file| file.path.clone()),
            compat: self.compat,
            tls: self.security.settings(),
            peer: at.peer,
            client_port: at.client_port,
            advertised_client_port: self.advertise.client_port.unwrap_or(at.advertised_client_port),
            advertised_admin_port: self.advertise.admin_port.unwrap_or(at.admin_port),
            serves_other_hosts: at.serves_other_hosts,
            admin_port: at.admin_port,
            generation,
            seed,
            workers,
        }
    }
}
