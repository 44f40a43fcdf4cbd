//! A client connection: parses commands, passes them to the engine's worker, and sends the replies in order.
//!
//! Each time the reactor runs a connection, it reads once, starts every complete command that may start, and writes
//! once. Its memory is bounded: the parser limits the input, [`SLICE_OUTPUT_BYTES`] the unsent replies, and `pipeline`
//! the commands in flight. At a limit the connection stops reading. Must not know what commands do.
//!
//! ```text
//! socket ─> input ─> parse ─> footprint: may it start? ─> worker
//! socket <─ replies: encode in order <─ pipeline <─────── responses
//! ```

mod audit;
mod binary;
mod block_wait;
mod buffer_pool;
mod clients;
mod closing;
mod commands;
mod demand;
mod dump;
mod fast_path;
mod footprint;
mod guard;
mod input;
mod large_block;
mod long_get;
mod long_line;
mod meter;
mod output;
mod partial;
mod pending;
mod pipeline;
mod prefetch;
mod read_buffer;
mod replies;
mod reply_filter;
mod sampling;
mod sasl;
mod server_commands;
mod sizes;
mod timeouts;
mod tls_records;
mod watch;

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use memring_engine::now::{Mono, Now};
use memring_engine::worker::Worker;
use memring_protocol::text::{LineScanner, WatchKinds};
use memring_tls::Session;

use self::block_wait::BlockWait;
pub(crate) use self::clients::Clients;
use self::clients::Mailbox;
use self::commands::WorkerRequest;
use self::dump::{DUMP_AHEAD_BYTES, Dump};
use self::guard::AccessGuard;
use self::input::Input;
use self::long_get::LongGet;
use self::long_line::LongLine;
use self::partial::PartialRequest;
use self::prefetch::PrefetchIndex;
use self::timeouts::Timeout;
use self::watch::WatchStream;
use crate::config::Rights;
use crate::limits::backlog::BacklogShare;
use crate::limits::connections::ConnectionPermit;
use crate::limits::registry::ConnectionEntry;
use crate::net::reactor::{LocalWaker, RawStream, ReadResult, Readiness, Schedule, Socket, Task};
use crate::peer::event_loop::EventLoop;
use crate::runtime::signals::StopReason;
use crate::telemetry::watch::CloseReason;

/// A worker's event loop.
pub(crate) type WorkerLoop = EventLoop<Worker, Clients>;

/// The amount of unsent replies at which a connection stops starting commands. More would delay other clients, and many
/// clients that do not read would fill the memory. A single reply may exceed it.
const SLICE_OUTPUT_BYTES: usize = 256 * 1024;

/// The reactor's task for one client. The input is separate so that a command can borrow it while the connection is
/// mutated.
struct Client {
    input: Input,
    connection: Connection,
}

struct Connection {
    thread: Rc<WorkerLoop>,
    socket: Socket,
    id: u64,
    /// Counts against the connection limits, and holds the entry in the registry.
    admission: ConnectionPermit,
    mailbox: Rc<Mailbox>,
    scanner: LineScanner,
    /// How many bytes the command at the front needs at least.
    needed: usize,
    long_get: Option<Box<LongGet>>,
    /// Present while the command at the front waits for the large value budget.
    block_wait: Option<BlockWait>,
    /// No more commands are started. The connection closes once the pending replies are sent.
    closing: bool,
    /// The reason that watchers are given when the connection closes.
    close_reason: CloseReason,
    mode: Mode,
    /// The client has sent the command at the front without waiting for the previous reply.
    pipelined: bool,
    /// Whether commands are accepted. Until then only logins are.
    logged_in: bool,
    /// The name that the client has logged in with.
    user: Option<Arc<[u8]>>,
    /// Checks each command, if the client's rights or rates are limited.
    guard: Option<Box<AccessGuard>>,
    /// When the delayed login at the front is checked.
    login_at: Option<Mono>,
    /// The SASL login that waits for the client's response, if one does.
    sasl: Option<Box<sasl::SaslExchange>>,
    /// When the client last sent a command, or data of one.
    last_heard: Mono,
    /// When the client last accepted bytes, while some are unsent.
    last_write: Option<Mono>,
    /// This connection's share of the unsent bytes of all clients.
    unsent_share: BacklogShare,
    /// The stop request that is sent to the process once the connection is closed.
    shutdown: Option<StopReason>,
    /// The last run ended for lack of input.
    wants_input: bool,
    /// Nothing is buffered or in flight either, so the next command may take the fast path.
    is_idle: bool,
    /// The key of a received command that is deferred to the end of the loop iteration.
    prefetch: Option<PrefetchIndex>,
    /// The start time and memory of a request that has partly arrived.
    partial: Option<Box<PartialRequest>>,
    /// The timeout that expires next, and its deadline.
    timeout: Option<(Mono, Timeout)>,
    /// The deadline for sending the last bytes of a closing connection.
    close_deadline: Option<Mono>,
    /// The state of a `watch`, once it has started.
    watch: Option<Box<WatchStream>>,
}

