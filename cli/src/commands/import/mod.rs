//! `memring import`: copies the items of a running cache, or of a file, into this one.

mod file;
mod live;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgGroup, ArgMatches, Command, value_parser};
use serde_json::json;

use crate::args::copy::{prefix_argument, rate_argument};
use crate::items::counts::CopyCounts;
use crate::output::outcome::{self, FAILED};
use crate::output::{json, print};
use crate::remote::servers;
use crate::remote::side::FROM;

pub(crate) fn command() -> Command {
    Command::new("import")
        .about("Copy items from a running memcached, another cluster or a file")
        .arg(
            Arg::new("file")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("File that memring export wrote, or - for standard input"),
        )
        .arg(FROM.servers_argument(
            "Running servers to copy from: all servers of a memcached pool, or one node of another cluster",
        ))
        .args(FROM.access_arguments().map(|argument| argument.conflicts_with("file")))
        .group(ArgGroup::new("source").args(["file", "from"]).required(true))
        .arg(prefix_argument("Copy only keys that start with this prefix"))
        .arg(rate_argument())
        .arg(
            Arg::new("state")
                .long("state")
                .value_name("FILE")
                .default_value("memring-import.json")
                .value_parser(value_parser!(PathBuf))
                .help("With --from: file that records the progress, so that an interrupted import can resume"),
        )
        .arg(
            Arg::new("partial")
                .long("partial")
                .action(ArgAction::SetTrue)
                .conflicts_with("from")
                .help("If the file is corrupt, import the intact items that precede the corruption"),
        )
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with the item counts"))
        .after_help(
            "Items keep their flags and their time to live. A key that already has a value is not overwritten. If\n\
             an import from running servers is interrupted, run the same command again in the same directory to\n\
             resume it. The exit code is 1 if an item was rejected.\n\n\
             The last line shows how many items were copied, were already there, disappeared in the meantime, or\n\
             were rejected. The reasons for rejections go to standard error; the most common is a value larger than\n\
             the nodes' -I. If the target cache evicts items, the command prints a warning, but the exit code stays\n\
             0. The options without from- and the environment variables apply to the target.\n\n\
             With --from, a memcached server must be version 1.6 or newer and able to list its keys, which -X, -S\n\
             and -B binary prevent. If its LRU crawler is disabled, send it lru_crawler enable. The command retries\n\
             for two minutes if the crawler is busy, and for 30 seconds if a server is restarting or has reached a\n\
             connection or rate limit. For --rate, every 8 KB of a value count as one item.\n\n\
             The command lists the keys twice, to find those that were stored during the copy. It does not copy\n\
             changed values again. It keeps the list in FILE.keys, next to the --state file, and removes both files\n\
             at the end. If several servers hold a key, it is copied only if their values and flags are equal,\n\
             because memcached does not report which is newer. The number of skipped keys goes to standard error,\n\
             and --json reports it as conflicting.\n\n\
             Reads count as gets in the source cache, but do not mark the items as recently used. Keys can contain\n\
             any bytes. Keys longer than 186 bytes that contain a space, line feed or NUL need the binary protocol\n\
             on both sides, and reading them does mark them as used.\n\n\
             A file is validated first. If it is corrupt or truncated, nothing is imported without --partial.\n\
             Expired items are skipped. A pipe cannot be validated in advance: each item is stored once its\n\
             checksum is verified, so the items before the corruption remain, and the exit code is 1.\n\n\
             Examples:\n  memring import --from old-cache\n  memring import --from mc-1:11211,mc-2:11211 --server memring-0 --rate 20000\n  \
             memring import items.memring --prefix session:\n  rclone cat s3:backups/items.memring | memring import -",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(async {
        match (FROM.servers(matches)?, matches.get_one::<PathBuf>("file")) {
            (Some(from), _) => live::import(matches, from).await,
            (None, path) => file::import(matches, path.map_or(Path::new(""), PathBuf::as_path)).await,
        }
    })
}

fn report(counts: &CopyCounts, as_json: bool, is_complete: bool) -> ExitCode {
    if as_json {
        let CopyCounts { copied, already_there, gone, conflicting, refused } = counts;
        let object = json!({
            "copied": copied, "already_there": already_there, "gone": gone, "conflicting": conflicting, "refused": refused,
        });
        print(&format!("{object}\n"));
    } else {
        print(&format!("{}\n", counts.line()));
    }
    counts.reasons().for_each(|reason| outcome::print_error(&reason));
    if is_complete && counts.refusals() == 0 { ExitCode::SUCCESS } else { ExitCode::from(FAILED) }
}
