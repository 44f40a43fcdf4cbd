//! The configuration that would apply if the node were started: every option with its value and source, as a
//! configuration file.
//!
//! Must not start anything, nor use the network.

use std::fmt;

use clap::ArgMatches;
use memring_engine::state::Namespace;

use super::layers::{Givens, Source, given_by};
use super::options::{CHOICES, Choice, Takes};
use super::{ConfigError, Limit};

/// Where a value came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// A flag.
    Flag,
    /// A variable of the environment.
    Environment,
    /// The config file.
    File,
    /// Nobody said anything.
    Default,
}

impl Origin {
    /// The word for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Flag => "flag",
            Self::Environment => "environment",
            Self::File => "file",
            Self::Default => "default",
        }
    }
}

/// Options, namespaces and limits as they would hold.
#[derive(Clone, PartialEq, Debug)]
pub struct Effective {
    /// In the order of the table of options.
    pub options: Vec<EffectiveOption>,
    /// Levels and shares by key prefix.
    pub namespaces: Vec<Namespace>,
    /// Rate limits.
    pub limits: Vec<Limit>,
}

/// One option as it would hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EffectiveOption {
    /// Its flag without the dashes, its key in the file.
    pub name: &'static str,
    /// As it would be written; `None` if there is no value, or one that is known only at the start.
    pub value: Option<String>,
    /// What that is, in words.
    pub derived: Option<&'static str>,
    /// Where the value came from.
    pub origin: Origin,
}

/// Reads flags, environment and file as for a start. Changes nothing.
pub fn effective(matches: &ArgMatches) -> Result<Effective, ConfigError> {
    let (config, givens) = given_by(matches)?;
    Ok(Effective { options: options(&givens), namespaces: config.namespaces, limits: config.limits })
}

fn options(givens: &Givens) -> Vec<EffectiveOption> {
    // What the help is silent about is told only if somebody has used it.
    let shown = CHOICES.iter().filter(|choice| !choice.help.is_empty() || givens.contains_key(choice.name));
    shown.map(|choice| option(choice, givens)).collect()
}

fn option(choice: &Choice, givens: &Givens) -> EffectiveOption {
    let name = choice.name;
    if let Some(given) = givens.get(name) {
        let origin = match given.source {
            Source::Flag | Source::Memcached(_) => Origin::Flag,
            Source::Environment => Origin::Environment,
            Source::File(_) => Origin::File,
        };
        return EffectiveOption { name, value: Some(given.text.clone()), derived: None, origin };
    }
    let (value, derived) = match (choice.takes, choice.default) {
        (Takes::Nothing, _) => (Some("false"), None),
        (Takes::Count, _) => (Some("0"), None),
        (_, "") => (None, None),
        (_, words) if words.contains(' ') => (None, Some(words)),
        (_, text) => (Some(text), None),
    };
    EffectiveOption { name, value: value.map(str::to_owned), derived, origin: Origin::Default }
}

impl fmt::Display for Effective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for EffectiveOption { name, value, derived, origin } in &self.options {
            match (value, derived) {
                // What nobody has asked for is not asked for in a file that this is kept as: a port beside a socket, say.
                (Some(value), _) if *origin == Origin::Default => {
                    writeln!(f, "# {name} = {}", toml::Value::String(value.clone()))?;
                }
                (Some(value), _) => {
                    let line = format!("{name} = {}", toml::Value::String(value.clone()));
                    writeln!(f, "{line:<40} # {}", origin.name())?;
                }
                (None, Some(words)) => writeln!(f, "# {name}: {words}")?,
                (None, None) => writeln!(f, "# {name}: none")?,
            }
        }
        for namespace in &self.namespaces {
            let prefix = String::from_utf8_lossy(&namespace.prefix).into_owned();
            writeln!(f, "\n[[namespace]]\nprefix = {}", toml::Value::String(prefix))?;
            for (name, level) in [("read", namespace.read), ("write", namespace.write)] {
                if let Some(level) = level {
                    writeln!(f, "{name} = {}", toml::Value::String(level.to_string()))?;
                }
            }
            for (name, portion) in [("memory_min", namespace.memory_min), ("memory_max", namespace.memory_max)] {
                if let Some(portion) = portion {
                    writeln!(f, "{name} = {}", toml::Value::String(portion.to_string()))?;
                }
            }
        }
        self.limits.iter().try_for_each(|limit| write_limit(f, limit))
    }
}

fn write_limit(f: &mut fmt::Formatter<'_>, limit: &Limit) -> fmt::Result {
    writeln!(f, "\n[[limit]]")?;
    let prefix = Some(String::from_utf8_lossy(&limit.prefix).into_owned()).filter(|prefix| !prefix.is_empty());
    for (name, text) in [("user", limit.users.shown()), ("address", limit.addresses.shown()), ("prefix", prefix)] {
        if let Some(text) = text {
            writeln!(f, "{name} = {}", toml::Value::String(text))?;
        }
    }
    for (name, rate) in [("operations", limit.operations), ("bytes", limit.bytes)] {
        if let Some(rate) = rate {
            writeln!(f, "{name} = {rate}")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use super::*;
    use crate::config::command;

    fn read(words: &[&str]) -> Result<Effective, String> {
        let words = std::iter::once("serve").chain(words.iter().copied());
        let matches = command(Command::new("serve")).try_get_matches_from(words).expect("legal flags");
        effective(&matches).map_err(|error| error.to_string())
    }

    #[test]
    fn what_is_shown_is_a_file_that_says_the_same() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("memring.toml");
        let path = path.to_str().expect("text");
        let limit = "[[limit]]\naddress = '10.0.0.0/8'\nprefix = 'a:'\noperations = 5\nbytes = '1m'\n";
        let text = "zone = 'a'\nverbose = 1\n[[namespace]]\nprefix = 'lock:'\nread = 'all'\n".to_owned() + limit;
        std::fs::write(path, text).expect("written");
        let socket = folder.path().join("socket");
        let socket = socket.to_str().expect("text");
        let flags = ["--config", path, "-m", "1g", "--join", "a,b:7", "--sloppy", "--socket", socket];
        let first = read(&flags).expect("legal");
        let of = |name| first.options.iter().find(|option| option.name == name).expect(name).clone();
        assert_eq!((of("memory-limit").value.as_deref(), of("memory-limit").origin), (Some("1g"), Origin::Flag));
        assert_eq!((of("zone").value.as_deref(), of("zone").origin), (Some("a"), Origin::File));
        assert_eq!((of("port").value.as_deref(), of("port").origin), (Some("11211"), Origin::Default));
        assert_eq!((of("threads").value, of("threads").derived), (None, Some("one per core")));
        assert_eq!(of("sloppy").value.as_deref(), Some("true"));
        let shown = first.to_string();
        assert!(!shown.contains("until-stdin-closes"), "hidden, and not given: {shown}");

        std::fs::write(path, &shown).expect("written");
        let again = read(&["--config", path]).expect("legal");
        let values = |effective: &Effective| -> Vec<_> {
            let shown = effective.options.iter();
            shown.map(|option| (option.name, option.value.clone(), option.origin == Origin::Default)).collect()
        };
        assert_eq!(values(&again), values(&first));
        assert_eq!(again.namespaces, first.namespaces);
        assert_eq!((again.limits.len(), &again.limits), (1, &first.limits));
        assert_eq!(std::fs::read_dir(folder.path()).expect("a folder").count(), 1, "nothing but the file is left");
    }
}
