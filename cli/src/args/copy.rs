//! The `--prefix` and `--rate` flags of `import` and `export`.

use clap::{Arg, ArgMatches, value_parser};

const DEFAULT_RATE: &str = "5000";

pub(crate) fn prefix_argument(help: &'static str) -> Arg {
    Arg::new("prefix").long("prefix").value_name("TEXT").default_value("").hide_default_value(true).help(help)
}

pub(crate) fn prefix_of(matches: &ArgMatches) -> &str {
    matches.get_one::<String>("prefix").map(String::as_str).unwrap_or_default()
}

pub(crate) fn rate_argument() -> Arg {
    Arg::new("rate")
        .long("rate")
        .value_name("ITEMS")
        .default_value(DEFAULT_RATE)
        .value_parser(value_parser!(u32))
        .help("Items to copy per second; large values count as several; 0 for no limit")
}

pub(crate) fn rate_of(matches: &ArgMatches) -> u32 {
    matches.get_one("rate").copied().unwrap_or_default()
}
