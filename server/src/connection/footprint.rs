//! Computes a command's [`Footprint`], which decides whether it may run concurrently with other commands.

use std::hash::{DefaultHasher, Hasher};

use memring_protocol::key::KEY_BYTES_MAX;
use memring_protocol::text::{Command, MetaKey};

use super::pipeline::{Footprint, KeyHash};

/// The footprint of a command.
pub(super) fn of(command: &Command<'_>) -> Footprint {
    let one = |key: &[u8], writes| Footprint::Keys { hashes: [hash_key(key)].into_iter().collect(), writes };
    match command {
        Command::Get { keys, .. } => Footprint::Keys { hashes: keys.iter().map(hash_key).collect(), writes: false },
        Command::GetAndTouch { keys, .. } => {
            Footprint::Keys { hashes: keys.iter().map(hash_key).collect(), writes: true }
        }
        Command::Store { key, .. }
        | Command::Arithmetic { key, .. }
        | Command::Touch { key, .. }
        | Command::Delete { key, .. } => one(key, true),
        // An `mg` may take a lease, which changes the item.
        Command::MetaGet(request) => of_meta(&request.key(), true),
        Command::MetaSet { request, .. } | Command::MetaDelete(request) | Command::MetaArithmetic { request, .. } => {
            of_meta(&request.key(), true)
        }
        Command::MetaDebug { key } | Command::Explain { key } => of_meta(key, false),
        Command::Version
        | Command::MetaNoop
        | Command::Accepted { .. }
        | Command::ConfigGetCluster
        | Command::ConfigGetRing
        | Command::ConfigGetStatus
        | Command::ConfigDrain => Footprint::Nothing,
        // `stats` must count all earlier commands, and a flush must remove what they wrote.
        Command::FlushAll { .. }
        | Command::FlushOver { .. }
        | Command::FlushPrefix { .. }
        | Command::MemoryLimit { .. }
        | Command::Crawler(_)
        | Command::Watch(_)
        | Command::RefreshCerts
        | Command::Shutdown { .. }
        | Command::Stats { .. }
        | Command::Quit => Footprint::Barrier,
    }
}

/// The footprint of a meta command.
pub(super) fn of_meta(key: &MetaKey<'_>, writes: bool) -> Footprint {
    let mut scratch = [0; KEY_BYTES_MAX];
    Footprint::Keys { hashes: [hash_key(key.bytes(&mut scratch))].into_iter().collect(), writes }
}

/// Hashes a key more cheaply than the ring's SHA-1 token. The hash needs no secret: only one connection's commands are
/// compared, so a client that makes keys collide delays only itself.
fn hash_key(key: &[u8]) -> KeyHash {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    KeyHash(hasher.finish())
}
