//! One thread's sockets, tasks and times: a single wait serves them all.
//!
//! A [`Task`] owns a socket. It runs when that is ready, when somebody has woken it, or at its time; it does what can be done
//! at once, and never waits. A task that is run in vain must take no harm, so that nothing here has to count exactly.
//!
//! It waits by epoll, or has a ring: then io_uring waits, receives and sends, and epoll is left with calls from other
//! threads. Must not know what tasks do.

mod registration;
mod socket;
mod tasks;
mod tls;
mod waker;

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use memring_engine::now::{Mono, Now};
use memring_uring::{Ring, RingEvent};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

use self::registration::Registration;
pub(crate) use self::socket::{RawStream, ReadResult, Readiness, Socket};
use self::tasks::Tasks;
use self::tls::TlsBuffers;
use self::waker::RunQueue;
pub(crate) use self::waker::{LocalWaker, ThreadWaker};
use crate::clock::Clock;

/// Sockets that one turn serves at most, before it looks at what is due.
const EVENTS_MAX: usize = 256;

/// More tasks do not run together: what they hold meanwhile is not little.
const DEFERRED_MAX: usize = 32;

/// So many sockets that are ready at once are a crowd.
const BUSY_SOCKETS_MIN: usize = 4;

/// The token of what other threads wake this one by.
const REMOTE: Token = Token(usize::MAX);

/// What a thread's reactor runs.
pub(crate) trait Task {
    /// Does what can be done at once.
    fn run(&mut self, now: Now, ready: Readiness) -> Schedule;
}

/// When a task is to run again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Schedule {
    /// When its socket is ready or it is woken, and at this time at the latest.
    Wait(Option<Mono>),
    /// Once others have had their turn.
    Yield,
    /// At the end of this turn, with all others that say so.
    Defer,
    /// Never: it is over.
    Done,
}

/// What a reactor waits with. It is made before the thread, so that others can wake that.
pub(crate) struct Poller {
    poll: Poll,
    remote: Arc<ThreadWaker>,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let remote = Arc::new(ThreadWaker::new(mio::Waker::new(poll.registry(), REMOTE)?));
        Ok(Self { poll, remote })
    }

    /// How other threads wake this one.
    pub(crate) fn remote(&self) -> &Arc<ThreadWaker> {
        &self.remote
    }
}

/// See the top of the file.
pub(crate) struct Reactor {
    clock: Clock,
    now: Cell<Now>,
    // Dropped before the descriptor that it watches.
    uring: OnceCell<Rc<RefCell<Ring>>>,
    poll: RefCell<Poll>,
    events: RefCell<Events>,
    /// Whether several sockets are ready in this turn.
    is_busy: Cell<bool>,
    /// Tasks that run at its end.
    deferred: RefCell<Vec<usize>>,
    tasks: RefCell<Tasks>,
    run_queue: Rc<RunQueue>,
    remote: Arc<ThreadWaker>,
    /// For secure sockets.
    scratch: Rc<TlsBuffers>,
}

impl Reactor {
    pub(crate) fn new(poller: Poller, clock: Clock) -> Self {
        let Poller { poll, remote } = poller;
        Self {
            clock,
            now: Cell::new(clock.now()),
            uring: OnceCell::new(),
            poll: RefCell::new(poll),
            events: RefCell::new(Events::with_capacity(EVENTS_MAX)),
            is_busy: Cell::new(false),
            deferred: RefCell::default(),
            tasks: RefCell::default(),
            run_queue: Rc::default(),
            remote,
            scratch: Rc::new(TlsBuffers::new()),
        }
    }

    /// Has io_uring work for the sockets that are entered from now on, on this thread alone. An error if the system does not allow it.
    pub(crate) fn enable_uring(&self) -> io::Result<()> {
        let uring = Ring::new(&*self.poll.borrow())?;
        self.uring.get_or_init(|| Rc::new(RefCell::new(uring)));
        Ok(())
    }

    /// Whether the kernel reports this reactor's waits as iowait.
    pub(crate) fn counts_as_iowait(&self) -> bool {
        self.uring.get().is_some_and(|uring| uring.borrow().counts_as_iowait())
    }

    /// The time of this turn.
    pub(crate) fn now(&self) -> Now {
        self.now.get()
    }

