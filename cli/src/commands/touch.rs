//! `memring touch`: gives keys a new time to live.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use memring_client::Answer;
use serde_json::{Map, Value, json};

use crate::args::{keys, level, ttl};
use crate::output::outcome::{self, FAILED, Failure};
use crate::output::{json, print};
use crate::remote::servers;

pub(crate) fn command() -> Command {
    Command::new("touch")
        .about("Set a new time to live for keys")
        .arg(keys::several())
        .arg(ttl::argument())
        .arg(level::argument())
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the keys in the given order, and whether each existed"))
        .after_help(
            "The TTL counts from now. The exit code is 1 if a key did not exist. The other keys are still touched.\n\n\
             Examples:\n  memring touch greeting --ttl 10m\n  memring touch user:1 user:2 --server memring-0:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(touch(matches))
}

async fn touch(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let (keys, ttl, level) = (keys::from_args(matches)?, ttl::from_args(matches)?, level::from_args(matches)?);
    let answers = servers::request_any(matches, async |connection| {
        level::request(connection, level, |requests| keys.iter().try_for_each(|key| requests.touch(key, ttl))).await
    });
    let touched: Vec<bool> = answers.await?.iter().map(|answer| *answer == Answer::Touched).collect();
    let results = || keys.iter().zip(&touched);
    if json::is_enabled(matches) {
        let shown = results().map(|(key, touched)| {
            let mut object = Map::new();
            json::put_bytes(&mut object, "key", key);
            object.insert("touched".to_owned(), (*touched).into());
            Value::Object(object)
        });
        print(&json::line(json!({ "keys": shown.collect::<Vec<_>>() })));
    } else {
        let lines =
            results().filter(|(_, touched)| **touched).map(|(key, _)| format!("{} touched\n", keys::escaped(key)));
        print(&lines.collect::<String>());
    }
    let mut code = ExitCode::SUCCESS;
    for (key, _) in results().filter(|(_, touched)| !**touched) {
        outcome::print_error(&format!("{}: not found", keys::escaped(key)));
        code = ExitCode::from(FAILED);
    }
    Ok(code)
}
