//! The `--ttl` flag.

use clap::{Arg, ArgMatches};
use memring_daemon::config;

use crate::output::outcome::Failure;

/// The longest TTL: memcached interprets more than 30 days as a Unix time.
const TTL_MAX_S: u64 = 30 * 24 * 60 * 60;

const TTL: &str = "ttl";

pub(crate) fn argument() -> Arg {
    Arg::new(TTL)
        .long(TTL)
        .value_name("TIME")
        .help("Time until the key expires, such as 90, 5m or 1d; at most 30d [never]")
}

/// Parses `--ttl` into an exptime in seconds; 0 means that the item never expires.
pub(crate) fn from_args(matches: &ArgMatches) -> Result<i32, Failure> {
    matches.get_one::<String>(TTL).map_or(Ok(0), |text| ttl(text))
}

fn ttl(text: &str) -> Result<i32, Failure> {
    let invalid = |why: &str| Failure::Usage(format!("--ttl {text}: {why}"));
    let time = config::duration(text).map_err(|why| invalid(&why))?;
    let seconds = i32::try_from(time.as_secs()).ok().filter(|seconds| (1..=TTL_MAX_S as i32).contains(seconds));
    match seconds {
        Some(seconds) if time.subsec_nanos() == 0 => Ok(seconds),
        _ => Err(invalid("expected whole seconds, from 1s to 720h")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_is_whole_seconds_up_to_thirty_days() {
        for (text, seconds) in [
            ("1s", Some(1)),
            ("10m", Some(600)),
            ("720h", Some(2_592_000)),
            ("721h", None),
            ("0s", None),
            ("1500ms", None),
            ("soon", None),
        ] {
            assert_eq!(ttl(text).ok(), seconds, "{text}");
        }
    }
}
