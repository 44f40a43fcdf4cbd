//! Performs questions: a task each, on connections that are kept for the next round.
//!
//! Must not know why anything is asked.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use memring_client::{Answer, Connection, Error, Limits, Pipeline};
use tokio::task::JoinSet;

use super::query::{PollError, PollErrorKind, PollQuery, PollResponse, StatsGroup, Subject};
use crate::servers::{self, Servers};

/// Of a node itself. It answers at once, or something is wrong.
const NODE_LIMITS: Limits =
    Limits { deadline: Duration::from_secs(2), request_bytes_max: 4096, answer_bytes_max: 1024 * 1024 };

/// Of the cluster: a node waits a second for members that are silent. The state of a thousand fits ten times over.
const CLUSTER_LIMITS: Limits =
    Limits { deadline: Duration::from_secs(3), answer_bytes_max: 4 * 1024 * 1024, ..NODE_LIMITS };

/// A question with its answer.
pub(super) type Completion = (PollQuery, Result<PollResponse, PollError>);

/// See the top of the file.
pub(super) struct QueryPool {
    servers: Arc<Servers>,
    running: JoinSet<(Completion, Option<Connection>)>,
    /// By address, and by what they are for: the limits differ. With whether they were used since the last round began.
    idle: BTreeMap<(String, bool), (Connection, bool)>,
}

impl QueryPool {
    /// By the options that the user gave.
    pub(super) fn new(servers: Servers) -> Self {
        Self { servers: Arc::new(servers), running: JoinSet::new(), idle: BTreeMap::new() }
    }

    /// Begins to ask.
    pub(super) fn start(&mut self, query: PollQuery) {
        if query.subject == Subject::Cluster {
            // A round begins. What the last one had no use for leads to nodes that have left.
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

    /// The next answer. Waits for ever if nothing was asked.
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

    /// Another one that is there already.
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

/// Asks on the connection of last time, or, if that has ended, on a new one: the server may have started anew.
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
        // Without its counts there is nothing to show of a node: it says why.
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