/// How the connection interprets its input.
#[derive(Debug)]
enum Mode {
    /// No byte has arrived, so the protocol is unknown.
    Opening,
    /// Serves the text protocol.
    Commands,
    /// Serves the binary protocol.
    Binary,
    /// Parses a long get line of the text protocol in pieces.
    LongLine(Box<LongLine>),
    /// Starts a `watch` once the pending replies are sent.
    Watching(WatchKinds),
    /// Lists the node's items.
    Dumping(Dump),
}

/// Why no further command can be run now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stall {
    /// There is no complete command.
    Input,
    /// Earlier commands must be answered first.
    InFlight,
    /// The client must read first.
    Output,
    /// Other clients' large values must be received first.
    BlockBudget,
    /// The time slice is used up.
    Yield,
    /// Too many logins from the client's address have failed.
    Login,
}

/// Registers a client's socket with the worker's reactor, which serves it until either side closes it.
pub(crate) fn serve(thread: &Rc<WorkerLoop>, stream: RawStream, session: Option<Session>, admission: ConnectionPermit) {
    let registered = thread.reactor.register(stream, |socket, waker| {
        let socket = match session {
            Some(session) => socket.with_tls(session, thread.reactor.scratch()),
            None => socket,
        };
        let mut connection = Connection::new(Rc::clone(thread), socket, waker, admission);
        if connection.logged_in {
            connection.set_rights(None, Rights::default());
        }
        Box::new(Client { input: Input::default(), connection })
    });
    if let Err(error) = registered {
        tracing::warn!(%error, "cannot use the socket of a client connection");
    }
}

impl Task for Client {
    fn run(&mut self, now: Now, ready: Readiness) -> Schedule {
        let Self { input, connection } = self;
        connection.socket.add_readiness(ready);
        let next = connection.poll(now, input).unwrap_or_else(|error| connection.abort(&error));
        if next == Schedule::Done {
            connection.deregister();
        }
        next
    }
}

impl Connection {
    fn new(thread: Rc<WorkerLoop>, socket: Socket, waker: Rc<LocalWaker>, admission: ConnectionPermit) -> Self {
        socket.begin();
        let (clients, id) = (&thread.handler, admission.entry().number());
        clients.context.watchers.publish_opened(id, admission.entry().from());
        Self {
            socket,
            id,
            mailbox: clients.register(id, waker),
            scanner: LineScanner::default(),
            needed: 1,
            long_get: None,
            block_wait: None,
            closing: false,
            close_reason: CloseReason::Normal,
            mode: Mode::Opening,
            pipelined: false,
            logged_in: clients.context.auth.is_none(),
            user: None,
            guard: None,
            login_at: None,
            sasl: None,
            last_heard: thread.reactor.now().mono,
            last_write: None,
            unsent_share: BacklogShare::new(&clients.context.resources.backlog),
            shutdown: None,
            wants_input: true,
            is_idle: false,
            prefetch: None,
            partial: None,
            timeout: None,
            close_deadline: None,
            watch: None,
            admission,
            thread,
        }
    }

    /// Returns the connection's entry in the registry.
    fn entry(&self) -> &ConnectionEntry {
        self.admission.entry()
    }

    fn deregister(&self) {
        let clients = &self.thread.handler;
        clients.context.watchers.publish_closed(self.id, self.entry().from(), self.close_reason());
        clients.deregister(self.id);
    }

