//! Computes a command's [`Footprint`], which decides whether it may run concurrently with other commands.

use memring_engine::worker::WorkerRequest;
use memring_protocol::key::KEY_BYTES_MAX;
use memring_protocol::text::{Access, Command, CommandKeys, MetaKey, StoreVerb};
use twox_hash::XxHash64;

use super::pipeline::{Footprint, KeyHash};

pub(super) fn of_request(request: &WorkerRequest<'_>) -> Footprint {
    match request {
        WorkerRequest::Command(command)
        | WorkerRequest::LongGet(command)
        | WorkerRequest::TlsDiscovery(command)
        | WorkerRequest::BinaryTouch(command)
        | WorkerRequest::Queued { command, .. }
        | WorkerRequest::Large { command, .. } => of(command),
        WorkerRequest::Rejected { key, .. } => of_meta(key, true),
    }
}

fn of(command: &Command<'_>) -> Footprint {
    let writes = match command {
        Command::Store { verb: StoreVerb::Set, key, .. } | Command::Delete { key, .. } => {
            return Footprint::Overwrite(hash_key(key));
        }
        // Any `mg` may take a lease, which changes the item.
        Command::MetaGet(request) => return of_meta(&request.key(), true),
        Command::Version
        | Command::MetaNoop
        | Command::Accepted { .. }
        | Command::ConfigGetCluster
        | Command::ConfigGetRing
        | Command::ConfigGetStatus
        | Command::ConfigDrain => return Footprint::Nothing,
        _ => match command.access() {
            Access::Read => false,
            Access::Write => true,
            // `stats` must count all earlier commands, and a flush must remove what they wrote.
            Access::Any | Access::ListNodes | Access::FlushPrefix | Access::Administer | Access::AllKeys => {
                return Footprint::Barrier;
            }
        },
    };
    match command.keys() {
        CommandKeys::Several(keys) => Footprint::Keys { hashes: keys.iter().map(hash_key).collect(), writes },
        CommandKeys::One(key) => Footprint::Keys { hashes: [hash_key(key)].into_iter().collect(), writes },
        CommandKeys::Meta(key) => of_meta(&key, writes),
        CommandKeys::None => Footprint::Barrier,
    }
}

fn of_meta(key: &MetaKey<'_>, writes: bool) -> Footprint {
    let mut scratch = [0; KEY_BYTES_MAX];
    Footprint::Keys { hashes: [hash_key(key.bytes(&mut scratch))].into_iter().collect(), writes }
}

/// Hashes a key more cheaply than the ring's SHA-1 token. The hash needs no secret: only one connection's commands are
/// compared, so a client that makes keys collide delays only itself.
fn hash_key(key: &[u8]) -> KeyHash {
    KeyHash(XxHash64::oneshot(0, key))
}
