//! The level at which a client's command is answered, for metrics.

use memring_protocol::level::Level;
use memring_protocol::text::Command;

use super::Worker;

impl Worker {
    /// The level that a command's answer waits for: its own, or that of its first key. `None` if the command has no
    /// level.
    pub fn level_of(&mut self, command: &Command<'_>) -> Option<Level> {
        let mut view = self.topology.take().unwrap_or_else(|| self.shared.follow_topology());
        let topology = view.load();
        let read = |key: &[u8]| self.shared.read_level(topology, key);
        let write = |key: &[u8]| self.shared.write_level(topology, key);
        let level = match command {
            Command::Get { keys, .. } => keys.iter().next().map(read),
            Command::GetAndTouch { keys, .. } => keys.iter().next().map(write),
            Command::Store { key, .. }
            | Command::Arithmetic { key, .. }
            | Command::Touch { key, .. }
            | Command::Delete { key, .. } => Some(write(key)),
            Command::MetaGet(request) => request.level().or_else(|| Some(read(request.key().to_key().as_bytes()))),
            Command::MetaSet { request, .. }
            | Command::MetaDelete(request)
            | Command::MetaArithmetic { request, .. } => {
                request.level().or_else(|| Some(write(request.key().to_key().as_bytes())))
            }
            _ => None,
        };
        self.topology = Some(view);
        level
    }
}
