//! The `--level` flag sets the consistency level: how many replicas a read or write waits for (docs/consistency.md).

use clap::{Arg, ArgMatches};
use memring_client::{Answer, Connection, Error, Level, Pipeline};

use crate::output::outcome::Failure;

const LEVEL: &str = "level";

pub(crate) fn argument() -> Arg {
    Arg::new(LEVEL)
        .long(LEVEL)
        .value_name("LEVEL")
        .help("Consistency level: one, quorum, all or a number; memcached ignores it [level of the node]")
}

pub(crate) fn from_args(matches: &ArgMatches) -> Result<Option<Level>, Failure> {
    let Some(text) = matches.get_one::<String>(LEVEL) else { return Ok(None) };
    text.parse().map(Some).map_err(|error| Failure::Usage(format!("--level {text}: {error}")))
}

/// Sends the requests that `add` builds at `level`, and returns their answers in order. The first refused or failed
/// request becomes the error.
pub(crate) async fn request(
    connection: &mut Connection,
    level: Option<Level>,
    add: impl FnOnce(&mut Pipeline) -> Result<(), Error>,
) -> Result<Vec<Answer>, Error> {
    let mut requests = Pipeline::new();
    requests.set_level(level);
    add(&mut requests)?;
    let answers = connection.run(&requests).await?.into_iter().map(|answer| match answer {
        Answer::Refused(message) => Err(Error::Refused(message)),
        Answer::Failed(message) => Err(Error::Failed(message)),
        answered => Ok(answered),
    });
    answers.collect()
}
