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

use super::model::KeyAction;
use super::screen::leave_raw_mode;

/// Events that wait. Whoever types faster than a terminal draws waits too.
const QUEUE_CAPACITY: usize = 64;

/// How long a screen may take to end after a signal. A terminal that takes no more bytes would hold it for ever.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Lines of a page up or down.
const PAGE_LINES: isize = 10;

/// See the top of the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TerminalEvent {
    Pressed(KeyAction),
    /// The terminal has another size.
    Resized,
    /// The process was stopped, and goes on.
    Continued,
    /// It is to end, by this signal.
    Terminated(i32),
}

/// Listens until the process ends. Not to be called where tokio runs: signals have a runtime of their own.
pub(super) fn listen() -> io::Result<Receiver<TerminalEvent>> {
    let (sender, receiver) = channel(QUEUE_CAPACITY);
    let keys = sender.clone();
    Builder::new().name("top-keys".to_owned()).spawn(move || read_keys(&keys))?;
    // A thread of its own: the other one may wait for the terminal.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let signals = {
        let _entered = runtime.enter();
        Signals::new()?
    };
    Builder::new().name("top-signals".to_owned()).spawn(move || runtime.block_on(signals.forward(&sender)))?;
    Ok(receiver)
}

/// Ends when there is nothing to read from, or nobody to tell.
fn read_keys(events: &Sender<TerminalEvent>) {
    while let Ok(event) = read() {
        let event = match event {
            Event::Key(key) => key_binding(key).map(TerminalEvent::Pressed),
            Event::Resize(..) => Some(TerminalEvent::Resized),
            _ => None,
        };
        if event.is_some_and(|event| events.blocking_send(event).is_err()) {
            return;
        }
    }
}

/// What a key stands for.
fn key_binding(key: KeyEvent) -> Option<KeyAction> {
    if key.kind == KeyEventKind::Release {
        return None;
    }
    if key.modifiers.contains(KeyModifiers::CONTROL) {
        return match key.code {
            KeyCode::Char('c') => Some(KeyAction::Quit),
            KeyCode::Char('z') => Some(KeyAction::Suspend),
            _ => Some(KeyAction::Other),
        };
    }
    Some(match key.code {
        KeyCode::Char('q') => KeyAction::Quit,
        KeyCode::Char('?' | 'h') | KeyCode::F(1) => KeyAction::Help,
        KeyCode::Char('r') => KeyAction::Reverse,
        KeyCode::Char('u') => KeyAction::Usage,
        KeyCode::Char('k') | KeyCode::Up => KeyAction::Move(-1),
        KeyCode::Char('j') | KeyCode::Down => KeyAction::Move(1),
        KeyCode::PageUp => KeyAction::Move(-PAGE_LINES),
        KeyCode::PageDown | KeyCode::Char(' ') => KeyAction::Move(PAGE_LINES),
        KeyCode::Home => KeyAction::First,
        KeyCode::End => KeyAction::Last,
        KeyCode::Left | KeyCode::Char('<') | KeyCode::BackTab => KeyAction::Left,
        KeyCode::Right | KeyCode::Char('>') | KeyCode::Tab => KeyAction::Right,
        KeyCode::Enter => KeyAction::Enter,
        KeyCode::Esc | KeyCode::Backspace => KeyAction::Back,
        _ => KeyAction::Other,
    })
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
    quit: Signal,
    resume: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            quit: signal(SignalKind::quit())?,
            resume: signal(SignalKind::from_raw(rustix::process::Signal::CONT.as_raw()))?,
        })
    }

    async fn forward(mut self, events: &Sender<TerminalEvent>) {
        let number = loop {
            tokio::select! {
                _ = self.interrupt.recv() => break SignalKind::interrupt(),
                _ = self.terminate.recv() => break SignalKind::terminate(),
                _ = self.hang_up.recv() => break SignalKind::hangup(),
                _ = self.quit.recv() => break SignalKind::quit(),
                _ = self.resume.recv() => {
                    if events.send(TerminalEvent::Continued).await.is_err() {
                        return;
                    }
                }
            }
        };
        let number = number.as_raw_value();
        let _ = tokio::time::timeout(EXIT_TIMEOUT, events.send(TerminalEvent::Terminated(number))).await;
        tokio::time::sleep(EXIT_TIMEOUT).await;
        leave_raw_mode();
        exit(128 + number);
    }
}
