//! Switches the terminal to the alternate screen while `top` runs, and restores it however the process exits.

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

/// The terminal in raw mode on the alternate screen. Dropping it restores the user's screen.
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
            // Otherwise the panic message would vanish with the alternate screen.
            panic::set_hook(Box::new(move |panicked| {
                restore();
                previous(panicked);
            }));
        });
        let mut screen = Self { terminal: Terminal::new(CrosstermBackend::new(stdout()))?, is_open: false };
        screen.reopen()?;
        Ok(screen)
    }

    /// Draws a frame: only the changes, unless the terminal was resized. Does nothing while the process is in the
    /// background.
    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Frame<'_>)) -> io::Result<()> {
        if !is_foreground() {
            self.is_open = false;
            return Ok(());
        }
        if !self.is_open {
            self.reopen()?;
        }
        match self.terminal.draw(draw).map(|_drawn| ()) {
            // Another process has made the terminal non-blocking. The next frame redraws everything.
            Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_open = false,
            drawn => return drawn,
        }
        Ok(())
    }

    pub(super) fn area(&self) -> Rect {
        self.terminal.size().map(|size| Rect::new(0, 0, size.width, size.height)).unwrap_or_default()
    }

    /// Restores the terminal until the next frame is drawn.
    pub(super) fn close(&mut self) {
        if std::mem::take(&mut self.is_open) {
            restore();
        }
    }

    /// Makes the next frame set up the terminal again, because a shell may have changed it.
    pub(super) fn invalidate(&mut self) {
        self.is_open = false;
    }

    fn reopen(&mut self) -> io::Result<()> {
        // Set this first, so that `close` restores the terminal even if a step below fails.
        self.is_open = true;
        // After a shell has used the terminal, crossterm's saved modes are stale. A terminal that is still raw is left
        // so: in between, Ctrl-Z would stop the process with its screen open.
        if tcgetattr(stdout()).is_ok_and(|modes| modes.local_modes.contains(LocalModes::ISIG)) {
            let _ = disable_raw_mode();
        }
        enable_raw_mode()?;
        execute!(stdout(), EnterAlternateScreen, Hide)?;
        // `clear` would query the cursor position, and the key reader thread would consume the reply.
        self.terminal.resize(self.area())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.close();
    }
}

/// Whether this process is in the terminal's foreground group. In the background, changing its modes would stop the
/// process.
fn is_foreground() -> bool {
    tcgetpgrp(stdout()).map_or(true, |group| group == getpgrp())
}

/// Restores the user's screen. Errors are ignored, because the terminal may be gone.
fn restore() {
    if is_foreground() {
        let _ = execute!(stdout(), Show, LeaveAlternateScreen);
        let _ = disable_raw_mode();
    }
}

/// Restores only the terminal's modes, for when a blocked write holds the lock on standard output.
pub(super) fn leave_raw_mode() {
    if is_foreground() {
        let _ = disable_raw_mode();
    }
}