    /// Does everything that is possible without blocking, and returns when to run again.
    fn poll(&mut self, now: Now, input: &mut Input) -> io::Result<Schedule> {
        let was_idle = std::mem::replace(&mut self.is_idle, false);
        let prefetch = self.prefetch.take();
        if prefetch.is_some() || self.wants_input && self.socket.is_readable() {
            if prefetch.is_none() {
                self.read(input)?;
            }
            if was_idle && !self.socket.has_decrypted() && !self.mailbox.has_notice() {
                if prefetch.is_none() && self.defer_for_prefetch(input) {
                    return Ok(Schedule::Defer);
                }
                if let Some(next) = self.answer_fast(now, input, prefetch)? {
                    return Ok(next);
                }
            }
        } else if self.watch.is_some() {
            return self.poll_watch(now);
        } else if let Some((_, timeout)) = self.timeout.filter(|(at, _)| *at <= now.mono) {
            self.on_timeout(now, timeout, input)?;
        }
        let mut stall = self.advance_received(now, input)?;
        if self.mailbox.has_notice() {
            if self.mailbox.take_new_limits() {
                self.renew_limits();
            } else if stall == Stall::Input && !self.closing {
                // Requests that arrived before the stop are still answered: a client cannot know whether a dropped
                // request was executed.
                self.read(input)?;
                stall = self.advance_received(now, input)?;
                self.closing |= stall == Stall::Input;
            }
        }
        let unsent = self.flush(now)?;
        self.next_wakeup(now, stall, unsent, input)
    }

    fn read(&mut self, input: &mut Input) -> io::Result<()> {
        match input.read(&mut self.socket, self.needed, &self.thread.handler.input_pool)? {
            ReadResult::Bytes(count) => {
                self.thread.handler.traffic.count_read(count);
                self.record_data(input);
            }
            ReadResult::WouldBlock => {}
            ReadResult::Eof => self.closing = true,
        }
        Ok(())
    }

    /// Decides at the end of a run whether to close, to run again, or to wait and until when.
    fn next_wakeup(&mut self, now: Now, stall: Stall, unsent: usize, input: &mut Input) -> io::Result<Schedule> {
        self.wants_input = false;
        if let Mode::Watching(kinds) = self.mode
            && unsent == 0
        {
            self.mailbox.replies.borrow_mut().release_buffer();
            return self.subscribe(now, kinds);
        }
        if self.closing && unsent == 0 && self.long_get.is_none() && self.mailbox.replies.borrow().is_idle() {
            return self.close(now);
        }
        let continues = unsent > 0 && self.socket.is_writable()
            || stall == Stall::Yield && unsent < DUMP_AHEAD_BYTES
            || stall == Stall::Output && !self.mailbox.replies.borrow().is_full();
        if continues {
            return Ok(Schedule::Yield);
        }
        self.wants_input = stall == Stall::Input && !self.closing;
        if self.wants_input && self.socket.is_readable() {
            // Yield instead of reading again, so that one busy client cannot starve the thread's others.
            return Ok(Schedule::Yield);
        }
        input.release_buffer(&self.thread.handler.input_pool);
        self.mailbox.replies.borrow_mut().release_buffer();
        self.track_partial(now, stall, input);
        self.entry().set_state(self.state(stall, unsent, input));
        self.is_idle = self.may_take_fast_path(stall, unsent, input);
        self.timeout = self.next_timeout(now, unsent, input);
        Ok(Schedule::Wait(self.timeout.map(|(at, _)| at)))
    }

    /// Runs every complete command that may start.
    fn advance(&mut self, now: Now, input: &mut Input) -> Stall {
        self.thread.handler.stopwatch.begin_slice(now.mono);
        let stall = self.advance_at(now, input);
        self.thread.handler.stopwatch.end_slice(|| self.thread.reactor.read_clock().mono);
        stall
    }

    fn advance_at(&mut self, now: Now, input: &mut Input) -> Stall {
        let allowance = self.thread.handler.context.resources.backlog.connection_limit(SLICE_OUTPUT_BYTES);
        self.mailbox.replies.borrow_mut().set_output_limit(allowance);
        loop {
            if self.mailbox.replies.borrow().is_full() {
                return Stall::Output;
            }
            let stalled = match self.long_get.take() {
                Some(long_get) => self.advance_long_gets(now, long_get),
                None if self.closing => Some(Stall::Input),
                None => match self.mode {
                    Mode::Commands if self.logged_in => self.advance_commands(now, input),
                    Mode::Commands => self.advance_login(now, input),
                    Mode::Binary if self.logged_in => self.advance_commands(now, input),
                    Mode::Binary => self.advance_sasl(now, input),
                    Mode::LongLine(_) => self.advance_long_line(now, input),
                    Mode::Opening => self.detect_protocol(input),
                    Mode::Watching(_) => Some(Stall::InFlight),
                    Mode::Dumping(_) => Some(self.advance_dump(now)),
                },
            };
            if let Some(stall) = stalled {
                // The input is used up, so the next command is not pipelined behind these.
                self.pipelined &= stall != Stall::Input;
                return stall;
            }
        }
    }
}
