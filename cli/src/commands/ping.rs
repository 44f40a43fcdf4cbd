//! `memring ping`: checks whether servers answer, and how fast.

use std::process::ExitCode;
use std::time::Instant;

use clap::{ArgMatches, Command};
use serde_json::{Value, json};

use crate::output::outcome::{self, FAILED, Failure};
use crate::output::{json, print};
use crate::remote::servers;

pub(crate) fn command() -> Command {
    Command::new("ping")
        .about("Check whether servers respond, and how quickly")
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the version and response time in ms, or the error, of each server"))
        .after_help(
            "The command queries each server for its version. The response time does not include the time to connect. The exit\n\
             code is 1 if a server does not respond.\n\n\
             Examples:\n  memring ping\n  memring ping --server memring-0:11211,memring-1:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(ping(matches))
}

async fn ping(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let servers = servers::Servers::from_args(matches)?;
    let (mut results, mut code) = (Vec::new(), ExitCode::SUCCESS);
    for server in servers.all() {
        let answer = ping_server(&servers, server).await;
        if let Err(error) = &answer {
            code = ExitCode::from(FAILED);
            if !json::is_enabled(matches) {
                outcome::print_error(&format!("{server}: {error}"));
            }
        }
        match answer {
            _ if json::is_enabled(matches) => results.push(as_json(server, answer)),
            Ok((version, ms)) => print(&format!("{server}: {version}, {ms:.3} ms\n")),
            Err(_) => {}
        }
    }
    if json::is_enabled(matches) {
        print(&json::line(json!({ "servers": results })));
    }
    Ok(code)
}

fn as_json(server: &str, answer: Result<(String, f64), String>) -> Value {
    match answer {
        Ok((version, ms)) => json!({ "server": server, "version": version, "ms": ms }),
        Err(error) => json!({ "server": server, "error": error }),
    }
}

/// Returns the server's version and its response time in milliseconds.
async fn ping_server(servers: &servers::Servers, server: &str) -> Result<(String, f64), String> {
    let mut connection = servers.connect(server).await?;
    let start = now();
    let version = connection.version().await.map_err(servers::describe_error)?;
    Ok((version, start.elapsed().as_secs_f64() * 1000.0))
}

#[expect(clippy::disallowed_methods, reason = "the response time is measured by the real clock")]
fn now() -> Instant {
    Instant::now()
}
