//! Sets every key of a load once on every server before the load begins.

use std::io::IsTerminal;
use std::time::Duration;

use memring_client::{Answer, Connection, Limits, Pipeline, StoreVerb};

use super::options::BenchPlan;
use super::workload::RequestMix;
use crate::output::print_stderr;
use crate::remote::servers;

const SETS_MAX: u64 = 1000;

/// The total value size at which a batch is sent.
const BYTES_MAX: usize = 1024 * 1024;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Fills all servers. An error names the server.
pub(super) async fn fill(plan: &BenchPlan, mix: &RequestMix) -> Result<(), String> {
    for server in plan.servers.all() {
        fill_one(server, plan, mix).await.map_err(|error| format!("{server}: filling: {error}"))?;
    }
    Ok(())
}

async fn fill_one(server: &str, plan: &BenchPlan, mix: &RequestMix) -> Result<(), String> {
    let limits = Limits { deadline: TIMEOUT, request_bytes_max: usize::MAX, ..Limits::default() };
    let mut connection =
        Connection::open_by(server, limits, &plan.servers.access()).await.map_err(servers::describe_error)?;
    let (mut requests, mut key, mut bytes) = (Pipeline::new(), Vec::new(), 0);
    let mut progress = FillProgress::new(server);
    let keys = plan.keys;
    for number in 0..keys {
        let value = mix.value(number);
        key.clear();
        mix.names.put(number, &mut key);
        requests.store(StoreVerb::Set, &key, value, 0, mix.ttl_s as i32).map_err(servers::describe_error)?;
        bytes += value.len();
        if requests.len() as u64 == SETS_MAX || bytes >= BYTES_MAX || number + 1 == keys {
            for answer in connection.run(&requests).await.map_err(servers::describe_error)? {
                match answer {
                    Answer::Stored => {}
                    Answer::Refused(message) | Answer::Failed(message) => return Err(message),
                    other => return Err(format!("unexpected answer to set: {other:?}")),
                }
            }
            requests.clear();
            bytes = 0;
            progress.show((number + 1) * 100 / keys);
        }
    }
    progress.end();
    Ok(())
}

/// A percentage that is redrawn in place, if standard error is a terminal.
struct FillProgress<'a> {
    server: &'a str,
    on_terminal: bool,
    shown: Option<u64>,
}

impl<'a> FillProgress<'a> {
    fn new(server: &'a str) -> Self {
        Self { server, on_terminal: std::io::stderr().is_terminal(), shown: None }
    }

    fn show(&mut self, percent: u64) {
        if self.on_terminal && self.shown.replace(percent) != Some(percent) {
            print_stderr(format_args!("\rfilling {}: {percent} %", self.server));
        }
    }

    fn end(&self) {
        if self.shown.is_some() {
            print_stderr(format_args!("\r\x1b[K"));
        }
    }
}
