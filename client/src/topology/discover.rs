//! Discovers the topology by querying one server.

use std::net::Ipv6Addr;
use std::time::Duration;

use memring_protocol::text::read_ring_text;
use tokio::time::Instant;

use super::{Hash, Ring, Topology};
use crate::error::Error;
use crate::link::{AnswerValidator, Link, LinkRequest};
use crate::wire::answer::{Answer, UNAUTHENTICATED};
use crate::wire::pipeline::Pipeline;

/// A statistic that memcached does not have.
const MEMRING_ONLY_STAT: &str = "ring_epoch";

pub(crate) struct DiscoveryParams<'a> {
    /// The servers to use if none names others.
    pub(crate) seeds: &'a [String],
    /// How keys are placed on memcached servers.
    pub(crate) hash: Hash,
    /// The last topology. Its placement is kept if it is still right.
    pub(crate) before: Option<&'a Topology>,
    pub(crate) timeout: Duration,
}

/// Requests the ring. memcached and nodes before 0.2 do not support that, so it falls back to their list of nodes.
pub(crate) async fn discover(link: &Link, params: &DiscoveryParams<'_>) -> Result<Topology, Error> {
    match query(link, params, |request| request.config_get("ring")).await? {
        Answer::Config(text) => match read_ring_text(&text) {
            Ok(Some(description)) => {
                let before = params.before.and_then(Topology::ring);
                return Ok(Topology::of_ring(Ring::of(description, before)));
            }
            Ok(None) => return Ok(Topology::of_any_node(params.seeds)),
            // The format of a later release. The server is memring, and any of its nodes answers.
            Err(_) => {}
        },
        // It would refuse any other question too.
        Answer::Refused(message) if message == UNAUTHENTICATED => return Err(Error::Refused(message)),
        Answer::Refused(_) => {
            if !is_memring(link, params).await? {
                let list = cluster(link, params).await?;
                return Ok(Topology::of_memcached(list.as_deref().unwrap_or(params.seeds), params.hash));
            }
        }
        other => return Err(unexpected(&other)),
    }
    let list = cluster(link, params).await?;
    Ok(Topology::of_any_node(list.as_deref().unwrap_or(params.seeds)))
}

/// memring gives memcached's version as its own, but has more statistics.
async fn is_memring(link: &Link, params: &DiscoveryParams<'_>) -> Result<bool, Error> {
    let stats = query(link, params, |request| request.stats("").expect("no words are a line")).await?;
    Ok(matches!(stats, Answer::Stats(stats) if stats.iter().any(|(name, _)| name == MEMRING_ONLY_STAT)))
}

/// `config get cluster`, which hosted memcached knows too; `None` if the server does not know it or lists nobody.
async fn cluster(link: &Link, params: &DiscoveryParams<'_>) -> Result<Option<Vec<String>>, Error> {
    match query(link, params, |request| request.config_get("cluster")).await? {
        Answer::Config(text) => Ok(Some(parse_node_list(&text)).filter(|list| !list.is_empty())),
        Answer::Refused(_) => Ok(None),
        other => Err(unexpected(&other)),
    }
}

/// The nodes of `<version>\n<host>|<ip>|<port> …`. Other words are ignored.
fn parse_node_list(text: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(text);
    let nodes = text.lines().nth(1).unwrap_or_default().split_whitespace();
    let address = |node: &str| {
        let mut parts = node.split('|');
        let (host, ip, port) = (parts.next()?, parts.next()?, parts.next()?.parse::<u16>().ok()?);
        let host = if host.is_empty() { ip } else { host };
        match host.parse::<Ipv6Addr>() {
            Ok(ip) => Some(format!("[{ip}]:{port}")),
            Err(_) => (!host.is_empty()).then(|| format!("{host}:{port}")),
        }
    };
    nodes.filter_map(address).collect()
}

async fn query(link: &Link, params: &DiscoveryParams<'_>, add: impl FnOnce(&mut Pipeline)) -> Result<Answer, Error> {
    let mut request = Pipeline::new();
    add(&mut request);
    let (bytes, expected) = request.into_only();
    link.call(
        LinkRequest::Encoded { bytes, expected, validator: AnswerValidator::If(|_| true) },
        Instant::now() + params.timeout,
        params.timeout,
    )
    .await
}

fn unexpected(answer: &Answer) -> Error {
    match answer {
        Answer::Failed(text) => Error::Failed(text.clone()),
        other => Error::OutOfProtocol(format!("{other:?} does not describe the cluster")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_nodes_is_read_as_hosted_caches_write_it() {
        for (text, addresses) in [
            ("12\na.example|10.0.0.1|11211 b.example|10.0.0.2|11212\n", &["a.example:11211", "b.example:11212"][..]),
            ("12\na.example||11211\n", &["a.example:11211"]),
            ("3\n127.0.0.1|127.0.0.1|11211 [::1]|::1|11213\n", &["127.0.0.1:11211", "[::1]:11213"]),
            ("3\n|10.0.0.1|11211 a|b ||1 a|b|x\n", &["10.0.0.1:11211"]),
            ("3\n\n", &[]),
            ("3\n|fd00::1|9000", &["[fd00::1]:9000"]),
            ("3", &[]),
            ("", &[]),
        ] {
            assert_eq!(parse_node_list(text.as_bytes()), addresses, "{text:?}");
        }
    }
}
