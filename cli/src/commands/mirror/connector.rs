//! Opens a mirror's connections to one side, with its TLS and its login.

use std::cell::RefCell;
use std::path::Path;

use clap::ArgMatches;
use memring_client::{Access, Connection, Error, Limits};
use memring_mirror::{Connecting, Connector};

use crate::output::outcome::Failure;
use crate::remote::servers::Servers;
use crate::remote::side::Side;

pub(super) struct SideConnector {
    side: &'static Side,
    matches: ArgMatches,
    servers: Servers,
    access: RefCell<Access>,
}

impl SideConnector {
    pub(super) fn new(side: &'static Side, matches: &ArgMatches) -> Result<Self, Failure> {
        let servers = side.servers(matches)?.expect("both sides are required").with_cluster()?;
        Ok(Self { side, matches: matches.clone(), access: RefCell::new(servers.access()), servers })
    }

    /// Reads the password file again. The last login stays if the file is invalid for now, or is a pipe.
    fn current_access(&self) -> Access {
        if self.side.password_path(&self.matches).is_some_and(|path| Path::new(path).is_file())
            && let Ok(Some(login)) = self.side.admin_login(&self.matches)
        {
            self.access.replace(self.servers.access().login(login));
        }
        self.access.borrow().clone()
    }
}

impl Connector for SideConnector {
    fn addresses(&self) -> &[String] {
        self.servers.all()
    }

    fn connect<'a>(&'a self, address: &'a str, limits: Limits) -> Connecting<'a> {
        Box::pin(async move { Connection::open_by(address, limits, &self.current_access()).await })
    }

    fn describe(&self, error: Error) -> String {
        self.servers.describe_error(error)
    }
}
