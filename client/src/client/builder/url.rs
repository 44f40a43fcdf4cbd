//! A client's settings as a URL. The crate `url` would not do, because it allows only one host.

use std::net::Ipv6Addr;
use std::num::{NonZeroU16, NonZeroU32};
use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use super::ClientBuilder;
use crate::error::Error;
use crate::topology::Hash;
use crate::transport::login::Login;
use crate::transport::tls::Tls;

const SCHEMES: &str = "it must begin with memring://, memring+tls://, memcached:// or memcached+tls://";
const SERVERS: &str = "the servers must be HOST, HOST:PORT or [IPv6]:PORT with commas between them, or one /PATH";
const PARAMETERS: &str = "the parameters are zone, level, hash, deadline_ms, attempt_ms, connect_within_ms, \
                          connections, ca, cert, key and server_name";

impl ClientBuilder {
    /// Takes the servers, and any other settings that the URL has.
    ///
    /// ```text
    /// memring://cache-1,cache-2:11221?zone=a
    /// memring+tls://user:password@cache.example.com?ca=/etc/app/ca.crt
    /// memring:///run/memring.sock
    /// ```
    ///
    /// `memcached` can stand for `memring`: the client finds out itself what the servers are. Percent-encode
    /// `% / ? # @ &` in a password or a value.
    ///
    /// | parameter | value |
    /// |---|---|
    /// | `zone`, `connections` | as for the methods of these names |
    /// | `level` | `one`, `quorum`, `all` or a number |
    /// | `hash` | `ketama` or `jump` |
    /// | `deadline_ms`, `attempt_ms`, `connect_within_ms` | milliseconds, for the methods of these names |
    /// | `ca` | a PEM file with the CAs to trust, in place of the system's or of an earlier [`tls`](Self::tls) |
    /// | `cert`, `key` | the PEM files of the client's certificate |
    /// | `server_name` | the name in the servers' certificates |
    ///
    /// # Errors
    ///
    /// [`Error::InvalidUrl`], also for an unknown parameter. [`Error::Tls`] if a file is unusable.
    pub fn url(mut self, url: &str) -> Result<Self, Error> {
        let parts = Parts::split(url)?;
        self.seeds = parse_servers(parts.hosts, parts.path)?;
        self.requires_tls |= parts.has_tls;

        if let Some(login) = parts.login {
            let (user, password) = login.split_once(':').ok_or(Error::InvalidUrl("a login must be USER:PASSWORD"))?;
            self = self.login(Login::new(&decode(user)?, &decode(password)?)?);
        }

        let mut tls = TlsParameters::default();
        for parameter in parts.query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').ok_or(Error::InvalidUrl("a parameter must be NAME=VALUE"))?;
            let value = decode(value)?;

            match tls.field(name) {
                Some(field) if parts.has_tls => *field = Some(value),
                Some(_) => return Err(Error::InvalidUrl("ca, cert, key and server_name need a scheme with +tls")),
                None => self = self.parameter(name, &value)?,
            }
        }

        if tls != TlsParameters::default() {
            self.access.tls = Some(tls.load(self.access.tls.take())?);
        }
        Ok(self)
    }

    fn parameter(self, name: &str, value: &str) -> Result<Self, Error> {
        Ok(match name {
            "zone" => self.zone(value),
            "level" => self.level(parse(value, "level must be one, quorum, all or a number")?),
            "hash" if value == "ketama" => self.hash(Hash::Ketama),
            "hash" if value == "jump" => self.hash(Hash::Jump),
            "hash" => return Err(Error::InvalidUrl("hash must be ketama or jump")),
            "deadline_ms" => self.deadline(parse_milliseconds(value)?),
            "attempt_ms" => self.attempt(parse_milliseconds(value)?),
            "connect_within_ms" => self.connect_within(parse_milliseconds(value)?),
            "connections" => self.connections(parse::<u8>(value, "connections must be 0 to 255")?.into()),
            _ => return Err(Error::InvalidUrl(PARAMETERS)),
        })
    }
}

/// The parts of `SCHEME://LOGIN@HOSTS/PATH?QUERY`, still encoded.
struct Parts<'a> {
    has_tls: bool,
    login: Option<&'a str>,
    hosts: &'a str,
    path: &'a str,
    query: &'a str,
}

impl<'a> Parts<'a> {
    fn split(url: &'a str) -> Result<Self, Error> {
        // A URL from a file often ends with a line feed.
        let (scheme, rest) = url.trim().split_once("://").ok_or(Error::InvalidUrl(SCHEMES))?;
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "memring" | "memcached" => false,
            "memring+tls" | "memcached+tls" => true,
            _ => return Err(Error::InvalidUrl(SCHEMES)),
        };

        // Otherwise a part of the password could be taken for a server, and appear in its errors.
        let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(login, rest)| (Some(login), rest));
        if url.contains('#') || login.is_some_and(|login| login.contains(['/', '?'])) {
            return Err(Error::InvalidUrl("percent-encode / ? # and @ in a password or a value"));
        }

        let (servers, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (hosts, path) = servers.split_once('/').unwrap_or((servers, ""));
        Ok(Self { has_tls, login, hosts, path, query })
    }
}

