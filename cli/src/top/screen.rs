//! The terminal: a screen of its own while `top` runs, and the one before as soon as it does not, however it ends.
//!
//! Must not know what is drawn.

use std::io::{self, ErrorKind, Stdout, stdout};
use std::panic;
use std::sync::Once;

use ratatui::backend::CrosstermBackend;
use ratatui::crossterm::cursor::{Hide, Show};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode};
use ratatui::layout::Rect;
use ratatui::{Frame, Terminal};
use rustix::process::getpgrp;
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp};

/// The user's own screen is back when it is dropped.
pub(super) struct Screen {
    terminal: Terminal<CrosstermBackend<Stdout>>,
    is_open: bool,
}

impl Screen {
    /// Takes the terminal over.
    pub(super) fn open() -> io::Result<Self> {
        static ONCE: Once = Once::new();
        ONCE.call_once(|| {
            let previous = panic::take_hook();
            // Else the words of a panic end with the screen that they were written to.
            panic::set_hook(Box::new(move |panicked| {
                restore();
                previous(panicked);
            }));
        });
        let mut screen = Self { terminal: Terminal::new(CrosstermBackend::new(stdout()))?, is_open: false };
        screen.reopen()?;
        Ok(screen)
    }

    /// Draws what has changed; all of it, if the terminal has another size. Nothing, while a shell has the terminal.
    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        if !is_foreground() {
            self.is_open = false;
            return Ok(());
        }
        if !self.is_open {
            self.reopen()?;
        }
        match self.terminal.draw(draw).map(|_drawn| ()) {
            // Somebody has made it a terminal that does not wait: what is missing comes with the next picture.
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_open = false,
            drawn => return drawn,
        }
        Ok(())
    }

    /// Its size now.
    pub(super) fn area(&self) -> Rect {
        self.terminal.size().map(|size| Rect::new(0, 0, size.width, size.height)).unwrap_or_default()
    }

    /// Gives the terminal back until the next picture.
    pub(super) fn close(&mut self) {
        if std::mem::take(&mut self.is_open) {
            restore();
        }
    }

    /// A shell may have changed the terminal: the next picture begins anew.
    pub(super) fn invalidate(&mut self) {
        self.is_open = false;
    }

    fn reopen(&mut self) -> io::Result<()> {
        // From here on there is something to give back.
        self.is_open = true;
        // After a shell, the modes that were remembered are old. A terminal that is raw stays so: in between, Ctrl-Z would stop the
        // process with its screen open.
        if tcgetattr(stdout()).is_ok_and(|modes| modes.local_modes.contains(LocalModes::ISIG)) {
            let _ = disable_raw_mode();
        }
        enable_raw_mode()?;
        execute!(stdout(), EnterAlternateScreen, Hide)?;
        // Not by `clear`, which asks the terminal for its cursor: who reads the keys would take the answer.
        self.terminal.resize(self.area())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.close();
    }
}

/// Whether the terminal listens to this process. In the background, the first touch of its modes would stop the process.
fn is_foreground() -> bool {
    tcgetpgrp(stdout()).map_or(true, |group| group == getpgrp())
}

/// Gives the user's screen back. A terminal that is gone wants nothing.
fn restore() {
    if is_foreground() {
        let _ = execute!(stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}

/// The same for a terminal that takes no more bytes: who waits for it holds the standard output.
pub(super) fn leave_raw_mode() {
    if is_foreground() {
        let _ = disable_raw_mode();
    }
}
