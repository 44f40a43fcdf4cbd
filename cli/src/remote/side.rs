//! The flags that select one side of an import or a mirror: the usual server flags, prefixed with `--from-` or `--to-`.
//!
//! They have no environment variables, because those apply to `--server`.

use clap::{Arg, ArgAction, ArgMatches};
use memring_client::Login;

use crate::output::outcome::Failure;
use crate::remote::servers::{self, Servers, trimmed_arg};
use crate::remote::tls::{self, TlsFlags};

/// The names of one side's flags.
pub(crate) struct Side {
    name: &'static str,
    user: &'static str,
    password_file: &'static str,
    tls: TlsFlags,
}

macro_rules! side {
    ($name:literal) => {
        Side {
            name: $name,
            user: concat!($name, "-user"),
            password_file: concat!($name, "-password-file"),
            tls: TlsFlags {
                flag_prefix: concat!("--", $name, "-"),
                tls: concat!($name, "-tls"),
                ca: concat!($name, "-ca"),
                cert: concat!($name, "-cert"),
                key: concat!($name, "-key"),
                server_name: concat!($name, "-server-name"),
            },
        }
    };
}

pub(crate) const FROM: Side = side!("from");
pub(crate) const TO: Side = side!("to");

impl Side {
    pub(crate) fn servers_argument(&self, help: &'static str) -> Arg {
        Arg::new(self.name).long(self.name).value_name("HOST[:PORT],…").help(help)
    }

    /// The flags of the login and of TLS.
    pub(crate) fn access_arguments(&self) -> [Arg; 7] {
        let Self { name, user, password_file, tls } = self;
        let option =
            |id: &'static str, shown: &'static str, help: String| Arg::new(id).long(id).value_name(shown).help(help);
        let servers = format!("the servers of --{name}");

        [
            option(user, "USER", format!("User name, if {servers} require authentication")),
            option(password_file, "FILE", format!("File with the password for --{user}, or with user:password lines")),
            Arg::new(tls.tls)
                .long(tls.tls)
                .action(ArgAction::SetTrue)
                .help(format!("Use TLS to {servers}, and trust the system's CAs")),
            option(tls.ca, "FILE", format!("Use TLS to {servers}, and trust the CAs in this file (PEM)")),
            option(tls.cert, "FILE", format!("Use TLS, and present this certificate (PEM) to {servers}")),
            option(tls.key, "FILE", format!("Private key of --{name}-cert (PEM) [the file of --{name}-cert]")),
            option(
                tls.server_name,
                "NAME",
                format!("Name in the certificates of {servers}, if it differs from the host name given there"),
            ),
        ]
    }

    pub(crate) fn password_path<'a>(&self, matches: &'a ArgMatches) -> Option<&'a str> {
        trimmed_arg(matches, self.password_file)
    }

    /// See [`servers::admin_login`].
    pub(crate) fn admin_login(&self, matches: &ArgMatches) -> Result<Option<Login>, Failure> {
        servers::admin_login(self.tls.flag_prefix, trimmed_arg(matches, self.user), self.password_path(matches))
    }

    /// Returns the side's servers, if its flag is given.
    pub(crate) fn servers(&self, matches: &ArgMatches) -> Result<Option<Servers>, Failure> {
        let Some(list) = matches.get_one::<String>(self.name) else { return Ok(None) };
        let flag_prefix = self.tls.flag_prefix;

        let login =
            servers::login(flag_prefix, trimmed_arg(matches, self.user), trimmed_arg(matches, self.password_file))?;
        Servers::from_list(flag_prefix, list, login, tls::from_flags(&self.tls, matches, None)?).map(Some)
    }
}
