//! `memring set`: stores one value, from the command line or standard input.

use std::ffi::OsString;
use std::io::Read;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use memring_client::{Answer, Connection, Error, StoreVerb};
use serde_json::{Map, Value};

use crate::args::{keys, level, ttl};
use crate::output::outcome::{self, Failure};
use crate::output::{json, print};
use crate::remote::servers;

/// Part of the server's error message for a value over its size limit.
const TOO_LARGE: &str = "too large for cache";

/// The highest item size limit that a server can have (`memring serve -I`).
const VALUE_BYTES_MAX: u64 = 1024 * 1024 * 1024;

pub(crate) fn command() -> Command {
    Command::new("set")
        .about("Store a value")
        .arg(keys::one())
        .arg(
            Arg::new("value")
                .value_name("VALUE")
                .required(true)
                .allow_negative_numbers(true)
                .value_parser(value_parser!(OsString))
                .help("Value to store; - reads it from standard input"),
        )
        .arg(ttl::argument())
        .arg(
            Arg::new("flags")
                .long("flags")
                .value_name("NUMBER")
                .default_value("0")
                .value_parser(value_parser!(u32))
                .help("Client flags, which client libraries store with the value"),
        )
        .arg(level::argument())
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the key and the number of bytes"))
        .after_help(
            "Examples:\n  memring set greeting hello\n  memring set page-1 - --ttl 10m < page-1.bin\n  \
             memring set counter 41 --server memring-0:11211,memring-1:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(set(matches))
}

async fn set(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let keys = keys::from_args(matches)?;
    let key = keys.first().copied().unwrap_or_default();
    let ttl = ttl::from_args(matches)?;
    let flags = matches.get_one("flags").copied().unwrap_or_default();
    let level = level::from_args(matches)?;
    let value = match matches.get_one::<OsString>("value") {
        Some(word) if word != "-" => word.as_encoded_bytes().to_vec(),
        _ => standard_input()?,
    };
    let stored = servers::request_any(matches, async |connection| {
        let request =
            level::request(connection, level, |requests| requests.store(StoreVerb::Set, key, &value, flags, ttl));
        match request.await {
            Err(Error::Failed(message)) if message.contains(TOO_LARGE) => Ok(Err(item_bytes_max(connection).await)),
            answered => answered.map(Ok),
        }
    });
    let stored = stored.await?.map_err(|bytes_max| {
        let bytes_max = bytes_max
            .map_or_else(|| "the server's limit".to_owned(), |bytes| format!("the server's limit of {bytes} bytes"));
        let bytes = key.len() + value.len();
        Failure::Failed(format!("key and value have {bytes} bytes, more than {bytes_max} (its -I, --max-item-size)"))
    })?;
    match stored.as_slice() {
        [Answer::Stored] => {}
        other => return Err(Failure::Failed(format!("unexpected answer to set: {other:?}"))),
    }
    if json::is_enabled(matches) {
        let mut object = Map::new();
        json::put_bytes(&mut object, "key", key);
        object.insert("stored".to_owned(), true.into());
        object.insert("bytes".to_owned(), value.len().into());
        print(&json::line(Value::Object(object)));
    } else {
        print("stored\n");
    }
    Ok(ExitCode::SUCCESS)
}

/// Queries the server's item size limit. memcached reports it under the same name.
async fn item_bytes_max(connection: &mut Connection) -> Option<usize> {
    let settings = connection.stats("settings").await.ok()?;
    settings.iter().find(|(name, _)| name == "item_size_max")?.1.parse().ok()
}

fn standard_input() -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let read = std::io::stdin().take(VALUE_BYTES_MAX + 1).read_to_end(&mut value);
    read.map_err(|error| Failure::Failed(format!("standard input: {error}")))?;
    if value.len() as u64 > VALUE_BYTES_MAX {
        return Err(Failure::Failed(format!("standard input: more than {VALUE_BYTES_MAX} bytes")));
    }
    Ok(value)
}
