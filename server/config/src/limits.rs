//! Rate limits: the `[[limit]]` tables of the configuration file.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use memring_protocol::key::KEY_BYTES_MAX;

use super::layers::flag_syntax;
use super::units::bytes;

/// The maximum number of rules. A limited client's requests are compared with all of them.
const LIMITS_MAX: usize = 32;

/// The wildcard that gives each user or address a limit of its own.
const EACH: &str = "*";

/// A rule that limits how much some clients may do with some keys per second.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RateLimit {
    /// The users that the rule applies to.
    pub users: LimitScope<String>,
    /// The client addresses that the rule applies to.
    pub addresses: LimitScope<Network>,
    /// The key prefix that the rule applies to; empty for all keys.
    pub prefix: Vec<u8>,
    /// Keys read or written per second.
    pub operations: Option<u64>,
    /// Bytes received and sent per second.
    pub bytes: Option<u64>,
}

/// Which users or addresses share a rate limit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LimitScope<T> {
    /// All of them share one limit.
    All,
    /// Each has its own limit.
    Each,
    /// Only the matching ones are limited, and they share one limit.
    Only(T),
}

/// An IP network in CIDR notation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    address: IpAddr,
    bits: u32,
}

impl Network {
    /// Whether the network contains `address`.
    #[inline]
    pub fn contains(&self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.bits
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
        let address = address.parse::<IpAddr>().ok()?;
        let bits_max = if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS };
        let bits = bits.map_or(Some(bits_max), |bits| bits.parse().ok())?;
        (bits <= bits_max).then_some(Self { address, bits })
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.bits)
    }
}

/// Formats the scope of the rule, which is its name in metrics and errors.
impl fmt::Display for RateLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        words.extend(self.users.to_toml().map(|user| format!("user={user}")));
        words.extend(self.addresses.to_toml().map(|address| format!("address={address}")));
        if !self.prefix.is_empty() {
            words.push(format!("prefix={}", self.prefix.escape_ascii()));
        }
        if words.is_empty() {
            words.push("all".to_owned());
        }
        f.write_str(&words.join(" "))
    }
}

impl<T: ToString> LimitScope<T> {
    /// Returns the value as the config file spells it, or `None` for the default.
    pub fn to_toml(&self) -> Option<String> {
        match self {
            Self::All => None,
            Self::Each => Some(EACH.to_owned()),
            Self::Only(one) => Some(one.to_string()),
        }
    }

    fn parse(text: Option<String>, parse: impl FnOnce(&str) -> Option<T>) -> Option<Self> {
        match text.as_deref() {
            None => Some(Self::All),
            Some(EACH) => Some(Self::Each),
            Some(text) => parse(text).map(Self::Only),
        }
    }
}

/// Parses the array of `[[limit]]` tables.
pub(crate) fn limits(value: toml::Value) -> Result<Vec<RateLimit>, String> {
    let toml::Value::Array(tables) = value else { return Err("write limits as [[limit]]".to_owned()) };
    if tables.len() > LIMITS_MAX {
        return Err(format!("{} limits exceed the maximum of {LIMITS_MAX}", tables.len()));
    }
    let mut limits: Vec<RateLimit> = Vec::new();
    for table in tables {
        let limit = limit(table)?;
        // The name is a metric label, so it must be unique.
        if limits.iter().any(|earlier| earlier.to_string() == limit.to_string()) {
            return Err(format!("limit {limit}: there are two for the same; write operations and bytes into one"));
        }
        limits.push(limit);
    }
    Ok(limits)
}

