//! One client: bytes in, commands to the node, replies out in order.
//!
//! Each turn reads once, runs every whole command that may start, and writes once. No client can make a connection
//! grow: the parser limits its input, [`TURN_OUTPUT_BYTES`] its waiting replies, and `pipeline` its open
//! commands. Above a limit the connection stops reading. Must not know what commands do.
//!
//! ```text
//! socket ─> input ─> parse ─> footprint: may it start? ─> node
//! socket <─ replies: encode in order <─ pipeline <─────── answers
//! ```

mod ahead;
mod aside;
mod audit;
mod binary;
mod closing;
mod commands;
mod demand;
mod due;
mod dumping;
mod fast_path;
mod footprint;
mod front;
mod guard;
mod input;
mod large_block;
mod long_get;
mod long_line;
mod meter;
mod observing;
mod output;
mod pipeline;
mod queueing;
mod received;
mod records;
mod replies;
mod sasl;
mod sizes;
mod spare;
mod table;
mod timeouts;
mod unfinished;
mod watching;

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use memring_engine::now::{Mono, Now};
use memring_engine::worker::Node;
use memring_protocol::text::{LineScanner, WatchKinds};
use memring_tls::Session;

use self::ahead::PrefetchIndex;
use self::commands::WorkerRequest;
use self::dumping::{DUMP_AHEAD_BYTES, Dump};
use self::guard::Guard;
use self::input::Input;
use self::long_get::LongGet;
use self::long_line::LongLine;
use self::queueing::Queueing;
pub(crate) use self::table::Clients;
use self::table::Mailbox;
use self::timeouts::Timeout;
use self::unfinished::Unfinished;
use self::watching::Listener;
use crate::backlog::BacklogShare;
use crate::config::Rights;
use crate::event_loop::EventLoop;
use crate::gauges::Admission;
use crate::reactor::{Arrived, LocalWaker, Next, Readiness, Socket, Stream, Task};
use crate::registry::Entry;
use crate::signals::Stop;
use crate::watch::CloseReason;

/// A worker's event loop.
pub(crate) type WorkerLoop = EventLoop<Node, Clients>;

/// What a client may be owed before no more of its commands are taken: a turn that makes more keeps others waiting, and many
/// clients that do not read would fill the memory. A single reply may pass it.
const SLICE_OUTPUT_BYTES: usize = 256 * 1024;

/// A client. What has come from it is apart, so that a command can borrow it while the connection works.
struct Client {
    input: Input,
    connection: Connection,
}

struct Connection {
    thread: Rc<WorkerLoop>,
    socket: Socket,
    id: u64,
    /// Counts the connection, and has its place in the registry.
    admission: Admission,
    mailbox: Rc<Mailbox>,
    scanner: LineScanner,
    /// How many bytes the command at the front needs at least.
    needed: usize,
    long_get: Option<Box<LongGet>>,
    /// The command at the front waits for room for its large data block.
    queueing: Option<Queueing>,
    /// No more commands are taken; what is owed is sent, then the connection is closed.
    ending: bool,
    /// Why it ends, if it does.
    reason: CloseReason,
    mode: Mode,
    /// The client has sent the command at the front without waiting for the answer to the one before.
    batched: bool,
    /// Whether commands are taken; until then only logins are.
    logged_in: bool,
    /// The name that the client has logged in with.
    user: Option<Arc<[u8]>>,
    /// Looks at commands first, if the client may not do everything at any rate.
    guard: Option<Box<Guard>>,
    /// When the login at the front is looked at, if it has to wait.
    login_at: Option<Mono>,
    /// The SASL login that waits for the client's response, if one does.
    sasl: Option<Box<sasl::Exchange>>,
    /// When the client last sent a command, or data of one.
    heard: Mono,
    /// When it last took bytes that were waiting for it, if some are.
    last_write: Option<Mono>,
    /// What waits for it, as a part of what waits for all clients.
    unsent_share: BacklogShare,
    /// What the process is told once the connection is closed.
    shutdown: Option<Stop>,
    /// The last turn ended for want of input.
    takes_input: bool,
    /// And with nothing else under way: see `short`.
    is_resting: bool,
    /// The key of what has come, which is answered with others' at the end of the turn.
    ahead: Option<PrefetchIndex>,
    /// What has come of a request that is not whole.
    unfinished: Option<Box<Unfinished>>,
    /// What the client will have let pass next, and when.
    timeout: Option<(Mono, Timeout)>,
    /// Once it is over: how long its last bytes may take to leave.
    closes_by: Option<Mono>,
    /// What it watches, from when it does.
    listener: Option<Box<Listener>>,
}

