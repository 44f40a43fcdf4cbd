//! Converts the addresses of `-l` (`proto[NAME]:tag[NAME]:ADDRESS:PORT` and shorter forms) to the syntax of `--listen`.
//!
//! Host names are not resolved here; the node does that when it binds.

use super::numbers::signed;

const TAG_BYTES_MAX: usize = 8;

/// Prefixes that override a listener's TLS mode: plaintext, TLS without client certificates, TLS with them.
pub(super) const TLS_PREFIXES: [&str; 3] = ["notls:", "btls:", "mtls:"];

const ASCII: &str = "proto[ascii]:";
const BINARY: &str = "proto[binary]:";
const NEGOTIATING: &str = "proto[negotiating]:";

pub(super) fn add(listeners: &mut Vec<String>, value: &str) -> Result<(), String> {
    for part in value.split([',', ';']).filter(|part| !part.is_empty()) {
        for listener in listener(part)? {
            if !listeners.contains(&listener) {
                listeners.push(listener);
            }
        }
    }
    Ok(())
}

/// `-Y` is a login of the text protocol, so memcached lets no listener speak the binary one. Returns a warning if a
/// listener was changed for that.
pub(super) fn restrict_to_ascii(listeners: &mut [String]) -> Result<Option<&'static str>, &'static str> {
    if listeners.iter().any(|listener| listener.contains(BINARY)) {
        return Err("proto[binary] is not possible with -Y; use -S");
    }
    let mut warning = None;
    for listener in listeners.iter_mut().filter(|listener| listener.contains(NEGOTIATING)) {
        *listener = listener.replace(NEGOTIATING, ASCII);
        warning = Some("with -Y, proto[negotiating] speaks only the text protocol");
    }
    Ok(warning)
}

/// Parses one listener. `*` expands to the IPv4 and IPv6 wildcard addresses.
fn listener(part: &str) -> Result<Vec<String>, String> {
    let found = TLS_PREFIXES.into_iter().find_map(|word| Some((word, part.strip_prefix(word)?)));
    let (tls, part) = found.unwrap_or(("", part));
    let (protocol, part) = split_protocol(part)?;
    let (host, port) = host_and_port(without_tag(part)?)?;
    let port = match port {
        None => None,
        // In memcached both -1 and 0 mean "any free port".
        Some(text) => Some(match signed(text) {
            Some(-1) => 0,
            number => number.and_then(|number| u16::try_from(number).ok()).ok_or_else(|| no_port(text))?,
        }),
    };
    let with_port = |host: &str| match port {
        None => format!("{tls}{protocol}{host}"),
        Some(port) if host.contains(':') => format!("{tls}{protocol}[{host}]:{port}"),
        Some(port) => format!("{tls}{protocol}{host}:{port}"),
    };
    match host {
        "" => Err(format!("{part:?}: the address is missing")),
        "*" => Ok(vec![with_port("0.0.0.0"), with_port("::")]),
        host => Ok(vec![with_port(host)]),
    }
}

fn no_port(text: &str) -> String {
    format!("{text:?} is not a port")
}

/// Splits off the protocol prefix, which is empty if the listener has none.
fn split_protocol(part: &str) -> Result<(&'static str, &str), String> {
    let Some(named) = part.strip_prefix("proto[") else { return Ok(("", part)) };
    let (name, rest) = named.split_once(']').ok_or_else(|| format!("{part:?}: a ] is missing"))?;
    // memcached accepts any prefix of a protocol name, and treats an unknown name as its default.
    let word = [ASCII, BINARY, NEGOTIATING].into_iter().find(|word| word["proto[".len()..].starts_with(name));
    if word.is_none() && "proxy".starts_with(name) {
        return Err("memring has no proxy".to_owned());
    }
    Ok((word.unwrap_or_default(), rest.strip_prefix(':').unwrap_or(rest)))
}

