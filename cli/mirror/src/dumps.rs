//! Merges the key dumps of several servers as streams.
//!
//! Every node of a ring dumps its own copies, partition by partition in the same order. So only one partition has to be
//! in memory at a time.

use memring_client::{Dump, Error, Listed, Partition, Token};

/// The unread parts of the dumps of some servers.
#[derive(Default)]
pub struct MergedDumps {
    dumps: Vec<ServerDump>,
}

/// The unread part of one server's dump.
pub struct ServerDump {
    server: String,
    dump: Dump,
    /// The next item and its partition, until the dump has ended.
    next: Option<(Partition, Listed)>,
}

/// A dump has broken off.
#[derive(Debug)]
pub struct DumpError {
    /// The name that the server was given in [`ServerDump::start`].
    pub server: String,
    /// What the read has returned.
    pub error: Error,
}

impl ServerDump {
    /// Reads the first item, by which a server shows that it has accepted the request.
    pub async fn start(server: &str, dump: Dump) -> Result<Self, Error> {
        let mut started = Self { server: server.to_owned(), dump, next: None };
        started.read_next().await?;
        Ok(started)
    }

    async fn read_next(&mut self) -> Result<(), Error> {
        let next = self.dump.next().await?;
        self.next = next.map(|listed| (Token::of(&listed.key).partition(), listed));
        Ok(())
    }
}

impl MergedDumps {
    /// Adds a dump. Call it before the first partition is read.
    pub fn add(&mut self, dump: ServerDump) {
        self.dumps.push(dump);
    }

    /// Passes every copy in the lowest partition that any dump has reached to `visit`, and returns that partition.
    /// Returns `None` once all dumps have ended.
    pub async fn read_partition(&mut self, mut visit: impl FnMut(Listed)) -> Result<Option<Partition>, DumpError> {
        self.dumps.retain(|dump| dump.next.is_some());
        let reached = self.dumps.iter().filter_map(|dump| dump.next.as_ref().map(|(partition, _)| *partition));
        let Some(lowest) = reached.min() else { return Ok(None) };

        for dump in &mut self.dumps {
            while let Some((_, listed)) = dump.next.take_if(|(partition, _)| *partition == lowest) {
                visit(listed);
                dump.read_next().await.map_err(|error| DumpError { server: dump.server.clone(), error })?;
            }
        }
        Ok(Some(lowest))
    }
}