    /// Whether [`Next::Together`] is worth saying.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.get()
    }

    /// The time, for whoever has done much since the turn began.
    pub(crate) fn read_clock(&self) -> Now {
        let now = self.clock.now();
        self.now.set(now);
        now
    }

    /// Has a task run whenever this socket is ready, and once at the beginning. The task has the socket [begin](Socket::begin).
    pub(crate) fn register(
        &self,
        stream: RawStream,
        task: impl FnOnce(Socket, Rc<LocalWaker>) -> Box<dyn Task>,
    ) -> io::Result<()> {
        let waker = self.tasks.borrow_mut().reserve(|index| LocalWaker::new(index, &self.run_queue, &self.remote));
        let index = waker.index();
        let socket = if let Some(uring) = self.uring.get() {
            Socket::registered(Registration::new(uring, index, &stream), stream)
        } else {
            let interests = Interest::READABLE | Interest::WRITABLE;
            let source = &mut SourceFd(&stream.as_fd().as_raw_fd());
            if let Err(error) = self.poll.borrow().registry().register(source, Token(index), interests) {
                self.tasks.borrow_mut().free(index);
                return Err(error);
            }
            Socket::new(stream)
        };
        waker.wake();
        let task = task(socket, waker);
        self.tasks.borrow_mut().fill(index, task);
        Ok(())
    }

    /// Waits until there is something to do, or for this time, and lets every task run that has something to do.
    pub(crate) fn run_once(&self, until: Mono) -> io::Result<()> {
        let wait = if self.run_queue.is_empty() {
            until.min(self.tasks.borrow().next_deadline()).since(self.now.get().mono)
        } else {
            Duration::ZERO
        };
        match self.uring.get() {
            Some(uring) => self.poll_uring(uring, wait)?,
            None => self.poll_epoll(wait)?,
        }
        if self.is_busy.replace(false) {
            self.run_deferred();
        }
        while let Some(index) = self.next_due() {
            self.run(index, Readiness::NOTHING);
        }
        // Whoever is woken from here on, and whoever has more to do, waits until others have been looked at.
        for _ in 0..self.run_queue.len() {
            if let Some(index) = self.run_queue.next() {
                self.run(index, Readiness::NOTHING);
            }
        }
        Ok(())
    }

    fn poll_epoll(&self, wait: Duration) -> io::Result<()> {
        let mut events = self.events.borrow_mut();
        if let Err(error) = self.poll.borrow_mut().poll(&mut events, Some(wait))
            && error.kind() != io::ErrorKind::Interrupted
        {
            return Err(error);
        }
        self.read_clock();
        self.is_busy.set(self.is_busy.get() || events.iter().count() >= BUSY_SOCKETS_MIN);
        for event in events.iter() {
            match event.token() {
                REMOTE => self.remote.take_woken().into_iter().for_each(|index| self.run(index, Readiness::NOTHING)),
                Token(index) => self.run(index, Readiness::of(event)),
            }
        }
        Ok(())
    }

    fn poll_uring(&self, uring: &RefCell<Ring>, wait: Duration) -> io::Result<()> {
        self.is_busy.set(uring.borrow_mut().wait(wait)? >= BUSY_SOCKETS_MIN);
        self.read_clock();
        loop {
            // In a statement of its own: the task uses the ring.
            let event = uring.borrow_mut().next_event();
            match event {
                None => return Ok(()),
                Some(RingEvent::Others) => self.poll_epoll(Duration::ZERO)?,
                Some(RingEvent::Writable(index)) => self.run(index, Readiness::WRITE),
                Some(RingEvent::Readable(index)) => {
                    self.run(index, Readiness::READ);
                    uring.borrow_mut().hold(index);
                }
            }
        }
    }

    fn run_deferred(&self) {
        let mut deferred = self.deferred.take();
        deferred.drain(..).for_each(|index| self.run(index, Readiness::NOTHING));
        // Kept for its memory.
        self.deferred.replace(deferred);
    }

    /// Whether the next turn will find something to do without waiting.
    pub(crate) fn has_more(&self) -> bool {
        !self.run_queue.is_empty() || self.events.borrow().iter().count() == EVENTS_MAX
    }

    /// When the next turn must be at the latest.
    pub(crate) fn next_deadline(&self) -> Mono {
        self.tasks.borrow().next_deadline()
    }

    /// Ends all tasks.
    pub(crate) fn drop_tasks(&self) {
        // In a statement of its own: what a task owns may wake others as it goes.
        let tasks = self.tasks.take();
        drop(tasks);
    }

    /// What other threads wake this one by.
    pub(crate) fn remote(&self) -> &Arc<ThreadWaker> {
        &self.remote
    }

    /// What [`Socket::secured`] needs.
    pub(crate) fn scratch(&self) -> &Rc<TlsBuffers> {
        &self.scratch
    }

    /// What is said on this thread to whoever turns the reactor as a guest.
    pub(crate) fn run_queue(&self) -> &RunQueue {
        &self.run_queue
    }

    fn next_due(&self) -> Option<usize> {
        let now = self.now.get().mono;
        let mut tasks = self.tasks.borrow_mut();
        if tasks.next_deadline() > now { None } else { tasks.take_due() }
    }

    #[inline(always)]
    fn run(&self, index: usize, ready: Readiness) {
        // In a statement of its own: a task may enter others.
        let task = self.tasks.borrow_mut().take(index);
        let Some(mut task) = task else { return };
        let next = task.run(self.now.get(), ready);
        let mut tasks = self.tasks.borrow_mut();
        match next {
            Schedule::Wait(deadline) => {
                tasks.put_back(index, task, deadline);
            }
            Schedule::Yield => tasks.put_back(index, task, None).wake(),
            Schedule::Defer => {
                tasks.put_back(index, task, None);
                drop(tasks);
                self.deferred.borrow_mut().push(index);
                if self.deferred.borrow().len() == DEFERRED_MAX {
                    self.run_deferred();
                }
            }
            Schedule::Done => {
                tasks.free(index);
                drop(tasks);
                drop(task);
            }
        }
    }
}

impl AsRawFd for Reactor {
    /// Readable when a turn would find something to do.
    fn as_raw_fd(&self) -> RawFd {
        self.poll.borrow().as_raw_fd()
    }
}

#[cfg(test)]
mod tests;
