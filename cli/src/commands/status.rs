//! `memring status`: the state of a cluster, as one of its nodes sees it.

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use memring_client::{Connection, Error};

use crate::commands::prestop::ADMIN_PORT;
use crate::output::json;
use crate::output::outcome::{self, FAILED, Failure};
use crate::print;
use crate::remote::http::AdminClient;
use crate::remote::members::ClusterState;
use crate::remote::servers::{self, Servers};

pub(crate) fn command() -> Command {
    Command::new("status")
        .about("Show the members of a cluster")
        .args(servers::arguments())
        .arg(json::argument("Print the JSON of /api/cluster, with the items and operations of each node"))
        .arg(Arg::new("admin").long("admin").value_name("HOST:PORT").help("Ask this admin port instead: it answers while a node restores its items"))
        .after_help(
            "SYNCED is how much of its share of the data a node holds. HIT RATE is the share of gets that found a value.\n\
             OPERATIONS is the number of client requests since the node started. DISK is the use of its --disk files.\n\
             EVICTION AGE is how long the last evicted item had not been read. The exit code is 1 if a member is down, a quorum\n\
             is lost, or the cluster is split or has no ring yet.\n\n\
             Examples:\n  memring status\n  memring status --server memring-0:11211,memring-1:11211 --json\n  \
             memring status --server /run/memring/memring.sock",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(async {
        let servers = Servers::from_args(matches)?;
        let body = match matches.get_one::<String>("admin") {
            Some(address) => {
                let admin = servers.admin(memring_client::with_port_or(address, ADMIN_PORT), None);
                fetch_admin_status(&admin).await.map_err(Failure::Failed)?
            }
            None => servers.try_each(async |server| fetch_status(&servers, server).await).await?,
        };
        let state: ClusterState = serde_json::from_str(&body)
            .map_err(|error| Failure::Failed(format!("cannot parse the answer: {error}")))?;
        print(&if json::is_enabled(matches) { format!("{body}\n") } else { state.table() });
        Ok(if state.is_healthy() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
    })
}

/// Fetches the cluster's status as JSON. Prefers the client port, which may be the only reachable one.
pub(crate) async fn fetch_status(servers: &Servers, server: &str) -> Result<String, String> {
    let mut connection = servers.connect(server).await?;
    match connection.status().await {
        // Earlier releases serve the status only on the admin port.
        Err(Error::Refused(message)) if message == "ERROR" => {
            fetch_admin_status(&servers.admin(admin_address(&mut connection, server).await?, None)).await
        }
        result => result.map_err(servers::describe_error),
    }
}

/// Fetches the JSON of `/api/cluster`.
pub(crate) async fn fetch_admin_status(admin: &AdminClient) -> Result<String, String> {
    let body = admin.get("/api/cluster").await;
    let body = body.map_err(|error| format!("admin port at {}: {error}", admin.address()))?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// The admin address of the node with this client address or Unix socket.
pub(crate) async fn admin_address(connection: &mut Connection, server: &str) -> Result<String, String> {
    let settings = connection.stats("settings").await.map_err(servers::describe_error)?;
    let port = settings.iter().find(|(name, _)| name == "admin_port").and_then(|(_, value)| value.parse::<u16>().ok());
    let port = port.ok_or_else(|| "the server does not report its admin port; is it a memring node?".to_owned())?;
    let host = server.rsplit_once(':').filter(|_| !server.contains('/')).map_or("127.0.0.1", |(host, _port)| host);
    Ok(format!("{host}:{port}"))
}