/// Validates and removes a tag. Tags name listeners in memcached's proxy and log, and have no use here.
fn without_tag(part: &str) -> Result<&str, String> {
    let (tagged, close) = match (part.strip_prefix("tag["), part.strip_prefix("tag_")) {
        (Some(tagged), _) => (tagged, ']'),
        (None, Some(tagged)) => (tagged, '_'),
        (None, None) => return Ok(part),
    };
    let (name, rest) = tagged.split_once(close).ok_or_else(|| format!("{part:?}: a {close} is missing"))?;
    if !(1..=TAG_BYTES_MAX).contains(&name.len()) {
        return Err(format!("a tag has 1 to {TAG_BYTES_MAX} bytes, not {name:?}"));
    }
    Ok(rest.strip_prefix(':').unwrap_or(rest))
}

/// The host without brackets, and the port if there is one.
fn host_and_port(part: &str) -> Result<(&str, Option<&str>), String> {
    if let Some(bracketed) = part.strip_prefix('[') {
        let (host, rest) = bracketed.split_once(']').ok_or_else(|| format!("{part:?}: a ] is missing"))?;
        return Ok((host, rest.split_once(':').map(|(_, port)| port)));
    }
    // Two colons or more, and no brackets: an IPv6 address without a port.
    Ok(match part.split_once(':') {
        Some((host, port)) if !port.contains(':') => (host, Some(port)),
        _ => (part, None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_are_read_as_memcached_reads_them() {
        let cases: [(&str, Option<&[&str]>); 28] = [
            ("127.0.0.1", Some(&["127.0.0.1"])),
            ("127.0.0.1,::1", Some(&["127.0.0.1", "::1"])),
            ("127.0.0.1;::1", Some(&["127.0.0.1", "::1"])),
            (",127.0.0.1,,127.0.0.1", Some(&["127.0.0.1"])),
            ("[::1]", Some(&["::1"])),
            ("[::1]:11212", Some(&["[::1]:11212"])),
            ("localhost:11212", Some(&["localhost:11212"])),
            ("*", Some(&["0.0.0.0", "::"])),
            ("*:11212", Some(&["0.0.0.0:11212", "[::]:11212"])),
            ("127.0.0.1:-1", Some(&["127.0.0.1:0"])),
            ("proto[ascii]:127.0.0.1", Some(&["proto[ascii]:127.0.0.1"])),
            ("proto[negotiating]:127.0.0.1", Some(&["proto[negotiating]:127.0.0.1"])),
            ("proto[other]:127.0.0.1", Some(&["127.0.0.1"])),
            ("tag[a]:[::1]:1", Some(&["[::1]:1"])),
            ("[fe80::1%eth0]:1", Some(&["[fe80::1%eth0]:1"])),
            (
                "proto[binary]:tag[services]:10.0.0.1:1,proto[ascii]:tag_tools_:10.0.0.1:2",
                Some(&["proto[binary]:10.0.0.1:1", "proto[ascii]:10.0.0.1:2"]),
            ),
            ("127.0.0.1:x", None),
            ("127.0.0.1:", None),
            ("127.0.0.1:70000", None),
            (":11212", None),
            ("[::1", None),
            ("proto[bin]:*", Some(&["proto[binary]:0.0.0.0", "proto[binary]:::"])),
            ("proto[proxy]:127.0.0.1", None),
            ("proto[ascii:127.0.0.1", None),
            ("tag[]:127.0.0.1", None),
            ("tag[ninebytes]:127.0.0.1", None),
            ("notls:127.0.0.1:11211", Some(&["notls:127.0.0.1:11211"])),
            ("mtls:proto[ascii]:::1", Some(&["mtls:proto[ascii]:::1"])),
        ];
        for (value, expected) in cases {
            let mut listeners = Vec::new();
            let read = add(&mut listeners, value).ok().map(|()| listeners.as_slice());
            let read = read.map(|read| read.iter().map(String::as_str).collect::<Vec<_>>());
            assert_eq!(read.as_deref(), expected, "{value}");
        }
    }
}
