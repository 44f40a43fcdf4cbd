//! Where the workloads come from: built-in descriptions, or files.

use std::borrow::Cow;
use std::io::{Error, Result};

use super::gets;
use super::read_through::{self, ReadThrough};
use super::shapes::{self, Shape};
use super::single_commands::{self, SingleCommands};
use super::workload::Workload;
use crate::clusters::Plan;
use crate::recorded;

/// The input of a row. A workload takes tens of megabytes, so it is generated only when its row runs.
pub(super) enum Source {
    Recorded(Workload),
    Shape(Shape),
    ReadThrough(ReadThrough),
    SingleCommands(SingleCommands),
}

impl Source {
    pub(super) fn built_in() -> Vec<Self> {
        let mut sources = Vec::from(read_through::ALL.map(Self::ReadThrough));
        sources.extend(shapes::built_in().map(Self::Shape));
        sources.extend(single_commands::ALL.map(Self::SingleCommands));
        sources
    }

    pub(super) fn read_all(files: &[String], plan: Plan) -> Result<Vec<Self>> {
        let mut sources = Vec::new();
        for file in files {
            let bytes = recorded::read(file)?;
            let text = String::from_utf8_lossy(&bytes);
            let named = |error| Error::other(format!("{file}: {error}"));

            if file.ends_with(".csv") {
                sources.extend(shapes::parse(&text).map_err(named)?.into_iter().map(Self::Shape));
            } else {
                sources.push(Self::Recorded(gets::parse(recorded::name_of(file), &text, plan).map_err(named)?));
            }
        }
        Ok(sources)
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Recorded(workload) => &workload.name,
            Self::Shape(shape) => &shape.name,
            Self::ReadThrough(read_through) => read_through.name,
            Self::SingleCommands(commands) => commands.name,
        }
    }

    pub(super) fn workload(&self, plan: Plan) -> Cow<'_, Workload> {
        match self {
            Self::Recorded(workload) => Cow::Borrowed(workload),
            Self::Shape(shape) => Cow::Owned(shape.workload(plan)),
            Self::ReadThrough(read_through) => Cow::Owned(read_through.workload(plan)),
            Self::SingleCommands(commands) => Cow::Owned(commands.workload(plan)),
        }
    }
}
