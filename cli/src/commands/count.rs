//! `memring incr` and `memring decr`: change a numeric value.

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use memring_client::{Answer, Direction};
use serde_json::{Map, Value};

use crate::args::{keys, level};
use crate::output::outcome::{self, Failure};
use crate::output::{json, print};
use crate::remote::servers;

pub(crate) fn increase() -> Command {
    command("incr", "Increment a counter").after_help(
        "The value must be an unsigned decimal integer, such as memring set counter 41 stores. It wraps around to 0\n\
         after 2^64 - 1. The exit code is 1 if the key does not exist.\n\n\
         Examples:\n  memring incr counter\n  memring incr counter 10 --server memring-0:11211",
    )
}

pub(crate) fn decrease() -> Command {
    command("decr", "Decrement a counter").after_help(
        "The command works like memring incr, but the value does not go below 0.\n\n\
         Examples:\n  memring decr counter\n  memring decr counter 10 --server memring-0:11211",
    )
}

fn command(name: &'static str, about: &'static str) -> Command {
    let by = Arg::new("by").value_name("BY").default_value("1").value_parser(value_parser!(u64));
    Command::new(name)
        .about(about)
        .arg(keys::one())
        .arg(by.help("Amount"))
        .arg(level::argument())
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the key and the new value"))
}

pub(crate) fn run(direction: Direction, matches: &ArgMatches) -> ExitCode {
    outcome::block_on(count(direction, matches))
}

async fn count(direction: Direction, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let keys = keys::from_args(matches)?;
    let key = keys.first().copied().unwrap_or_default();
    let (by, level) = (matches.get_one("by").copied().unwrap_or(1), level::from_args(matches)?);
    let answers = servers::request_any(matches, async |connection| {
        level::request(connection, level, |requests| requests.arithmetic(direction, key, by)).await
    });
    let number = match answers.await?.as_slice() {
        [Answer::Number(number)] => *number,
        [Answer::NotFound] => return Err(Failure::Failed(format!("{}: not found", keys::escaped(key)))),
        other => return Err(Failure::Failed(format!("unexpected answer: {other:?}"))),
    };
    if json::is_enabled(matches) {
        let mut object = Map::new();
        json::put_bytes(&mut object, "key", key);
        object.insert("value".to_owned(), number.into());
        print(&json::line(Value::Object(object)));
    } else {
        print(&format!("{number}\n"));
    }
    Ok(ExitCode::SUCCESS)
}
