//! memcached's built-in proxy, configured to write each item to several servers.

use std::io::{Error, Result};

use memring_launcher::Node;

use crate::pipeline::Pipeline;
use crate::protocols::ServerProtocol;
use crate::servers::{Contestant, ServerSettings};

/// Starts one proxy for these servers, and waits until it is ready.
pub(super) fn start(program: &Contestant, settings: &ServerSettings, servers: &[Node], copies: usize) -> Result<Node> {
    let addresses: Vec<&str> = servers.iter().map(|server| server.address.as_str()).collect();
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, configuration(&addresses, copies))?;

    program.start(settings, &format!("-o proxy_config=routelib,proxy_arg={}", file.path().display()))
}

/// Fails unless a set of each key reaches exactly so many servers, and a delete removes all its copies.
pub(super) fn check_copies(proxy: &Node, servers: &[Node], copies: usize, keys: &[String]) -> Result<()> {
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let mut client = connect(proxy)?;

    for (command, rest, expected) in [("set", " 0 0 1\r\n1", copies), ("delete", "", 0)] {
        client.write_each(keys.iter(), |out, key| out.extend(format!("{command} {key}{rest}\r\n").bytes()))?;

        if let Some(found) = count_copies(servers, &keys)?.into_iter().find(|found| *found != expected) {
            return Err(Error::other(format!("a {command} has left {found} copies instead of {expected}")));
        }
    }
    Ok(())
}

fn count_copies(servers: &[Node], keys: &[&str]) -> Result<Vec<usize>> {
    let mut copies = vec![servers.len(); keys.len()];
    for server in servers {
        let mut client = connect(server)?;
        client.send_get(keys)?;

        for at in client.missing(keys)?.ok_or_else(|| server.error("it has refused a get"))? {
            copies[at] -= 1;
        }
    }
    Ok(copies)
}

fn connect(server: &Node) -> Result<Pipeline> {
    Ok(Pipeline::new(server.connect()?, ServerProtocol::Memcached, 0))
}

/// A get tries the next pool after an error, but not after a miss. That is routelib's default, and its cheapest choice.
fn configuration(addresses: &[&str], copies: usize) -> String {
    let mut text = String::new();
    let mut names = Vec::new();
    for copy in 0..copies {
        let backends: Vec<&str> = pool(addresses.len(), copies, copy).map(|server| addresses[server]).collect();
        text += &format!("pools{{ copy{copy} = {{ backends = {{ '{}' }} }} }}\n", backends.join("', '"));
        names.push(format!("'copy{copy}'"));
    }

    let children = format!("{{ children = {{ {} }} }}", names.join(", "));
    let reads = format!("cmap = {{ [mcp.CMD_GET] = route_failover{children} }}");
    format!("{text}routes{{ {reads}, default = route_allsync{children} }}\n")
}

/// Returns the servers that hold one copy of all items. A key has the same position in each pool.
///
/// The pools are disjoint, like zones. If the servers cannot be divided evenly, each pool is a rotation of all of them.
fn pool(servers: usize, copies: usize, copy: usize) -> impl Iterator<Item = usize> {
    let step = if servers.is_multiple_of(copies) { copies } else { 1 };
    (0..servers).step_by(step).map(move |server| (server + copy) % servers)
}

#[cfg(test)]
mod tests {
    use super::pool;

    #[test]
    fn the_copies_of_a_key_are_on_different_servers_and_all_servers_hold_equally_many() {
        let pools = |servers, copies| -> Vec<Vec<usize>> {
            (0..copies).map(|copy| pool(servers, copies, copy).collect()).collect()
        };

        assert_eq!(pools(6, 3), [[0, 3], [1, 4], [2, 5]]);
        assert_eq!(pools(3, 2), [[0, 1, 2], [1, 2, 0]]);
    }
}
