//! Plots of benchmark results, and `memring bench plot`, which draws them from saved JSON.
//!
//! ```text
//! saved    JSON files -> BenchRun         scale     axes and their ticks
//! chart    BenchRuns -> Picture           heat_map  latency over time
//! svg      Picture -> SVG                 pixels    Picture -> PNG, with the glyphs of font
//! ```

mod chart;
mod font;
mod heat_map;
mod picture;
mod pixels;
mod saved;
mod scale;
mod svg;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

pub(super) use self::chart::BenchRun;
use super::output::OutputFile;
use crate::output::outcome::{self, Failure};

/// The error message for a load in which no request succeeded.
pub(super) const NO_DATA: &str = "no request was answered: there is nothing to draw";

const PLOT: &str = "plot";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ImageFormat {
    Svg,
    Png,
}

#[derive(Debug)]
pub(super) struct Plots(Vec<(ImageFormat, OutputFile)>);

pub(super) fn argument() -> Arg {
    Arg::new(PLOT)
        .long(PLOT)
        .value_name("FILE")
        .action(ArgAction::Append)
        .value_parser(value_parser!(PathBuf))
        .help("Plot latency percentiles and a heat map to this .svg or .png file")
}

/// The files that the flag names; an error names the flag and its value.
pub(super) fn paths(matches: &ArgMatches) -> Result<Vec<PathBuf>, String> {
    let paths: Vec<PathBuf> = matches.get_many(PLOT).into_iter().flatten().cloned().collect();
    paths.iter().try_for_each(|path| ImageFormat::of(path).map(|_| ()))?;
    Ok(paths)
}

impl ImageFormat {
    fn of(path: &Path) -> Result<Self, String> {
        let extension = path.extension().map(|extension| extension.to_ascii_lowercase());
        match extension.as_ref().and_then(|extension| extension.to_str()) {
            Some("svg") => Ok(Self::Svg),
            Some("png") => Ok(Self::Png),
            _ => Err(format!("--plot {}: expected a name that ends in .svg or .png", path.display())),
        }
    }
}

impl Plots {
    /// Opens the files before the load, so that an unwritable path is reported at once.
    pub(super) fn open(paths: &[PathBuf]) -> Result<Self, Failure> {
        let open = |path: &PathBuf| Ok((ImageFormat::of(path)?, OutputFile::open(path)?));
        paths.iter().map(open).collect::<Result<_, String>>().map(Self).map_err(Failure::Usage)
    }

    pub(super) fn draw(self, runs: &[BenchRun]) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let picture = chart::draw(runs);
        for (format, output) in self.0 {
            match format {
                ImageFormat::Svg => output.write(svg::write(&picture).as_bytes())?,
                ImageFormat::Png => output.write(&pixels::write(&picture)?)?,
            }
        }
        Ok(())
    }
}

pub(super) fn command() -> Command {
    Command::new(PLOT)
        .about("Plot one run, or two runs side by side, from the results of bench --json")
        .arg(
            Arg::new("run")
                .value_name("RUN.json")
                .required(true)
                .num_args(1..=chart::RUNS_MAX)
                .value_parser(value_parser!(PathBuf))
                .help("Results of memring bench --json; the plot shows the file names"),
        )
        .arg(argument().required(true))
        .after_help(
            "Each run is labelled with its file name. With bench --rate, latency is measured from the scheduled\n\
             time of a request, and otherwise from the time when it was sent. The colour in the heat map shows how\n\
             many of the requests that completed at a given time had that latency. An SVG follows the reader's\n\
             light or dark theme, and a PNG is always light. Repeat --plot to get both.\n\n\
             The runs can come from different machines. Both are plotted on the same scales.\n\n\
             Examples:\n  \
             memring bench --server old:11211 --rate 20k --json > memcached.json\n  \
             memring bench --server new:11211 --rate 20k --json > memring.json\n  \
             memring bench plot memcached.json memring.json --plot both.svg",
        )
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let drawn = || {
        let plots = paths(matches).map_err(Failure::Usage)?;
        let files: Vec<&Path> =
            matches.get_many::<PathBuf>("run").into_iter().flatten().map(PathBuf::as_path).collect();
        let runs = saved::read(&files)?;
        Plots::open(&plots)?.draw(&runs)?;
        Ok(ExitCode::SUCCESS)
    };
    outcome::exit_code(drawn())
}
