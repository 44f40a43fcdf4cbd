//! Protocol detection, logins, and the commands that the server answers without the engine, such as `stats conns` and
//! `shutdown`. Their replies stay in order with the others.
//!
//! With `--auth-file` a connection accepts only logins until one succeeds.

use std::borrow::Cow;

use memring_engine::now::Now;
use memring_protocol::binary::{BINARY_REQUEST, TEXT_GREETING};
use memring_protocol::text::{Command, Crawler, ErrorReply, LoginStep, Response, ShutdownMode, parse_login};
use memring_tls::TLS_HANDSHAKE;

use super::dump::DumpFormat;
use super::guard::AccessGuard;
use super::input::Input;
use super::pending::ReplyPart;
use super::{Connection, Mode, Stall, WorkerRequest};
use crate::config::{Credential, Rights};
use crate::limits::logins::LOGIN_WAIT;
use crate::limits::registry::ConnectionState;
use crate::node::context::{Auth, ServerContext};
use crate::runtime::signals::StopReason;
use crate::telemetry::inspect::lines;
use crate::telemetry::watch::CloseReason;

/// Whether these are the arguments of `stats conns`. Like memcached, it ignores further words.
pub(super) fn is_stats_conns(arguments: &[u8]) -> bool {
    arguments.split(|&byte| byte == b' ').next() == Some(b"conns")
}

/// Returns how much of a command's reply is sent.
pub(super) fn reply_part(command: &Command<'_>) -> ReplyPart {
    match command {
        Command::MetaGet(request) if request.is_quiet() => ReplyPart::HidesMiss,
        command if command.is_quiet() => ReplyPart::Quiet,
        _ => ReplyPart::Whole,
    }
}

impl Connection {
    /// Detects the client's protocol from its first byte. A client whose protocol is not allowed would wait for ever
    /// for a reply that it understands, so it is closed and the remedy is logged.
    pub(super) fn detect_protocol(&mut self, input: &mut Input) -> Option<Stall> {
        let Some(first) = input.bytes().first().copied() else { return Some(Stall::Input) };
        let listener_protocol = self.admission.protocol;
        let allowed = self.allowed_protocol();
        let from = self.entry().from();
        let refuse = |protocol| match listener_protocol {
            Some(_) => tracing::warn!(
                "closed {from}: it speaks memcached's {protocol} protocol, which proto[{allowed}] of this listener refuses. Use \
                 another port, or set the client to the other protocol"
            ),
            None => tracing::warn!(
                "closed {from}: it speaks memcached's {protocol} protocol, which --protocol {allowed} refuses. Set --protocol \
                 auto, or the client to the other protocol"
            ),
        };
        match first {
            BINARY_REQUEST if allowed != "ascii" => {
                self.mode = Mode::Binary;
                self.entry().set_binary();
                self.thread.handler.context.resources.connections.spoke_binary.increment();
                self.mailbox.replies.borrow_mut().set_binary();
                return None;
            }
            BINARY_REQUEST => refuse("binary"),
            TLS_HANDSHAKE => {
                tracing::warn!(
                    "closed {from}: it speaks TLS, and this port does not. Set --tls-cert, or the client to plaintext"
                );
            }
            // memring's own commands may use text. Their first line can arrive in parts.
            _ if allowed == "binary" && TEXT_GREETING[..TEXT_GREETING.len() - 1].starts_with(input.bytes()) => {
                return Some(Stall::Input);
            }
            _ if allowed == "binary" && !input.bytes().starts_with(TEXT_GREETING) => refuse("text"),
            _ => {
                self.mode = Mode::Commands;
                self.thread.handler.context.resources.connections.spoke_text.increment();
                return None;
            }
        }
        self.close_reason = CloseReason::Error;
        self.closing = true;
        Some(Stall::Input)
    }

