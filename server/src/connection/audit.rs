//! Logs which client has sent a command that can empty the cache, so that an operator can explain a sudden fall of the
//! hit rate.

use memring_engine::now::Now;
use memring_protocol::text::Command;

use super::server_commands::reply_part;
use super::{Connection, Stall, WorkerRequest};

impl Connection {
    /// Starts a command and logs it. A command that has to wait is logged when it starts.
    #[cold]
    pub(super) fn start_logged(&mut self, now: Now, command: &Command<'_>) -> Result<(), Stall> {
        self.start(now, reply_part(command), &WorkerRequest::Command(command))?;
        let action = match command {
            Command::FlushAll { exptime: Some(exptime @ 1..), .. } => {
                format!("flush all items later (flush_all {exptime})")
            }
            Command::FlushAll { .. } => "flush all items".to_owned(),
            Command::FlushPrefix { prefix, .. } => {
                format!("flush the keys with the prefix \"{}\"", prefix.escape_ascii())
            }
            Command::FlushOver { seconds, .. } => format!("flush all items gradually over {seconds} s"),
            Command::MemoryLimit { megabytes, .. } => {
                format!("set the memory limit to {megabytes} MB (cache_memlimit)")
            }
            _ => return Ok(()),
        };
        let user = self.user.as_ref().map(|name| format!(" (user {})", name.escape_ascii())).unwrap_or_default();
        let from = self.entry().from();
        tracing::info!("client {from}{user} asked to {action}");
        Ok(())
    }
}
