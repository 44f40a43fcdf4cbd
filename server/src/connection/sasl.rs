//! SASL logins of the binary protocol, with memcached's status codes.

use std::borrow::Cow;
use std::sync::LazyLock;

use memring_engine::now::Now;
use memring_protocol::binary::{
    BINARY_HEADER_BYTES, BINARY_REQUEST, BinaryResponder, Mechanism, SASL_MECHANISM_LIST, SaslStep, Status,
    parse_cram_md5, parse_plain, parse_sasl,
};
use ring::rand::{SecureRandom, SystemRandom};

use super::input::Input;
use super::{Connection, Stall};
use crate::config::Credential;
use crate::runtime::process;

/// The realm of users who name none. memcached takes the host name for it.
pub(super) static REALM: LazyLock<Option<String>> = LazyLock::new(process::host_name);

/// A login that waits for the client's response.
pub(super) enum SaslExchange {
    Plain,
    CramMd5 { challenge: String },
}

/// The status and the text of a reply.
type SaslReply = (Status, Cow<'static, str>);

impl Connection {
    /// Handles a SASL request, or any request of a client that has not logged in.
    pub(super) fn advance_sasl(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let bytes = input.bytes();
        let Some(request) = BinaryResponder::of(bytes) else {
            // The header is incomplete or invalid.
            let is_request = bytes.first().is_none_or(|first| *first == BINARY_REQUEST);
            (self.needed, self.closing) = (BINARY_HEADER_BYTES, self.closing || !is_request);
            return Some(Stall::Input);
        };
        let step = parse_sasl(bytes);
        if self.checks_password(&step) && self.must_delay_login(now) {
            return Some(Stall::Login);
        }
        let (consumed, (status, text)) = match step {
            SaslStep::Incomplete { needed } => {
                self.needed = needed;
                return Some(Stall::Input);
            }
            SaslStep::List => (BINARY_HEADER_BYTES, (Status::Success, SASL_MECHANISM_LIST.into())),
            SaslStep::Version => (BINARY_HEADER_BYTES, (Status::Success, memring_engine::report::VERSION.into())),
            SaslStep::Start { consumed, mechanism, message } => (consumed, self.start_sasl(now, mechanism, message)),
            SaslStep::Continue { consumed, message } => (consumed, self.continue_sasl(now, message)),
            SaslStep::Invalid { consumed } => (consumed, reply(Status::InvalidArguments)),
            SaslStep::Other | SaslStep::Close => {
                self.closing = true;
                (bytes.len(), reply(Status::AuthError))
            }
        };
        self.reply_to_sasl(&request, status, &text);
        input.consume(consumed, 0);
        self.needed = 1;
        self.record_command(now);
        None
    }

    fn checks_password(&self, step: &SaslStep<'_>) -> bool {
        match step {
            SaslStep::Start { mechanism, message, .. } => *mechanism == Some(Mechanism::Plain) && !message.is_empty(),
            SaslStep::Continue { .. } => self.sasl.is_some(),
            _ => false,
        }
    }

    fn start_sasl(&mut self, now: Now, mechanism: Option<Mechanism>, message: &[u8]) -> SaslReply {
        // A new login ends the old one, even if it fails.
        (self.logged_in, self.sasl) = (false, None);
        let (exchange, challenge) = match (mechanism, message) {
            (Some(Mechanism::Plain), []) => (SaslExchange::Plain, String::new()),
            (Some(Mechanism::Plain), _) => return self.finish_sasl(now, &SaslExchange::Plain, message),
            (Some(Mechanism::CramMd5), []) => match new_challenge() {
                Some(challenge) => (SaslExchange::CramMd5 { challenge: challenge.clone() }, challenge),
                None => return self.refuse_sasl(),
            },
            (Some(Mechanism::CramMd5) | None, _) => return self.refuse_sasl(),
        };
        self.sasl = Some(Box::new(exchange));
        (Status::AuthContinue, challenge.into())
    }

    fn continue_sasl(&mut self, now: Now, message: &[u8]) -> SaslReply {
        self.logged_in = false;
        // A challenge is good for one response.
        match self.sasl.take() {
            Some(exchange) => self.finish_sasl(now, &exchange, message),
            None => self.refuse_sasl(),
        }
    }

    fn finish_sasl(&mut self, now: Now, exchange: &SaslExchange, message: &[u8]) -> SaslReply {
        let attempt = match exchange {
            SaslExchange::Plain => parse_plain(message).map(|(user, password)| (user, Credential::Password(password))),
            SaslExchange::CramMd5 { challenge } => parse_cram_md5(message)
                .map(|(user, digest)| (user, Credential::CramMd5 { challenge: challenge.as_bytes(), digest })),
        };
        let Some((user, proof)) = attempt else { return self.refuse_sasl() };
        match self.log_in(now, user, REALM.as_deref(), proof) {
            true => (Status::Success, "Authenticated".into()),
            false => reply(Status::AuthError),
        }
    }

    /// Counts a failed login that has tried no password, and therefore slows nobody down.
    fn refuse_sasl(&self) -> SaslReply {
        let connections = &self.thread.handler.context.resources.connections;
        connections.logins.increment();
        connections.failed_logins.increment();
        reply(Status::AuthError)
    }

    /// Writes straight to the output, as nothing else is in flight. That works only while replies are not filtered.
    fn reply_to_sasl(&self, request: &BinaryResponder, status: Status, text: &str) {
        let mut replies = self.mailbox.replies.borrow_mut();
        replies.set_filter(false, None);
        replies.write_direct(|out| {
            request.put_text(status, text, out);
            1
        });
        drop(replies);
        self.filter_replies();
    }
}

fn reply(status: Status) -> SaslReply {
    (status, status.text().into())
}

/// A challenge in the form of RFC 2195 that never repeats; `None` if the system has no randomness.
fn new_challenge() -> Option<String> {
    let mut nonce = [[0; 8]; 2];
    SystemRandom::new().fill(nonce.as_flattened_mut()).ok()?;
    let [first, second] = nonce.map(u64::from_le_bytes);
    Some(format!("<{first}.{second}@memring>"))
}