    fn allowed_protocol(&self) -> &'static str {
        self.admission.protocol.unwrap_or(self.thread.handler.context.shared.settings().compat.protocol)
    }

    /// Closes a connection whose input is not the memcached protocol.
    #[cold]
    pub(super) fn close_unparsable(&mut self, is_http: bool) {
        if is_http {
            let from = self.entry().from();
            tracing::warn!("closed {from}: it speaks HTTP, which the admin port answers, and not the client port");
        }
        self.closing = true;
        self.close_reason = CloseReason::Error;
    }

    /// Starts a command: answers it here if it concerns the server, or passes it to the worker.
    pub(super) fn start_command(&mut self, now: Now, command: &Command<'_>) -> Result<(), Stall> {
        match command {
            Command::Stats { arguments } if is_stats_conns(arguments) => {
                self.answer_when_idle(|this| this.connection_stats(now))
            }
            Command::Stats { arguments: b"tls" } => self.answer_when_idle(Self::tls_stats),
            Command::Stats { arguments: b"hotkeys" } => {
                self.answer_when_idle(|this| this.stats_reply(|context| lines::hot_keys(&context.shared)))
            }
            Command::Stats { arguments: b"slow" } => {
                self.answer_when_idle(|this| this.stats_reply(|context| lines::slow_requests(&context.slow)))
            }
            Command::Stats { arguments: b"latency" } => {
                self.answer_when_idle(|this| this.stats_reply(|context| lines::latency(&context.history)))
            }
            Command::Stats { arguments: b"usage" } => {
                self.answer_when_idle(|this| this.stats_reply(|context| lines::usage(&context.usage, now.mono)))
            }
            Command::RefreshCerts => self.answer_when_idle(Self::refresh_certificates),
            Command::Shutdown { mode, quiet } => self.shut_down(*mode, *quiet),
            Command::Watch(kinds) => self.start_watch(*kinds),
            Command::Crawler(Crawler::Metadump(classes)) => self.start_dump(DumpFormat::Metadump, *classes),
            Command::Crawler(Crawler::Mgdump(classes)) => self.start_dump(DumpFormat::Mgdump, *classes),
            Command::FlushAll { .. }
            | Command::FlushPrefix { .. }
            | Command::FlushOver { .. }
            | Command::MemoryLimit { .. } => self.start_logged(now, command),
            command => self.start(now, reply_part(command), &WorkerRequest::Command(command)),
        }
    }

    /// Handles the text protocol login at the front of the input.
    pub(super) fn advance_login(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let done = match parse_login(input.bytes()) {
            LoginStep::Incomplete { needed } => {
                self.needed = needed;
                Err(Stall::Input)
            }
            LoginStep::Refused { consumed, error } => Ok((consumed, Response::Failed(error))),
            LoginStep::Attempt { .. } if self.must_delay_login(now) => Err(Stall::Login),
            LoginStep::Attempt { consumed, user, password } => {
                // One of memring's own commands on a binary-only listener names its user as for SASL.
                let realm = super::sasl::REALM.as_deref().filter(|_| self.allowed_protocol() == "binary");
                match self.log_in(now, user, realm, Credential::Password(password)) {
                    true => Ok((consumed, Response::Stored)),
                    false => Ok((consumed, Response::Failed(ErrorReply::AuthenticationFailure))),
                }
            }
            LoginStep::Close => {
                self.closing = true;
                Err(Stall::Input)
            }
        };
        match done {
            Ok((consumed, response)) => {
                input.consume(consumed, 0);
                self.needed = 1;
                self.record_command(now);
                // Nothing else can be in flight.
                self.mailbox.replies.borrow_mut().push_immediate(ReplyPart::Whole, &response);
                None
            }
            Err(stall) => Some(stall),
        }
    }

    /// Whether the login at the front must still wait, because too many logins from this address have failed.
    pub(super) fn must_delay_login(&mut self, now: Now) -> bool {
        match self.login_at {
            Some(at) if now.mono < at => return true,
            Some(_) => self.login_at = None,
            None if self.thread.handler.context.login_throttle.must_delay(now.mono, self.entry().from().address()) => {
                self.thread.handler.context.resources.connections.delayed_logins.increment();
                self.login_at = Some(now.mono.after(LOGIN_WAIT));
                return true;
            }
            None => {}
        }
        false
    }

    /// Checks a login and gives the client the user's rights. Returns whether it has succeeded.
    pub(super) fn log_in(&mut self, now: Now, user: &[u8], realm: Option<&str>, proof: Credential<'_>) -> bool {
        let context = &self.thread.handler.context;
        let connections = &context.resources.connections;
        connections.logins.increment();
        let accounts = context.auth.as_ref().map(Auth::accounts);
        let found = accounts.as_ref().and_then(|accounts| accounts.authenticate(user, realm, proof));
        let Some((name, rights)) = found else {
            connections.failed_logins.increment();
            let from = self.entry().from();
            if context.login_throttle.record_failure(now.mono, from.address()) {
                tracing::warn!("many failed logins from {from}: its next ones wait {} ms", LOGIN_WAIT.as_millis());
            }
            return false;
        };
        self.logged_in = true;
        // Rate limits go by the name in the file, so that another spelling does not evade them.
        self.set_rights(Some(name), rights.clone());
        true
    }

    /// Applies these rights, and the rate limits of this user and address, to all further commands.
    pub(super) fn set_rights(&mut self, user: Option<&[u8]>, rights: Rights) {
        let now = self.thread.reactor.now().mono;
        let shares = self.thread.handler.context.resources.rates.limits_for(now, user, self.entry().from().address());
        self.user = user.map(Into::into);
        self.guard = AccessGuard::new(rights, shares, self.admission.prefix.clone());
        self.filter_replies();
    }

    /// Counts the bytes of replies if those are limited, and removes the port's prefix from their keys.
    pub(super) fn filter_replies(&self) {
        let counts_bytes = self.guard.as_ref().is_some_and(|guard| guard.counts_bytes());
        self.mailbox.replies.borrow_mut().set_filter(counts_bytes, self.admission.prefix.clone());
    }

    /// Queues a reply that the server produces itself. Stalls until all earlier requests are answered.
    pub(super) fn answer_when_idle(&self, answer: impl FnOnce(&Self) -> Response) -> Result<(), Stall> {
        if !self.mailbox.replies.borrow().is_idle() {
            return Err(Stall::InFlight);
        }
        let response = answer(self);
        self.mailbox.replies.borrow_mut().push_immediate(ReplyPart::Whole, &response);
        Ok(())
    }

    /// Answers `stats conns`.
    pub(super) fn connection_stats(&self, now: Now) -> Response {
        self.entry().record_command(now.mono);
        self.entry().set_state(ConnectionState::Command);
        let lines = self.thread.handler.context.resources.connections.registry.lines(now.mono);
        Response::Stats(lines.into_iter().map(|(name, value)| (Cow::Owned(name), value)).collect())
    }

    fn stats_reply(&self, lines: impl FnOnce(&ServerContext) -> Vec<(Cow<'static, str>, String)>) -> Response {
        Response::Stats(lines(&self.thread.handler.context))
    }

    /// Answers `stats tls`.
    fn tls_stats(&self) -> Response {
        let lines = self.thread.handler.context.security.lines();
        Response::Stats(lines.into_iter().map(|(name, value)| (Cow::Borrowed(name), value)).collect())
    }

    fn refresh_certificates(&self) -> Response {
        let security = &self.thread.handler.context.security;
        match security.options().clients() {
            // The reply of a memcached that was built without TLS.
            None => Response::Failed(ErrorReply::Unknown),
            Some(_) if security.reload().is_err() => Response::Failed(ErrorReply::CertificatesUnread),
            Some(_) => Response::Ok,
        }
    }

    /// Handles `shutdown`. The process is notified once all pending replies are sent.
    pub(super) fn shut_down(&mut self, mode: Option<ShutdownMode>, quiet: bool) -> Result<(), Stall> {
        if !self.mailbox.replies.borrow().is_idle() {
            return Err(Stall::InFlight);
        }
        let refusal = match mode {
            _ if !self.thread.handler.context.shared.settings().shutdown_enabled => ErrorReply::ShutdownDisabled,
            None => ErrorReply::InvalidShutdownMode,
            Some(mode) => {
                self.shutdown = Some(StopReason::Shutdown { graceful: mode == ShutdownMode::Graceful });
                self.closing = true;
                return Ok(());
            }
        };
        let part = if quiet { ReplyPart::Quiet } else { ReplyPart::Whole };
        self.mailbox.replies.borrow_mut().push_immediate(part, &Response::Failed(refusal));
        Ok(())
    }

    /// Records that the client has sent a command.
    pub(super) fn record_command(&mut self, now: Now) {
        self.last_heard = now.mono;
        self.entry().record_command(now.mono);
    }

    /// Records the arrival of bytes of a data block, so that a large value on a slow network does not count as
    /// idleness.
    pub(super) fn record_data(&mut self, input: &Input) {
        let counts =
            self.thread.handler.context.idle_timeout.is_some() && (input.swallows() || input.lacks_data(self.needed));
        if counts || input.has_block() {
            self.last_heard = self.thread.reactor.now().mono;
        }
    }

    /// Returns the state that `stats conns` shows while the connection waits.
    pub(super) fn state(&self, stall: Stall, unsent: usize, input: &Input) -> ConnectionState {
        match stall {
            _ if unsent > 0 => ConnectionState::Write,
            Stall::Output | Stall::Yield => ConnectionState::Write,
            Stall::InFlight => ConnectionState::InFlight,
            Stall::BlockBudget => ConnectionState::DataBlock,
            Stall::Login => ConnectionState::Read,
            Stall::Input if input.swallows() => ConnectionState::Swallow,
            Stall::Input if input.lacks_data(self.needed) => ConnectionState::DataBlock,
            Stall::Input => ConnectionState::Read,
        }
    }

    /// Returns why the connection is closed.
    pub(super) fn close_reason(&self) -> CloseReason {
        let stops = self.mailbox.is_stopping() || self.shutdown.is_some();
        if stops && self.close_reason == CloseReason::Normal { CloseReason::Shutdown } else { self.close_reason }
    }
}

/// Whether the input starts with an HTTP request line.
pub(super) fn is_http(bytes: &[u8]) -> bool {
    let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.rsplit(|byte| *byte == b' ').next().is_some_and(|word| word.starts_with(b"HTTP/"))
}
