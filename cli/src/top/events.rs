//! What comes from outside: keys, another size of the terminal, signals.
//!
//! Must not know what they do.

use std::io;
use std::process::exit;
use std::thread::Builder;
use std::time::Duration;

use ratatui::crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers, read};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::model::Press;
use super::screen::abandon;

/// Events that wait. Whoever types faster than a terminal draws waits too.
const QUEUE_CAPACITY: usize = 64;

/// How long a screen may take to end after a signal. A terminal that takes no more bytes would hold it for ever.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// Lines of a page up or down.
const PAGE_LINES: isize = 10;

/// See the top of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Happened {
    Pressed(Press),
    /// The terminal has another size.
    Resized,
    /// The process was stopped, and goes on.
    Continued,
    /// It is to end, by this signal.
    Terminated(i32),
}

/// Listens until the process ends. Not to be called where tokio runs: signals have a runtime of their own.
pub(super) fn listen() -> io::Result<Receiver<Happened>> {
    let (sender, receiver) = channel(QUEUE_CAPACITY);
    let keys = sender.clone();
    Builder::new().name("top-keys".to_owned()).spawn(move || read_keys(&keys))?;
    // A thread of its own: the other one may wait for the terminal.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let signals = {
        let _entered = runtime.enter();
        Signals::new()?
    };
    Builder::new().name("top-signals".to_owned()).spawn(move || runtime.block_on(signals.pass_on(&sender)))?;
    Ok(receiver)
}

/// Ends when there is nothing to read from, or nobody to tell.
fn read_keys(happened: &Sender<Happened>) {
    while let Ok(event) = read() {
        let event = match event {
            Event::Key(key) => meaning(key).map(Happened::Pressed),
            Event::Resize(..) => Some(Happened::Resized),
            _ => None,
        };
        if event.is_some_and(|event| happened.blocking_send(event).is_err()) {
            return;
        }
    }
}

/// What a key stands for.
fn meaning(key: KeyEvent) -> Option<Press> {
    if key.kind == KeyEventKind::Release {
        return None;
    }
    if key.modifiers.contains(KeyModifiers::CONTROL) {
        return match key.code {
            KeyCode::Char('c') => Some(Press::Leave),
            KeyCode::Char('z') => Some(Press::Suspend),
            _ => Some(Press::Other),
        };
    }
    Some(match key.code {
        KeyCode::Char('q') => Press::Leave,
        KeyCode::Char('?' | 'h') | KeyCode::F(1) => Press::Help,
        KeyCode::Char('r') => Press::Reverse,
        KeyCode::Char('u') => Press::Usage,
        KeyCode::Char('k') | KeyCode::Up => Press::Move(-1),
        KeyCode::Char('j') | KeyCode::Down => Press::Move(1),
        KeyCode::PageUp => Press::Move(-PAGE_LINES),
        KeyCode::PageDown | KeyCode::Char(' ') => Press::Move(PAGE_LINES),
        KeyCode::Home => Press::First,
        KeyCode::End => Press::Last,
        KeyCode::Left | KeyCode::Char('<') | KeyCode::BackTab => Press::Left,
        KeyCode::Right | KeyCode::Char('>') | KeyCode::Tab => Press::Right,
        KeyCode::Enter => Press::Enter,
        KeyCode::Esc | KeyCode::Backspace => Press::Back,
        _ => Press::Other,
    })
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
    quit: Signal,
    go_on: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            quit: signal(SignalKind::quit())?,
            go_on: signal(SignalKind::from_raw(rustix::process::Signal::CONT.as_raw()))?,
        })
    }

    async fn pass_on(mut self, happened: &Sender<Happened>) {
        let number = loop {
            tokio::select! {
                _ = self.interrupt.recv() => break SignalKind::interrupt(),
                _ = self.terminate.recv() => break SignalKind::terminate(),
                _ = self.hang_up.recv() => break SignalKind::hangup(),
                _ = self.quit.recv() => break SignalKind::quit(),
                _ = self.go_on.recv() => {
                    if happened.send(Happened::Continued).await.is_err() {
                        return;
                    }
                }
            }
        };
        let number = number.as_raw_value();
        let _ = tokio::time::timeout(LAST_WORDS, happened.send(Happened::Terminated(number))).await;
        tokio::time::sleep(LAST_WORDS).await;
        abandon();
        exit(128 + number);
    }
}
