//! Handshakes of TLS, on a thread of their own: each takes as long as hundreds of requests, and whoever is connected is served
//! first.
//!
//! When too many are under way, the oldest ends: honest clients take milliseconds. Must not know who connects, nor to what.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net;
use std::rc::Rc;
use std::thread::JoinHandle;
use std::time::Duration;

use memring_tls::{SecureStream, Session};
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::threads;

/// The most at a time.
const HANDSHAKES_MAX: usize = 1024;

/// How long one may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Handshakes that wait for the thread.
const QUEUE_MAX: usize = 1024;

/// How much the thread gives way to others (nice(2)).
const NICE: i32 = 5;

/// A connection whose handshake is over, between runtimes.
pub(crate) type Secured = (net::TcpStream, Session);

struct Job {
    stream: net::TcpStream,
    session: Session,
    done: oneshot::Sender<io::Result<Secured>>,
}

/// See the top of the file. The thread ends with it.
pub(crate) struct Handshakes {
    jobs: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Handshakes {
    pub(crate) fn start() -> io::Result<Self> {
        let (jobs, waiting) = mpsc::channel(QUEUE_MAX);
        let runtime = threads::runtime;
        let thread = threads::spawn("handshakes".to_owned(), move || match runtime() {
            Ok(runtime) => runtime.block_on(work(waiting)),
            Err(error) => tracing::error!(%error, "cannot shake hands over TLS"),
        })?;
        Ok(Self { jobs: Some(jobs), thread: Some(thread) })
    }

    /// Shakes hands on a connection.
    pub(crate) async fn shake(&self, stream: net::TcpStream, session: Session) -> io::Result<Secured> {
        let (done, outcome) = oneshot::channel();
        let Some(jobs) = &self.jobs else { return Err(io::ErrorKind::BrokenPipe.into()) };
        jobs.send(Job { stream, session, done }).await.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        outcome.await.unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
    }
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(Err(_panicked)) = self.thread.take().map(JoinHandle::join) {
            tracing::error!("the thread for TLS handshakes has failed");
        }
    }
}

async fn work(mut waiting: mpsc::Receiver<Job>) {
    // Where it may not, it works all the same.
    let _ = rustix::process::nice(NICE);
    let queue = Rc::new(Queue::default());
    while let Some(Job { stream, session, done }) = waiting.recv().await {
        let queue = Rc::clone(&queue);
        tokio::task::spawn_local(async move {
            let outcome = queue.bound(shake(stream, session)).await;
            // Whoever wanted it may be gone.
            let _ = done.send(outcome);
        });
    }
}

async fn shake(stream: net::TcpStream, session: Session) -> io::Result<Secured> {
    let stream = SecureStream::establish(TcpStream::from_std(stream)?, session).await?;
    let (stream, session) = stream.into_parts();
    Ok((stream.into_std()?, session))
}

/// Those under way, the oldest first.
#[derive(Default)]
struct Queue {
    underway: RefCell<VecDeque<(u64, Rc<Notify>)>>,
    next: Cell<u64>,
}

impl Queue {
    async fn bound(&self, shaking: impl Future<Output = io::Result<Secured>>) -> io::Result<Secured> {
        let number = self.next.replace(self.next.get() + 1);
        let gives_way = Rc::new(Notify::new());
        self.underway.borrow_mut().push_back((number, Rc::clone(&gives_way)));
        if self.underway.borrow().len() > HANDSHAKES_MAX
            && let Some((_, oldest)) = self.underway.borrow_mut().pop_front()
        {
            oldest.notify_one();
        }
        let outcome = tokio::select! {
            outcome = shaking => outcome,
            () = gives_way.notified() => Err(io::Error::other("gave way to newer TLS handshakes")),
            () = tokio::time::sleep(HANDSHAKE_TIMEOUT) => Err(io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake took too long")),
        };
        let mut underway = self.underway.borrow_mut();
        if let Ok(index) = underway.binary_search_by_key(&number, |(number, _)| *number) {
            underway.remove(index);
        }
        outcome
    }
}
