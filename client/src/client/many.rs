//! Multi-gets: groups the keys by server, and sends all groups concurrently.
//!
//! If a server does not answer, each of its keys goes to the next replica. That does not delay the keys of other
//! servers.

use std::collections::BTreeMap;

use bytes::Bytes;
use memring_protocol::text::is_sendable_key;

use super::Client;
use super::attempts::{CallLimits, NO_SERVER, allows_second_round, into_result};
use super::span::CallSpan;
use super::view::ClusterView;
use crate::error::Error;
use crate::link::{BATCH_KEYS_MAX, LinkRequest};
use crate::topology::routing::{Purpose, Route};
use crate::wire::answer::{Answer, Value};

/// Some keys could not be read. The values of the others are here.
#[derive(Debug, thiserror::Error)]
#[error("{} of {} keys could not be read: {source}", unread.len(), values.len())]
pub struct ManyError {
    /// The values that were found, at the index of their key.
    pub values: Vec<Option<Value>>,
    /// The indices of the keys that could not be read, in order.
    pub unread: Vec<usize>,
    /// The error for one of those keys.
    pub source: Error,
}

/// Keys, each as its index in the caller's list and its route: the servers that remain to be tried for it.
type Group = Vec<(usize, Route)>;

impl Client {
    /// Returns the values in the order of the keys, with `None` for a miss.
    ///
    /// # Errors
    ///
    /// If some keys could not be read. The error has the values of the others.
    pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Value>>, ManyError> {
        let span = CallSpan::new("get_many", keys.len());
        self.read_many(&span, keys, false).await.inspect_err(|error| span.on_error(&error.source))
    }

    /// Like [`Client::get_many`], with cas tokens.
    pub async fn gets_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Value>>, ManyError> {
        let span = CallSpan::new("gets_many", keys.len());
        self.read_many(&span, keys, true).await.inspect_err(|error| span.on_error(&error.source))
    }

    async fn read_many<K: AsRef<[u8]>>(
        &self,
        span: &CallSpan,
        keys: &[K],
        with_cas: bool,
    ) -> Result<Vec<Option<Value>>, ManyError> {
        let mut values = vec![None; keys.len()];
        if keys.iter().any(|key| !is_sendable_key(key.as_ref())) {
            return Err(ManyError { values, unread: (0..keys.len()).collect(), source: Error::InvalidKey });
        }

        let shared = &*self.shared;
        shared.calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (view, call) = match self.begin_call(Purpose::Read).await {
            Ok(begun) => begun,
            Err(_) if keys.is_empty() => return Ok(values),
            Err(source) => return Err(ManyError { values, unread: (0..keys.len()).collect(), source }),
        };

        let route_of = |index: usize| {
            (index, Route::of(&view.topology, &shared.options.zone, keys[index].as_ref(), Purpose::Read))
        };
        let mut remaining: Group = (0..keys.len()).map(route_of).collect();
        let mut unread = Vec::new();
        let (mut failure, mut last_server) = (Error::NotSent(NO_SERVER), None);
        let mut is_second_round = false;

        while !remaining.is_empty() {
            let (groups, unroutable) = by_server(&view, remaining);
            remaining = Group::new();
            // Keys that have run out of servers start over once, if the last failure was only a closed connection.
            if !unroutable.is_empty() && !is_second_round && allows_second_round(&failure) {
                is_second_round = true;
                remaining.extend(unroutable.into_iter().map(route_of));
            } else {
                unread.extend(unroutable);
            }
            for (server, group, outcome) in self.send_groups(&view, &call, keys, with_cas, groups).await {
                match outcome {
                    Ok(found) => assign_values(keys, &group, found, &mut values),
                    Err(error) => {
                        span.on_failed_attempt(&view.topology.servers()[server].address, &error);
                        let retries = call.should_retry(shared, &error);
                        (failure, last_server) = (error, Some(server));
                        if retries {
                            remaining.extend(group)
                        } else {
                            unread.extend(group.iter().map(|(index, _)| *index))
                        }
                    }
                }
            }
        }

        if unread.is_empty() {
            return Ok(values);
        }
        unread.sort_unstable();
        let source = self.final_error(&view, keys[unread[0]].as_ref(), last_server, failure);
        Err(ManyError { values, unread, source })
    }

    /// Sends all groups concurrently, and waits for their answers.
    async fn send_groups<K: AsRef<[u8]>>(
        &self,
        view: &ClusterView,
        call: &CallLimits,
        keys: &[K],
        with_cas: bool,
        groups: Vec<(usize, Group)>,
    ) -> Vec<(usize, Group, Result<Vec<Value>, Error>)> {
        let deadline = call.attempt_deadline();
        let mut pending = Vec::with_capacity(groups.len());
        for (server, group) in groups {
            let link = view.link(server).expect("an available server has a link");
            // With an explicit consistency level, each key needs its own request. They are all sent before any is
            // awaited.
            let size = if self.call_options.level.is_some() { 1 } else { BATCH_KEYS_MAX };
            let mut group = group.into_iter().peekable();
            while group.peek().is_some() {
                let part: Group = group.by_ref().take(size).collect();
                let request = self.group_request(keys, with_cas, &part);
                let started = match request {
                    Ok(request) => link.begin(request, deadline).await,
                    Err(error) => Err(error),
                };
                pending.push((server, part, started));
            }
        }
        let mut outcomes = Vec::with_capacity(pending.len());
        for (server, group, started) in pending {
            let answer = match started {
                Ok(started) => started.answer(deadline, call.timeout).await,
                Err(error) => Err(error),
            };
            outcomes.push((server, group, answer.and_then(|answer| into_result(answer, values_of))));
        }
        outcomes
    }

    fn group_request<K: AsRef<[u8]>>(&self, keys: &[K], with_cas: bool, group: &Group) -> Result<LinkRequest, Error> {
        if let ([(index, _)], true) = (&group[..], self.call_options.level.is_some()) {
            return Ok(self.read_request(keys[*index].as_ref(), with_cas)?());
        }
        let keys = group.iter().map(|(index, _)| Bytes::copy_from_slice(keys[*index].as_ref()));
        Ok(LinkRequest::Read { keys: keys.collect(), with_cas })
    }
}

/// Groups the keys by the next server to try. Also returns the indices of the keys that have none left.
fn by_server(view: &ClusterView, keys: Group) -> (Vec<(usize, Group)>, Vec<usize>) {
    let mut groups: BTreeMap<usize, Group> = BTreeMap::new();
    let mut unroutable = Vec::new();
    for (index, mut route) in keys {
        match route.next(&view.topology, |server| view.is_available(server)) {
            Some(server) => groups.entry(server).or_default().push((index, route)),
            None => unroutable.push(index),
        }
    }
    (groups.into_iter().collect(), unroutable)
}

fn values_of(answer: Answer) -> Option<Vec<Value>> {
    match answer {
        Answer::Values(values) => Some(values),
        _ => None,
    }
}

/// Stores each hit at its key's index. Hits arrive in key order, once for each time the key was requested.
fn assign_values<K: AsRef<[u8]>>(keys: &[K], group: &Group, found: Vec<Value>, values: &mut [Option<Value>]) {
    let mut found = found.into_iter().peekable();
    for (index, _) in group {
        values[*index] = found.next_if(|value| value.key == keys[*index].as_ref());
    }
}
