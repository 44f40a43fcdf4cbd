//! Runs the queries of `top`, one task each, on connections that are reused in the next round.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use memring_client::{Answer, Connection, Error, Limits, Pipeline};
use tokio::task::JoinSet;

use super::query::{PollError, PollErrorKind, PollQuery, PollResponse, StatsGroup, Subject};
use crate::remote::servers::{self, Servers};

/// Limits for a node's own statistics, which a healthy node returns at once.
const NODE_LIMITS: Limits =
    Limits { deadline: Duration::from_secs(2), request_bytes_max: 4096, answer_bytes_max: 1024 * 1024 };

/// Limits for the cluster status. A node waits a second for unresponsive members, and the status of a thousand fits ten
/// times over.
const CLUSTER_LIMITS: Limits =
    Limits { deadline: Duration::from_secs(3), answer_bytes_max: 4 * 1024 * 1024, ..NODE_LIMITS };

/// A query with its result.
pub(super) type Completion = (PollQuery, Result<PollResponse, PollError>);

/// The running queries, and the idle connections.
pub(super) struct QueryPool {
    servers: Arc<Servers>,
    running: JoinSet<(Completion, Option<Connection>)>,
    /// Keyed by address and by whether it is for cluster queries, whose limits differ. The flag says whether the
    /// connection was used in the current round.
    idle: BTreeMap<(String, bool), (Connection, bool)>,
}

impl QueryPool {
    /// Creates a pool that connects with the user's login and TLS settings.
    pub(super) fn new(servers: Servers) -> Self {
        Self { servers: Arc::new(servers), running: JoinSet::new(), idle: BTreeMap::new() }
    }

    pub(super) fn start(&mut self, query: PollQuery) {
        if query.subject == Subject::Cluster {
            // A new round begins. Connections that the last round did not use lead to nodes that have left.
            self.idle.retain(|_, (_, was_used)| std::mem::take(was_used));
        }
        let idle = self.idle.remove(&pool_key(&query)).map(|(connection, _)| connection);
        let servers = Arc::clone(&self.servers);
        self.running.spawn(async move {
            let (response, connection) = match call(&servers, &query, idle).await {
                Ok((response, connection)) => (Ok(response), Some(connection)),
                Err(error) => (Err(classify_error(error)), None),
            };
            ((query, response), connection)
        });
    }

    /// Waits for the next completed query; forever if none is running.
    pub(super) async fn next(&mut self) -> Completion {
        loop {
            match self.running.join_next().await {
                Some(Ok(finished)) => return self.take(finished),
                Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Some(Err(_)) => {}
                None => pending().await,
            }
        }
    }

    /// Returns a completed query without waiting.
    pub(super) fn next_ready(&mut self) -> Option<Completion> {
        let finished = self.running.try_join_next()?.ok()?;
        Some(self.take(finished))
    }

    fn take(&mut self, (completion, connection): (Completion, Option<Connection>)) -> Completion {
        if let Some(connection) = connection.filter(Connection::is_in_step) {
            self.idle.insert(pool_key(&completion.0), (connection, true));
        }
        completion
    }
}

fn pool_key(query: &PollQuery) -> (String, bool) {
    (query.address.clone(), query.subject == Subject::Cluster)
}

/// Sends a query on the idle connection or, if that was closed, on a new one: the server may have restarted.
async fn call(
    servers: &Servers,
    query: &PollQuery,
    idle: Option<Connection>,
) -> Result<(PollResponse, Connection), Error> {
    if let Some(mut connection) = idle {
        match exchange(&mut connection, query).await {
            Ok(response) => return Ok((response, connection)),
            Err(Error::Closed | Error::Broken(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let limits = if query.subject == Subject::Cluster { CLUSTER_LIMITS } else { NODE_LIMITS };
    let mut connection = Connection::open_by(&query.address, limits, &servers.access()).await?;
    let response = exchange(&mut connection, query).await?;
    Ok((response, connection))
}

async fn exchange(connection: &mut Connection, query: &PollQuery) -> Result<PollResponse, Error> {
    let Subject::Node(_, groups) = &query.subject else {
        return match connection.status().await {
            Ok(json) => Ok(PollResponse::Cluster(Some(json))),
            Err(Error::Refused(message)) if message == "ERROR" => Ok(PollResponse::Cluster(None)),
            Err(error) => Err(error),
        };
    };
    let mut requests = Pipeline::new();
    groups.iter().try_for_each(|group| requests.stats(group.argument()))?;
    let answers = connection.run(&requests).await?;
    let stats = groups.iter().zip(answers).map(|(&group, answer)| match answer {
        Answer::Stats(stats) => Ok((group, Ok(stats))),
        // Optional groups may be refused, but without the general statistics the query fails.
        Answer::Refused(message) if group != StatsGroup::Counts => Ok((group, Err(message))),
        Answer::Refused(message) => Err(Error::Refused(message)),
        Answer::Failed(message) => Err(Error::Failed(message)),
        other => Err(Error::OutOfProtocol(format!("{other:?}"))),
    });
    stats.collect::<Result<_, _>>().map(PollResponse::Node)
}

fn classify_error(error: Error) -> PollError {
    let is_timeout = |error: &std::io::Error| error.kind() == std::io::ErrorKind::TimedOut;
    let kind = match &error {
        Error::Deadline(_) => PollErrorKind::TimedOut,
        Error::Connect(error) | Error::Broken(error) if is_timeout(error) => PollErrorKind::TimedOut,
        Error::Connect(_) | Error::Broken(_) | Error::Closed => PollErrorKind::Disconnected,
        _ => PollErrorKind::Rejected,
    };
    PollError { kind, why: servers::describe_error(error) }
}
