//! How a client comes to talk to servers that do not talk to everybody.
//!
//! Must not know the servers.

use crate::login::Login;
use crate::tls::Tls;

/// A login and TLS, each if servers want it. [`Access::default`] has neither.
///
/// ```no_run
/// # async fn example() -> Result<(), memring_client::Error> {
/// use memring_client::{Access, Client, Login, Options, Tls};
///
/// let access = Access::default().tls(Tls::with_ca("ca.crt")?).login(Login::new("user", "password")?);
/// let cache = Client::connect_by(access, ["cache.example:11211"], Options::default()).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Access {
    pub(crate) login: Option<Login>,
    pub(crate) tls: Option<Tls>,
    pub(crate) negotiates: bool,
}

impl Access {
    /// With this login. It is sent only to servers that require one.
    #[must_use]
    pub fn login(self, login: Login) -> Self {
        Self { login: Some(login), ..self }
    }

    /// With TLS to every server, but not on Unix sockets, which lead to this host alone.
    #[must_use]
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Lets a [`Connection`](crate::Connection) reach servers that allow only the binary protocol (`-B binary`, `-S`), at the
    /// cost of one more round trip when it opens. A memring node then offers all commands, and memcached the classic ones. A
    /// [`Client`](crate::Client) ignores this.
    #[must_use]
    pub fn negotiate_protocol(self) -> Self {
        Self { negotiates: true, ..self }
    }
}
