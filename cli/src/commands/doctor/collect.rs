//! Fetches each node's report, and checks which peer ports are reachable from this host.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use memring_daemon::doctor::{NodeReport, NodeResult, ReportedMember, RingStatus};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::remote::admin::fetch_status;
use crate::remote::servers::{self, Servers};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A node at its connection limit says so at once, in one short line.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
const REFUSAL_BYTES_MAX: u64 = 64;

/// The maximum number of nodes queried in addition to those of `--server`.
const NODES_MAX: usize = 1000;

/// Queries the servers on the command line, then all other members that they report.
pub(super) async fn all(servers: &Servers) -> Vec<NodeResult> {
    let mut visits = Vec::new();
    for server in servers.all() {
        visits.push(query(servers, server).await);
    }
    let statuses = || visits.iter().filter_map(|visit| Some(&visit.report.as_ref().ok()?.status));
    let queried: BTreeSet<&String> = statuses().map(|status| &status.node).collect();
    let is_new = |member: &&ReportedMember| !queried.contains(&member.name) && !member.client.is_empty();
    let others = statuses().flat_map(|status| &status.members).filter(is_new);
    let others: BTreeMap<String, bool> = others.map(|member| (member.client.clone(), member.is_down())).collect();
    for (server, is_down) in others.into_iter().take(NODES_MAX) {
        let visit = query(servers, &server).await;
        // A member that is down has its own finding.
        if visit.report.is_ok() || !is_down {
            visits.push(visit);
        }
    }
    visits
}

async fn query(servers: &Servers, server: &str) -> NodeResult {
    let mut report = fetch_report(servers, server).await;

    // The refusal is plain text, which a TLS handshake reports as a server without TLS.
    if report.is_err() && servers.tls().is_some() && refuses_connections(server).await {
        report = Err(NodeResult::TOO_MANY_CONNECTIONS.to_owned());
    }
    NodeResult { server: server.to_owned(), report }
}

/// Connects without sending anything, and returns whether the server says that it has too many connections.
async fn refuses_connections(server: &str) -> bool {
    let mut refusal = String::new();
    let read = async { TcpStream::connect(server).await?.take(REFUSAL_BYTES_MAX).read_to_string(&mut refusal).await };
    let _ = timeout(REFUSAL_TIMEOUT, read).await;

    refusal.contains(NodeResult::TOO_MANY_CONNECTIONS)
}

async fn fetch_report(servers: &Servers, server: &str) -> Result<NodeReport, String> {
    let status = fetch_status(servers, server).await?;
    let status: RingStatus =
        serde_json::from_str(&status).map_err(|error| format!("cannot parse the answer: {error}"))?;
    let mut connection = servers.connect(server).await?;
    let settings = connection.stats("settings").await.map_err(servers::describe_error)?.into_iter().collect();
    let stats = servers::all_stats(&mut connection).await.map_err(servers::describe_error)?.into_iter().collect();
    #[expect(clippy::disallowed_methods, reason = "the clock here is what the node's is compared with")]
    let now = SystemTime::now();
    let received_at_s = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let mut unreachable = Vec::new();
    for member in status.members.iter().filter(|member| member.state == "alive" && !member.peer.is_empty()) {
        if !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(&member.peer)).await, Ok(Ok(_))) {
            unreachable.push((member.name.clone(), member.peer.clone()));
        }
    }
    Ok(NodeReport { status, stats, settings, received_at_s, unreachable })
}
