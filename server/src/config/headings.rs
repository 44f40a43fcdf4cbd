//! The headings under which `--help` lists the options of a node.

/// Each heading with its options, in the order of the help.
#[rustfmt::skip]
const HEADINGS: &[(&str, &[&str])] = &[
    ("Clients", &[
        "port", "listen", "socket", "socket-mode", "protocol", "conn-limit", "conn-limit-per-address", "request-timeout",
        "idle-timeout",
    ]),
    ("Memory and disks", &[
        "memory-limit", "max-item-size", "disable-evictions", "data-dir", "disk", "disk-min-value", "disk-threads",
    ]),
    ("Cluster", &[
        "name", "join", "expect", "cluster-name", "zone", "weight", "peer-port", "peer-listen", "advertise",
        "advertise-client-port", "advertise-admin-port", "rejoin-empty",
    ]),
    ("Replication and consistency", &["replicas", "read", "write", "unmet", "sloppy"]),
    ("Failures and restarts", &["refound-after", "remove-after", "stop-wait", "hint-memory", "hint-disk", "hint-rate"]),
    ("Access control", &[
        "auth-file", "admin-token-file", "enable-shutdown", "disable-flush-all", "disable-drain", "disable-dumping",
        "disable-watch",
    ]),
    ("TLS for clients", &["tls-cert", "tls-key", "tls-ca", "tls-verify", "tls-min-version", "tls-ciphers", "open-probes"]),
    ("TLS between nodes", &["gossip-keys", "peer-cert", "peer-key", "peer-ca", "allow-plain-peers"]),
    ("Monitoring and logging", &["admin-port", "metrics", "traces-to", "traces-ratio", "profiling", "verbose", "log-format"]),
    ("Performance", &["threads", "io"]),
];

/// Returns each option that has a heading as `(heading, option)`, in the order of the help.
pub(super) fn grouped() -> impl Iterator<Item = (&'static str, &'static str)> {
    HEADINGS.iter().flat_map(|(heading, options)| options.iter().map(|option| (*heading, *option)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::options::OPTIONS;

    #[test]
    fn each_option_of_the_help_has_one_heading() {
        let mut listed: Vec<&str> = grouped().map(|(_, option)| option).collect();
        let visible = OPTIONS.iter().filter(|choice| !choice.help.is_empty());
        let mut visible: Vec<&str> = visible.map(|choice| choice.name).collect();
        listed.sort_unstable();
        visible.sort_unstable();
        assert_eq!(listed, visible);
    }
}
