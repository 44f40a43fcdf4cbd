//! The credentials and TLS settings for connecting to servers.

use crate::transport::login::Login;
use crate::transport::tls::Tls;

/// An optional login and optional TLS. [`Access::default`] has neither.
///
/// ```no_run
/// # async fn example() -> Result<(), memring_client::Error> {
/// use memring_client::{Access, Connection, Limits, Login};
///
/// let access = Access::default().login(Login::new("user", "password")?);
/// let connection = Connection::open_by("cache.example:11211", Limits::default(), &access).await?;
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
    /// Sets the login. It is sent only to servers that require one.
    #[must_use]
    pub fn login(self, login: Login) -> Self {
        Self { login: Some(login), ..self }
    }

    /// Enables TLS to every server, except over Unix sockets, which stay on this host.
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
