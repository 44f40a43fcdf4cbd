//! Warns about unknown environment variables with memring's prefix. Most are typing errors.

use super::layers::{is_service_link, variable};
use super::options::OPTIONS;
use super::suggestion::nearest;

const PREFIX: &str = "MEMRING_";

/// Variables that are not options of `serve`: those of other commands, and one that is passed to a background process.
const NON_OPTIONS: [&str; 11] = [
    "CONFIG",
    "STATEFULSET",
    "SERVER",
    "USER",
    "PASSWORD_FILE",
    "TLS",
    "CA",
    "CERT",
    "KEY",
    "SERVER_NAME",
    "BACKGROUND_OF",
];

/// The maximum number of variables that are reported.
const WARNINGS_MAX: usize = 16;

/// Longer names are truncated in the warning.
const NAME_CHARS_MAX: usize = 60;

/// Returns a warning for each `MEMRING_` variable of this process that nothing reads.
pub fn unknown_variables() -> Vec<String> {
    let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    unknown(std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value))))
}

fn unknown(variables: impl Iterator<Item = (String, String)>) -> Vec<String> {
    let known: Vec<String> = OPTIONS.iter().map(|spec| variable(spec.name)).collect();
    let is_known = |name: &str| {
        known.iter().any(|known| known == name)
            || name.strip_prefix(PREFIX).is_some_and(|rest| NON_OPTIONS.contains(&rest))
    };
    let mut names: Vec<String> = variables
        .filter(|(name, value)| name.starts_with(PREFIX) && !is_known(name) && !is_service_variable(name, value))
        .map(|(name, _)| name)
        .collect();
    names.sort_unstable();
    names.truncate(WARNINGS_MAX);
    let warning = |name: &String| {
        // The common prefix would make all names look similar.
        let near = nearest(&name[PREFIX.len()..], known.iter().map(|known| &known[PREFIX.len()..]));
        let near = near.map(|near| format!("; did you mean {PREFIX}{near}?")).unwrap_or_default();
        format!("{name:.NAME_CHARS_MAX$} in the environment is not an option{near}")
    };
    names.iter().map(warning).collect()
}

/// Whether Kubernetes has set this variable for a service whose name begins with memring.
fn is_service_variable(name: &str, value: &str) -> bool {
    let is_of_port = |rest: &str| {
        let rest = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
        ["_TCP", "_UDP", "_SCTP"].iter().any(|protocol| rest.starts_with(protocol))
    };
    is_service_link(value)
        || ["SERVICE_HOST", "SERVICE_PORT"].iter().any(|part| name.contains(part))
        || name.match_indices("_PORT_").any(|(at, part)| is_of_port(&name[at + part.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_variables_are_reported() {
        for (name, value, warning) in [
            ("MEMRING_MEMORY_LIMIT", "1g", None),
            ("MEMRING_CONFIG", "a", None),
            ("MEMRING_SERVER", "a", None),
            ("PATH", "a", None),
            ("MEMRING_SERVICE_HOST", "10.0.0.1", None),
            ("MEMRING_HEADLESS_SERVICE_PORT_PEERS", "11212", None),
            ("MEMRING_PORT_11211_TCP", "tcp://10.0.0.1:11211", None),
            ("MEMRING_PORT_11211_TCP_ADDR", "10.0.0.1", None),
            ("MEMRING_METRICS_PORT_11213_TCP_PORT", "11213", None),
            (
                "MEMRING_REPLICA",
                "2",
                Some("MEMRING_REPLICA in the environment is not an option; did you mean MEMRING_REPLICAS?"),
            ),
            ("MEMRING_XYZZY_QUUX", "2", Some("MEMRING_XYZZY_QUUX in the environment is not an option")),
        ] {
            let warnings = unknown([(name.to_owned(), value.to_owned())].into_iter());
            assert_eq!(warnings.first().map(String::as_str), warning, "{name}");
        }
        let many = (0..100).map(|number| (format!("MEMRING_{}{number}", "X".repeat(100)), String::new()));
        let warning = unknown(many);
        assert_eq!((warning.len(), warning.iter().all(|line| line.len() < 200)), (WARNINGS_MAX, true));
    }
}
