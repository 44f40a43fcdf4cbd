//! The flags that select the source servers of an import: the usual server flags, prefixed with `--from-`.
//!
//! They have no environment variables, because those apply to the target.

use clap::{Arg, ArgAction, ArgMatches};

use crate::output::outcome::Failure;
use crate::remote::servers::{self, Servers, trimmed_arg};
use crate::remote::tls;

const FROM: &str = "from";
const USER: &str = "from-user";
const PASSWORD_FILE: &str = "from-password-file";

const FLAG_PREFIX: &str = "--from-";

const TLS: tls::TlsFlags = tls::TlsFlags {
    flag_prefix: FLAG_PREFIX,
    tls: "from-tls",
    ca: "from-ca",
    cert: "from-cert",
    key: "from-key",
    server_name: "from-server-name",
};

pub(super) fn arguments() -> [Arg; 8] {
    let option = |name: &'static str, shown: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(shown).conflicts_with("file").help(help)
    };
    [
        Arg::new(FROM)
            .long(FROM)
            .value_name("HOST[:PORT],…")
            .help("Running servers to copy from: all of a list of memcached servers, or a node of another cluster"),
        option(USER, "USER", "User name, if the servers of --from require a login"),
        option(PASSWORD_FILE, "FILE", "File with the password for --from-user, or with user:password lines"),
        Arg::new(TLS.tls)
            .long(TLS.tls)
            .action(ArgAction::SetTrue)
            .conflicts_with("file")
            .help("Use TLS to the servers of --from, and trust the CAs of this system"),
        option(TLS.ca, "FILE", "Use TLS to the servers of --from, and trust the CAs in this file (PEM)"),
        option(TLS.cert, "FILE", "Use TLS, and show this certificate (PEM) to the servers of --from"),
        option(TLS.key, "FILE", "Private key of --from-cert (PEM) [the file of --from-cert]"),
        option(
            TLS.server_name,
            "NAME",
            "Name in the certificates of the servers of --from, if it is not the one there",
        ),
    ]
}

pub(super) fn from_args(matches: &ArgMatches) -> Result<Option<Servers>, Failure> {
    let Some(list) = matches.get_one::<String>(FROM) else { return Ok(None) };
    let login = servers::login(FLAG_PREFIX, trimmed_arg(matches, USER), trimmed_arg(matches, PASSWORD_FILE))?;
    Servers::from_list(FLAG_PREFIX, list, login, tls::from_flags(&TLS, matches, None)?).map(Some)
}