/// What the connection is for.
#[derive(Debug)]
enum Mode {
    /// Has not said anything yet.
    Opening,
    /// Answers commands.
    Commands,
    /// The same, by the binary protocol.
    Binary,
    /// Answers commands, the next of which is a get with many keys.
    LongLine(Box<LongLine>),
    /// Watches, once all that is owed is sent.
    Watching(WatchKinds),
    /// Lists the node's items.
    Dumping(Dump),
}

/// Why no further command can be run now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stall {
    /// There is no whole command.
    Input,
    /// Earlier ones must be answered first.
    InFlight,
    /// The client must read first.
    Output,
    /// Others' large values must be received first.
    BlockBudget,
    /// Others may have their turn.
    Yield,
    /// Too many logins from the client's address have failed.
    Login,
}

/// Serves a client until either side ends it.
pub(crate) fn serve(thread: &Rc<WorkerLoop>, stream: Stream, session: Option<Session>, admission: Admission) {
    let entered = thread.reactor.register(stream, |socket, waker| {
        let socket = match session {
            Some(session) => socket.secured(session, thread.reactor.scratch()),
            None => socket,
        };
        let mut connection = Connection::new(Rc::clone(thread), socket, waker, admission);
        if connection.logged_in {
            connection.take_rights(None, Rights::default());
        }
        Box::new(Client { input: Input::default(), connection })
    });
    if let Err(error) = entered {
        tracing::warn!(%error, "cannot use the socket of a client connection");
    }
}

impl Task for Client {
    fn run(&mut self, now: Now, ready: Readiness) -> Next {
        let Self { input, connection } = self;
        connection.socket.add_readiness(ready);
        let next = connection.poll(now, input).unwrap_or_else(|error| connection.break_off(&error));
        if next == Next::Done {
            connection.leave();
        }
        next
    }
}

