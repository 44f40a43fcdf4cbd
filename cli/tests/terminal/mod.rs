//! A terminal with a program in it: what it shows, what is typed, and whether it is left as it was found.

use std::cell::RefCell;
use std::fs::File;
use std::io::{Read, Write};
use std::num::NonZeroU16;
use std::process::Command;

use rustix::io::ioctl_fionbio;
use rustix::pty::{OpenptFlags, grantpt, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use vt100::{Color, Parser, Screen};

use crate::real::{Process, copy_environment, eventually};

/// A pseudo-terminal that runs a program, which is killed on drop.
pub(crate) struct Terminal {
    /// Our end of it.
    end: File,
    shown: RefCell<Parser>,
    pub(crate) process: Process,
}

fn size(number: u16) -> NonZeroU16 {
    NonZeroU16::new(number).expect("a size")
}

impl Terminal {
    pub(crate) fn run(command: &Command, columns: u16, lines: u16) -> Self {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let end = openpt(flags).expect("a terminal");
        grantpt(&end).and_then(|()| unlockpt(&end)).expect("it can be opened");
        let other = ioctl_tiocgptpeer(&end, flags).expect("its other end");
        ioctl_fionbio(&end, true).expect("a terminal");
        let [input, output] = [(); 2].map(|()| other.try_clone().expect("one more"));
        // It belongs to a session of its own, as a login's does: so Ctrl-Z and another size reach the program.
        let mut session = Command::new("setsid");
        session.arg("--ctty").arg(command.get_program()).args(command.get_args());
        session.env("TERM", "xterm-256color").env_remove("LINES").env_remove("COLUMNS");
        copy_environment(command, &mut session);
        // Before the start: a program that draws once would find no size.
        tcsetwinsize(&end, Winsize { ws_row: lines, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).expect("a terminal");
        Self {
            end: end.into(),
            shown: RefCell::new(Parser::new(size(lines), size(columns), 0)),
            process: Process::start(session.stdin(input).stdout(output).stderr(other)),
        }
    }

    pub(crate) fn resize(&self, columns: u16, lines: u16) {
        self.shown.borrow_mut().set_size(size(lines), size(columns));
        let size = Winsize { ws_row: lines, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&self.end, size).expect("a terminal");
    }

    pub(crate) fn press(&self, keys: &str) {
        (&self.end).write_all(keys.as_bytes()).expect("typed");
    }

    /// What it shows now.
    pub(crate) fn look<T>(&self, at: impl FnOnce(&Screen) -> T) -> T {
        let (mut shown, mut bytes) = (self.shown.borrow_mut(), [0; 4096]);
        // Nothing more for now, or for good, when the program has ended.
        while let Ok(read @ 1..) = (&self.end).read(&mut bytes) {
            shown.process(&bytes[..read]);
        }
        at(shown.screen())
    }

    pub(crate) fn text(&self) -> String {
        self.look(Screen::contents)
    }

    /// Waits until it shows all of these, and returns what it shows.
    #[track_caller]
    pub(crate) fn shows(&self, wanted: &[&str]) -> String {
        self.shows_so(&format!("{wanted:?}"), |text| wanted.iter().all(|words| text.contains(words)))
    }

    /// Waits until what it shows is so.
    #[track_caller]
    pub(crate) fn shows_so(&self, what: &str, is_so: impl Fn(&str) -> bool) -> String {
        let last = RefCell::new(String::new());
        let said = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            eventually(what, || {
                *last.borrow_mut() = self.text();
                is_so(&last.borrow()).then(|| last.borrow().clone())
            })
        }));
        said.unwrap_or_else(|_late| panic!("{what} is not there:\n{}", last.borrow()))
    }

    /// Whether it shows the screen of before, with a cursor, and echoes what is typed.
    pub(crate) fn is_as_before(&self) -> bool {
        let modes = tcgetattr(&self.end).expect("a terminal").local_modes;
        let is_plain = modes.contains(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        is_plain && self.look(|screen| !screen.alternate_screen() && !screen.hide_cursor())
    }

    pub(crate) fn has_colours(&self) -> bool {
        self.look(|screen| {
            let (lines, columns) = screen.size();
            let cells = (0..lines.get()).flat_map(|line| (0..columns.get()).map(move |column| (line, column)));
            let mut cells = cells.filter_map(|(line, column)| screen.cell(line, column));
            cells.any(|cell| (cell.fgcolor(), cell.bgcolor()) != (Color::Default, Color::Default))
        })
    }

    /// The exit code, when the program has ended.
    pub(crate) fn ended(&mut self) -> Option<i32> {
        self.process.0.wait().expect("it ends").code()
    }
}
