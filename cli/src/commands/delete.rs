//! `memring delete`: removes keys.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use memring_client::Answer;
use serde_json::{Map, Value, json};

use crate::args::{keys, level};
use crate::output::outcome::{self, FAILED, Failure};
use crate::output::{json, print, print_stderr};
use crate::remote::servers;

pub(crate) fn command() -> Command {
    Command::new("delete")
        .about("Delete keys")
        .arg(keys::several())
        .arg(level::argument())
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the keys in the given order, and whether each existed"))
        .after_help(
            "The exit code is 1 if a key did not exist. The other keys are still deleted.\n\n\
             Examples:\n  memring delete greeting\n  memring delete user:1 user:2 --server memring-0:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(delete(matches))
}

async fn delete(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let keys = keys::from_args(matches)?;
    let level = level::from_args(matches)?;
    let answers = servers::request_any(matches, async |connection| {
        level::request(connection, level, |requests| keys.iter().try_for_each(|key| requests.delete(key))).await
    });
    let deleted: Vec<bool> = answers.await?.iter().map(|answer| *answer == Answer::Deleted).collect();
    if json::is_enabled(matches) {
        let shown: Vec<Value> = keys
            .iter()
            .zip(&deleted)
            .map(|(key, deleted)| {
                let mut object = Map::new();
                json::put_bytes(&mut object, "key", key);
                object.insert("deleted".to_owned(), (*deleted).into());
                Value::Object(object)
            })
            .collect();
        print(&json::line(json!({ "keys": shown })));
    } else {
        let lines = keys.iter().zip(&deleted).filter(|(_, deleted)| **deleted);
        print(&lines.map(|(key, _)| format!("{} deleted\n", keys::escaped(key))).collect::<String>());
    }
    let mut code = ExitCode::SUCCESS;
    for (key, _) in keys.iter().zip(&deleted).filter(|(_, deleted)| !**deleted) {
        print_stderr(format_args!("memring: {}: not found\n", keys::escaped(key)));
        code = ExitCode::from(FAILED);
    }
    Ok(code)
}
