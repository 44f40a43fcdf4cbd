//! `memring ring`: how evenly a ring is divided, and which members a key belongs on and why.
//!
//! It places keys with the same code as the servers (`memring_client::Ring`).

mod evenness;
mod owners;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use memring_client::{MemberState, Ring};

use self::evenness::Evenness;
use self::owners::Owners;
use crate::args::keys;
use crate::output::outcome::{self, Failure};
use crate::output::{json, print};
use crate::remote::servers;

pub(crate) fn command() -> Command {
    Command::new("ring")
        .about("Show how the ring distributes the data, or which nodes are the replicas of a key")
        .arg(
            Arg::new(keys::KEY)
                .value_name("KEY")
                .value_parser(value_parser!(OsString))
                .help("Show the replicas for this key in ring order, whether it exists or not [the shares of all members]"),
        )
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the shares of all members, or the replicas of the key"))
        .after_help(
            "A member's fair share depends on its weight. Replicas are placed in distinct zones if possible, so a\n\
             small zone can hold as many copies as a large one. If the number of members does not exceed the\n\
             replication factor, every member holds all data, and only the first replicas show the distribution.\n\n\
             Examples:\n  memring ring\n  memring ring greeting\n  memring ring user:17 --server memring-0:11211 --json",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(ring(matches))
}

async fn ring(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let keys = keys::from_args(matches)?;
    let ring_info = servers::request_any(matches, async |connection| connection.ring().await).await?;
    let Some(ring_info) = ring_info else { return Err(Failure::Failed("the node is in no ring yet".to_owned())) };
    let ring = Ring::of(ring_info, None);
    let as_json = json::is_enabled(matches);
    let paint = Painter::for_stdout();
    print(&match keys.first() {
        Some(key) => {
            let owners = Owners::new(&ring, key);
            if as_json { owners.json() } else { owners.text(paint) }
        }
        None => {
            let evenness = Evenness::new(&ring);
            if as_json { evenness.json() } else { evenness.text(paint) }
        }
    });
    Ok(ExitCode::SUCCESS)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Painter {
    on: bool,
}

impl Painter {
    /// Enables colours on a terminal, unless `NO_COLOR` is set (no-color.org).
    fn for_stdout() -> Self {
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|text| !text.is_empty());
        Self { on: std::io::stdout().is_terminal() && !no_color }
    }

    fn yellow(self, text: &str) -> String {
        self.coloured("33", text)
    }

    fn red(self, text: &str) -> String {
        self.coloured("31", text)
    }

    fn state(self, state: MemberState, text: &str) -> String {
        match state {
            MemberState::Alive => text.to_owned(),
            MemberState::Failed => self.red(text),
            MemberState::Suspect | MemberState::Restarting | MemberState::Unknown => self.yellow(text),
        }
    }

    fn coloured(self, code: &str, text: &str) -> String {
        if self.on { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use memring_client::{Ring, read_ring_text};

    use super::Painter;

    pub(super) const PLAIN: Painter = Painter { on: false };
    pub(super) const COLOURED: Painter = Painter { on: true };

    /// A ring of members as `name zone weight status state synced`, with so many copies.
    pub(super) fn ring(replicas: usize, members: &[&str]) -> Ring {
        let mut text = format!("1\nring id=00000000000000ab epoch=7 replicas={replicas} vnodes=256 cluster=memring\n");
        for (number, member) in members.iter().enumerate() {
            let message: Vec<&str> = member.split(' ').collect();
            let [name, zone, weight, status, state, synced] = message[..] else { panic!("{member}") };
            text += &format!(
                "member name={name} slot={} zone={} weight={weight} standing={status} client=10.0.0.{number}:11211 \
                 state={state} synced={synced}\n",
                number + 1,
                zone.trim_matches('-'),
            );
        }
        Ring::of(read_ring_text(text.as_bytes()).expect("legal").expect("a ring"), None)
    }

    #[test]
    fn colours_are_for_terminals() {
        assert_eq!((PLAIN.red("x"), COLOURED.red("x")), ("x".to_owned(), "\x1b[31mx\x1b[0m".to_owned()));
    }
}
