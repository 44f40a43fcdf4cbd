//! Retries: sends a call to one server after another, until one answers or a retry is unsafe, over budget or too late.
//!
//! A request that certainly was not sent can always go to another server. After any other failure, only reads are
//! retried, and writes for which the caller allows it. Those retries use the *retry budget*, which limits them to a
//! share of all calls. A *route* is the order in which a key's servers are tried, and a *round* is one pass through it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::span::CallSpan;
use super::view::ClusterView;
use super::{Client, ClientState};
use crate::error::Error;
use crate::link::LinkRequest;
use crate::topology::routing::{Purpose, Route};
use crate::wire::answer::Answer;

pub(super) const NO_SERVER: &str = "no server is available";

impl Client {
    /// Sends a request for a key. `read` turns the answer into the result, and accepts all answers that fit the
    /// request.
    pub(super) async fn send<T>(
        &self,
        span: CallSpan,
        key: &[u8],
        purpose: Purpose,
        request: impl Fn() -> LinkRequest,
        read: impl FnOnce(Answer) -> Option<T>,
    ) -> Result<T, Error> {
        let result = self.try_route(&span, key, purpose, request, read).await;
        result.inspect_err(|error| span.on_error(error))
    }

    async fn try_route<T>(
        &self,
        span: &CallSpan,
        key: &[u8],
        purpose: Purpose,
        request: impl Fn() -> LinkRequest,
        read: impl FnOnce(Answer) -> Option<T>,
    ) -> Result<T, Error> {
        let shared = &*self.shared;
        shared.calls.fetch_add(1, Ordering::Relaxed);
        let (view, call) = self.begin_call(purpose).await?;

        let mut route = Route::of(&view.topology, &shared.options.zone, key, purpose);
        let mut is_second_round = false;
        let (mut failure, mut last_server) = (Error::NotSent(NO_SERVER), None);
        loop {
            let Some(server) = route.next(&view.topology, |server| view.is_available(server)) else {
                if is_second_round || !allows_second_round(&failure) {
                    return Err(self.final_error(&view, key, last_server, failure));
                }
                is_second_round = true;
                route = Route::of(&view.topology, &shared.options.zone, key, purpose);
                continue;
            };

            let link = view.link(server).expect("an available server has a link");
            let outcome = link.call(request(), call.attempt_deadline(), call.timeout).await;
            match outcome.inspect_err(|error| span.on_failed_attempt(link.address(), error)) {
                Ok(answer) => {
                    span.on_answer(link.address());
                    return into_result(answer, read).map_err(|error| self.with_server(link.address(), error));
                }
                Err(error) if call.should_retry(shared, &error) => (failure, last_server) = (error, Some(server)),
                Err(error) => return Err(self.with_server(link.address(), error)),
            }
        }
    }

    /// Adds the server's name to its error, if the client is configured to.
    pub(super) fn with_server(&self, server: &str, error: Error) -> Error {
        if self.call_options.names_servers { error.at(server) } else { error }
    }

    /// Builds the error of a failed call for `key`. `last_server` is the last server that was tried, if any.
    pub(super) fn final_error(
        &self,
        view: &ClusterView,
        key: &[u8],
        last_server: Option<usize>,
        error: Error,
    ) -> Error {
        if !self.call_options.names_servers {
            return error;
        }
        // If no server was even tried, report why the last attempt to connect to one of the key's replicas failed.
        let unreachable = || {
            let replicas = view.topology.replica_indices(key);
            let mut links = replicas.into_iter().filter_map(|replica| view.link(replica));
            let cause = links.find_map(|link| Some(link.unreachable()?.at(link.address())));
            // That error is an earlier call's. This call has sent nothing, so its error must not suggest otherwise.
            cause.filter(|cause| !cause.may_have_been_applied())
        };
        match (last_server.and_then(|server| view.link(server)), error) {
            (None, Error::NotSent(NO_SERVER)) => unreachable().unwrap_or(Error::NotSent(NO_SERVER)),
            (Some(link), error) => error.at(link.address()),
            (None, error) => error,
        }
    }

    /// Returns the view and the limits of a call that begins now.
    pub(super) async fn begin_call(&self, purpose: Purpose) -> Result<(Arc<ClusterView>, CallLimits), Error> {
        let timeout = self.call_options.deadline;
        let deadline = Instant::now() + timeout;
        let view = self.shared.discovered_view(deadline).await?;

        let may_retry = purpose == Purpose::Read || self.call_options.retries_writes;
        let has_others = view.topology.is_one_cache() && view.topology.servers().len() > 1;
        let attempt_timeout = if may_retry && has_others { self.shared.options.attempt } else { timeout };
        Ok((view, CallLimits { timeout, deadline, attempt_timeout, may_retry }))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CallLimits {
    /// The total time for the call, which ends at `deadline`.
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    /// The timeout for one server.
    attempt_timeout: Duration,
    /// Whether the call may be retried although it may have been applied.
    may_retry: bool,
}

impl CallLimits {
    pub(super) fn attempt_deadline(&self) -> Instant {
        if self.attempt_timeout >= self.timeout {
            self.deadline
        } else {
            self.deadline.min(Instant::now() + self.attempt_timeout)
        }
    }

    /// Whether to try another server after this error. This may consume from the retry budget.
    pub(super) fn should_retry(&self, shared: &ClientState, error: &Error) -> bool {
        let now = Instant::now();
        if now >= self.deadline {
            return false;
        }
        if error.is_unsent() {
            return true;
        }
        let is_allowed = self.may_retry
            && error.is_server_failure()
            && shared.budget.lock().take(now.duration_since(shared.began), shared.calls.load(Ordering::Relaxed));
        if is_allowed {
            shared.retries.fetch_add(1, Ordering::Relaxed);
        }
        is_allowed
    }
}

/// Whether the same servers may be tried once more. They may if only the connection was closed, perhaps while the
/// request was queued.
pub(super) fn allows_second_round(error: &Error) -> bool {
    match error {
        Error::Broken(_) | Error::Closed => true,
        error => {
            error.is_unsent() && !matches!(error, Error::Connect(_) | Error::Tls { .. } | Error::NotSent(NO_SERVER))
        }
    }
}

/// Converts an answer with `read`, or returns the server's refusal or failure as an error.
pub(super) fn into_result<T>(answer: Answer, read: impl FnOnce(Answer) -> Option<T>) -> Result<T, Error> {
    match answer {
        Answer::Refused(text) => Err(Error::Refused(text)),
        Answer::Failed(text) => Err(Error::Failed(text)),
        answer => read(answer).ok_or_else(|| Error::OutOfProtocol("an answer of another kind".to_owned())),
    }
}