impl Connection {
    fn new(thread: Rc<WorkerLoop>, socket: Socket, waker: Rc<LocalWaker>, admission: Admission) -> Self {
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
            queueing: None,
            ending: false,
            reason: CloseReason::Normal,
            mode: Mode::Opening,
            batched: false,
            logged_in: clients.context.auth.is_none(),
            user: None,
            guard: None,
            login_at: None,
            sasl: None,
            heard: thread.reactor.now().mono,
            last_write: None,
            unsent_share: BacklogShare::none(&clients.context.resources.backlog),
            shutdown: None,
            takes_input: true,
            is_resting: false,
            ahead: None,
            unfinished: None,
            timeout: None,
            closes_by: None,
            listener: None,
            admission,
            thread,
        }
    }

    /// Its place in the registry.
    fn entry(&self) -> &Entry {
        self.admission.entry()
    }

    fn leave(&self) {
        let clients = &self.thread.handler;
        clients.context.watchers.publish_closed(self.id, self.entry().from(), self.close_reason());
        clients.leave(self.id);
    }

    fn poll(&mut self, now: Now, input: &mut Input) -> io::Result<Next> {
        let was_resting = std::mem::replace(&mut self.is_resting, false);
        let ahead = self.ahead.take();
        if ahead.is_some() || self.takes_input && self.socket.is_readable() {
            if ahead.is_none() {
                self.read(input)?;
            }
            if was_resting && !self.socket.has_decrypted() && !self.mailbox.has_notice() {
                if ahead.is_none() && self.looks_ahead(input) {
                    return Ok(Next::Together);
                }
                if let Some(next) = self.answer_at_once(now, input, ahead)? {
                    return Ok(next);
                }
            }
        } else if self.listener.is_some() {
            return self.listen(now);
        } else if let Some((_, timeout)) = self.timeout.filter(|(at, _)| *at <= now.mono) {
            self.end_for(now, timeout, input)?;
        }
        let mut stall = self.advance_received(now, input)?;
        if self.mailbox.has_notice() {
            if self.mailbox.take_new_limits() {
                self.renew_limits();
            } else if stall == Stall::Input && !self.ending {
                // What had arrived before the stop is still answered: a client cannot tell whether a request that is
                // dropped was done.
                self.read(input)?;
                stall = self.advance_received(now, input)?;
                self.ending |= stall == Stall::Input;
            }
        }
        let unsent = self.flush(now)?;
        self.next_wakeup(now, stall, unsent, input)
    }

    fn read(&mut self, input: &mut Input) -> io::Result<()> {
        match input.read(&mut self.socket, self.needed, &self.thread.handler.spare)? {
            Arrived::Bytes(count) => {
                self.thread.handler.traffic.count_read(count);
                self.hear_data(input);
            }
            Arrived::WouldBlock => {}
            Arrived::Eof => self.ending = true,
        }
        Ok(())
    }

    /// What the connection waits for after a turn, if it does.
    fn next_wakeup(&mut self, now: Now, stall: Stall, unsent: usize, input: &mut Input) -> io::Result<Next> {
        self.takes_input = false;
        if let Mode::Watching(kinds) = self.mode
            && unsent == 0
        {
            self.mailbox.replies.borrow_mut().rest();
            return self.subscribe(now, kinds);
        }
        if self.ending && unsent == 0 && self.long_get.is_none() && self.mailbox.replies.borrow().is_idle() {
            return self.close(now);
        }
        let continues = unsent > 0 && self.socket.is_writable()
            || stall == Stall::Yield && unsent < DUMP_AHEAD_BYTES
            || stall == Stall::Output && !self.mailbox.replies.borrow().is_full();
        if continues {
            return Ok(Next::Yield);
        }
        self.takes_input = stall == Stall::Input && !self.ending;
        if self.takes_input && self.socket.is_readable() {
            // One client with much to say must not starve this thread's others.
            return Ok(Next::Yield);
        }
        input.rest(&self.thread.handler.spare);
        self.mailbox.replies.borrow_mut().rest();
        self.note_unfinished(now, stall, input);
        self.entry().is_now(self.state(stall, unsent, input));
        self.is_resting = self.is_at_rest(stall, unsent, input);
        self.timeout = self.next_timeout(now, unsent, input);
        Ok(Next::Wait(self.timeout.map(|(at, _)| at)))
    }

    /// Runs every whole command that may start.
    fn advance(&mut self, now: Now, input: &mut Input) -> Stall {
        self.thread.handler.stopwatch.begin_slice(now.mono);
        let stall = self.advance_at(now, input);
        self.thread.handler.stopwatch.end_slice(|| self.thread.reactor.read_clock().mono);
        stall
    }

    fn advance_at(&mut self, now: Now, input: &mut Input) -> Stall {
        let allowance = self.thread.handler.context.resources.backlog.allowance(SLICE_OUTPUT_BYTES);
        self.mailbox.replies.borrow_mut().allow(allowance);
        loop {
            if self.mailbox.replies.borrow().is_full() {
                return Stall::Output;
            }
            let stalled = match self.long_get.take() {
                Some(long_get) => self.advance_long_gets(now, long_get),
                None if self.ending => Some(Stall::Input),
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
                // All that had come is dealt with: what comes next was sent later.
                self.batched &= stall != Stall::Input;
                return stall;
            }
        }
    }
}