#[derive(Default, PartialEq)]
struct TlsParameters {
    ca: Option<String>,
    cert: Option<String>,
    key: Option<String>,
    server_name: Option<String>,
}

impl TlsParameters {
    fn field(&mut self, name: &str) -> Option<&mut Option<String>> {
        match name {
            "ca" => Some(&mut self.ca),
            "cert" => Some(&mut self.cert),
            "key" => Some(&mut self.key),
            "server_name" => Some(&mut self.server_name),
            _ => None,
        }
    }

    fn load(self, earlier: Option<Tls>) -> Result<Tls, Error> {
        if self.cert.is_some() != self.key.is_some() {
            return Err(Error::InvalidUrl("cert and key need each other"));
        }

        let mut tls = match (self.ca, earlier) {
            (Some(ca), _) => Tls::with_ca(ca)?,
            (None, Some(earlier)) => earlier,
            (None, None) => Tls::with_system_cas()?,
        };

        if let Some((cert, key)) = self.cert.zip(self.key) {
            tls = tls.with_certificate(cert, key)?;
        }
        if let Some(name) = self.server_name {
            tls = tls.with_server_name(&name)?;
        }
        Ok(tls)
    }
}

fn parse_servers(hosts: &str, path: &str) -> Result<Vec<String>, Error> {
    if hosts.is_empty() && !path.is_empty() {
        return Ok(vec![format!("/{}", decode(path)?)]);
    }
    if !path.is_empty() || !hosts.split(',').all(is_server) {
        return Err(Error::InvalidUrl(SERVERS));
    }

    Ok(hosts.split(',').map(str::to_owned).collect())
}

fn is_server(server: &str) -> bool {
    let host = match server.rsplit_once(':') {
        Some((host, port)) if port.parse::<NonZeroU16>().is_ok() => host,
        _ => server,
    };

    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)),
    }
}

fn parse_milliseconds(value: &str) -> Result<Duration, Error> {
    let count: NonZeroU32 = parse(value, "a parameter that ends in _ms must be a whole number above 0")?;
    Ok(Duration::from_millis(count.get().into()))
}

fn parse<T: FromStr>(value: &str, expected: &'static str) -> Result<T, Error> {
    value.parse().map_err(|_| Error::InvalidUrl(expected))
}

fn decode(text: &str) -> Result<String, Error> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| Error::InvalidUrl("its percent-encoded bytes must be UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, Level};

    #[test]
    fn a_url_names_hosts_or_a_socket() {
        for (url, servers) in [
            ("memring://a\n", &["a"][..]),
            ("MEMCACHED://a:1,10.0.0.1,[::1],[::1]:2/?", &["a:1", "10.0.0.1", "[::1]", "[::1]:2"]),
            ("memring://user:password@/run/a%20b.sock?zone=a", &["/run/a b.sock"]),
        ] {
            assert_eq!(Client::builder().url(url).expect(url).seeds, servers);
        }
    }

    #[test]
    fn a_url_replaces_only_the_settings_that_it_has() {
        let ms = Duration::from_millis;
        let url = "memring://web:s%2Fe:c@ret@a?zone=b&level=all&hash=jump&deadline_ms=7&attempt_ms=6\
                   &connect_within_ms=5&connections=4";
        let parsed = Client::builder().zone("a").refresh(ms(9)).url(url).expect("valid");

        let login = Login::new("web", "s/e:c@ret").expect("valid");
        let expected = Client::builder().servers(["a"]).login(login).zone("b").level(Level::All).hash(Hash::Jump);
        let expected = expected.deadline(ms(7)).attempt(ms(6)).connect_within(ms(5)).connections(4).refresh(ms(9));

        assert_eq!(format!("{parsed:?}"), format!("{expected:?}"));
        assert_eq!(parsed.access, expected.access);
    }

    #[test]
    fn a_mistake_is_explained_without_the_password() {
        for (url, why) in [
            ("a:11211", SCHEMES),
            ("redis://web:secret@a", SCHEMES),
            ("memring://", SERVERS),
            ("memring:///", SERVERS),
            ("memring://a,", SERVERS),
            ("memring://a:65536", SERVERS),
            ("memring://::1", SERVERS),
            ("memring://a/0", SERVERS),
            ("memring://web:secret", SERVERS),
            ("memring://secret@a", "USER:PASSWORD"),
            ("memring://web:1?zone=secret@a", "percent-encode"),
            ("memring://web:secret#@a", "percent-encode"),
            ("memring://web:secret%ff@a", "UTF-8"),
            ("memring://a?password=secret", PARAMETERS),
            ("memring://a?zone", "NAME=VALUE"),
            ("memring://a?level=most", "level must"),
            ("memring://a?hash=md5", "hash must"),
            ("memring://a?deadline_ms=0", "above 0"),
            ("memring://a?connections=99999999", "0 to 255"),
            ("memring://a?ca=ca.crt", "+tls"),
            ("memring+tls://a?cert=app.crt", "need each other"),
        ] {
            let message = Client::builder().url(url).expect_err(url).to_string();
            assert!(message.contains(why) && !message.contains("secret"), "{url}: {message}");
        }
    }
}