fn limit(value: toml::Value) -> Result<RateLimit, String> {
    let toml::Value::Table(mut table) = value else { return Err("write limits as [[limit]]".to_owned()) };
    let mut take = |name: &str| match table.remove(name) {
        None => Ok(None),
        Some(value) => {
            flag_syntax(&value).map(Some).ok_or_else(|| format!("limit: {name} = {value}: expected one value"))
        }
    };
    let (user, address, prefix) = (take("user")?, take("address")?, take("prefix")?);
    let (operations, bytes_per_second) = (take("operations")?, take("bytes")?);
    let wrong = |name: &str, text: &Option<String>, expected: &str| {
        format!("limit: {name} = {:?}: expected {expected}", text.as_deref().unwrap_or_default())
    };
    let users =
        LimitScope::parse(user.clone(), |name| (!name.is_empty() && !name.contains([' ', ':'])).then(|| name.into()));
    let addresses = LimitScope::parse(address.clone(), Network::parse);
    let is_prefix = |prefix: &String| (1..=KEY_BYTES_MAX).contains(&prefix.len()) && !prefix.contains(' ');
    if prefix.as_ref().is_some_and(|prefix| !is_prefix(prefix)) {
        return Err(wrong("prefix", &prefix, "a key prefix of 1 to 250 bytes without spaces"));
    }
    let rate = |name: &str, text: Option<String>, read: fn(&str) -> Option<u64>, expected: &str| match &text {
        None => Ok(None),
        Some(rate) => read(rate).filter(|rate| *rate > 0).map(Some).ok_or_else(|| wrong(name, &text, expected)),
    };
    let number = |text: &str| text.parse().ok();
    let size = |text: &str| bytes(text, 1).ok();
    let limit = RateLimit {
        users: users.ok_or_else(|| wrong("user", &user, "the name of a user, or * for each"))?,
        addresses: addresses
            .ok_or_else(|| wrong("address", &address, "an address, a network such as 10.0.0.0/8, or *"))?,
        prefix: prefix.unwrap_or_default().into_bytes(),
        operations: rate("operations", operations, number, "a whole number above 0")?,
        bytes: rate("bytes", bytes_per_second, size, "a size such as 512k, 64m or 2g")?,
    };
    match table.keys().next() {
        Some(unknown) => Err(format!("limit {limit}: unknown key {unknown}")),
        None if limit.operations.is_none() && limit.bytes.is_none() => {
            Err(format!("limit {limit}: operations or bytes are missing"))
        }
        None => Ok(limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<RateLimit>, String> {
        let mut table = text.parse::<toml::Table>().expect("TOML");
        limits(table.remove("limit").expect("limits"))
    }

    #[test]
    fn a_limit_says_whose_requests_are_counted_and_how_many_there_may_be() {
        let text = "[[limit]]\nuser = 'web'\nprefix = 'a:'\noperations = 500\n[[limit]]\naddress = '*'\nbytes = '10m'\n\
                    [[limit]]\naddress = '10.0.0.0/8'\nuser = '*'\noperations = '7'\nbytes = 9\n[[limit]]\nbytes = 1";
        let limits = read(text).expect("legal");
        let to_toml: Vec<String> = limits.iter().map(ToString::to_string).collect();
        assert_eq!(to_toml, ["user=web prefix=a:", "address=*", "user=* address=10.0.0.0/8", "all"]);
        let rates: Vec<_> = limits.iter().map(|limit| (limit.operations, limit.bytes)).collect();
        assert_eq!(rates, [(Some(500), None), (None, Some(10 << 20)), (Some(7), Some(9)), (None, Some(1))]);
    }

    #[test]
    fn a_wrong_limit_is_one_line_that_says_what_was_expected() {
        for (table, error) in [
            ("operations = 0", "limit: operations = \"0\": expected a whole number above 0"),
            ("operations = '5k'", "limit: operations = \"5k\": expected a whole number above 0"),
            ("operations = -1", "limit: operations = \"-1\": expected a whole number above 0"),
            ("bytes = 'x'", "limit: bytes = \"x\": expected a size such as 512k, 64m or 2g"),
            ("user = 'a'", "limit user=a: operations or bytes are missing"),
            ("user = 'a:b'\nbytes = 1", "limit: user = \"a:b\": expected the name of a user, or * for each"),
            ("prefix = ''\nbytes = 1", "limit: prefix = \"\": expected a key prefix of 1 to 250 bytes without spaces"),
            ("bytes = 1\nbite = 2", "limit all: unknown key bite"),
            ("bytes = [[1], {}]", "limit: bytes = [[1], {}]: expected one value"),
            (
                "bytes = 1\n[[limit]]\noperations = 1",
                "limit all: there are two for the same; write operations and bytes into one",
            ),
        ] {
            assert_eq!(read(&format!("[[limit]]\n{table}")).err().as_deref(), Some(error));
        }
        for address in ["10.0.0.0/33", "::/129", "host", "10.0.0.0/", "/8", "10.0.0.0/-1", ""] {
            let error = read(&format!("[[limit]]\nbytes = 1\naddress = '{address}'")).expect_err("illegal");
            assert!(error.ends_with("expected an address, a network such as 10.0.0.0/8, or *"), "{error}");
        }
        assert_eq!(read("limit = 5").err().as_deref(), Some("write limits as [[limit]]"));
        let many = |count| {
            read(&(0..count).fold(String::new(), |all, n| all + &format!("[[limit]]\nuser = 'u{n}'\nbytes = 1\n")))
        };
        assert!(many(LIMITS_MAX).is_ok() && many(LIMITS_MAX + 1).is_err());
    }

    #[test]
    fn a_network_has_the_addresses_that_begin_like_it() {
        for (network, address, contains) in [
            ("10.0.0.0/8", "10.255.0.1", true),
            ("10.0.0.0/8", "11.0.0.0", false),
            ("10.1.2.3", "10.1.2.3", true),
            ("10.1.2.3", "10.1.2.2", false),
            ("0.0.0.0/0", "255.1.1.1", true),
            ("0.0.0.0/0", "::1", false),
            ("fd00::/64", "fd00::5:0:0:1", true),
            ("fd00::/64", "fd00:0:0:1::", false),
            ("::1", "::1", true),
        ] {
            let network = Network::parse(network).expect("a network");
            assert_eq!(network.contains(address.parse().expect("an address")), contains, "{network} {address}");
        }
    }
}
