//! Delivers key presses, terminal resizes and signals to the event loop of `top`.

use std::io;
use std::process::exit;
use std::thread::Builder;
use std::time::Duration;

use ratatui::crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers, read};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::model::KeyAction;
use super::screen::leave_raw_mode;

/// The capacity of the event queue. The key reader blocks while it is full.
const QUEUE_CAPACITY: usize = 64;

/// How long the event loop may take to exit after a signal. A terminal that accepts no more output would block it
/// forever.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

const PAGE_LINES: isize = 10;

/// An input for the event loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TerminalEvent {
    Pressed(KeyAction),
    Resized,
    /// The process has resumed after being stopped (SIGCONT).
    Continued,
    /// This signal requests that the process exit.
    Terminated(i32),
}

/// Starts the threads that produce events. Call it outside a tokio runtime, because it creates one for the signals.
pub(super) fn listen() -> io::Result<Receiver<TerminalEvent>> {
    let (sender, receiver) = channel(QUEUE_CAPACITY);
    let keys = sender.clone();
    Builder::new().name("top-keys".to_owned()).spawn(move || read_keys(&keys))?;
    // Signals need their own thread, because the main thread may block on the terminal.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let signals = {
        let _entered = runtime.enter();
        Signals::new()?
    };
    Builder::new().name("top-signals".to_owned()).spawn(move || runtime.block_on(signals.forward(&sender)))?;
    Ok(receiver)
}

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
