//! Reads the kernel's counters of TCP connections, so that every kind of server is measured in the same way.

use std::collections::BTreeMap;
use std::io::{Error, Result};
use std::process::Command;

/// What connections have carried, in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Traffic {
    pub(super) bytes: u64,
    /// TCP segments with a payload. On loopback, a write of up to 64 KB is one segment, however many requests it holds.
    pub(super) messages: u64,
}

/// The traffic so far of open connections, by the local port that has accepted them.
pub(super) struct Connections(BTreeMap<u16, Traffic>);

impl Connections {
    pub(super) fn at(ports: &[u16]) -> Result<Self> {
        let filters: Vec<String> = ports.iter().map(|port| format!("sport = :{port}")).collect();
        let output = Command::new("ss").args(["-4tinHO", &filters.join(" or ")]).output();
        let output = output.map_err(|error| Error::other(format!("cannot run ss, of iproute2: {error}")))?;
        if !output.status.success() {
            return Err(Error::other(format!("ss: {}", String::from_utf8_lossy(&output.stderr).trim())));
        }

        Self::parse(&String::from_utf8_lossy(&output.stdout))
    }

    pub(super) fn traffic_since(&self, earlier: &Self, ports: &[u16]) -> Result<Traffic> {
        let growth = |value: fn(&Traffic) -> u64| {
            let total =
                |connections: &Self| ports.iter().filter_map(|port| connections.0.get(port)).map(value).sum::<u64>();
            let growth = total(self).checked_sub(total(earlier));
            growth.ok_or_else(|| Error::other("a connection has closed while its traffic was counted"))
        };
        Ok(Traffic { bytes: growth(|traffic| traffic.bytes)?, messages: growth(|traffic| traffic.messages)? })
    }

    fn parse(sockets: &str) -> Result<Self> {
        let mut by_port = BTreeMap::<u16, Traffic>::new();
        for socket in sockets.lines() {
            let port = local_port(socket).ok_or_else(|| Error::other(format!("ss: no local port in `{socket}`")))?;
            let traffic = by_port.entry(port).or_default();

            // `bytes_sent` would include retransmissions.
            traffic.bytes += sum(socket, ["bytes_acked", "bytes_received"]);
            traffic.messages += sum(socket, ["data_segs_out", "data_segs_in"]);
        }
        Ok(Self(by_port))
    }
}

fn local_port(socket: &str) -> Option<u16> {
    let (_, port) = socket.split_ascii_whitespace().nth(3)?.rsplit_once(':')?;
    port.parse().ok()
}

fn sum(socket: &str, names: [&str; 2]) -> u64 {
    let fields = socket.split_ascii_whitespace().filter_map(|field| field.split_once(':'));
    fields.filter(|(name, _)| names.contains(name)).filter_map(|(_, count)| count.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::{Connections, Traffic};

    #[test]
    fn both_directions_count_and_retransmitted_bytes_and_bare_acknowledgements_do_not() {
        let socket = "ESTAB 0 0 127.0.0.1:7 127.0.0.1:8 bytes_sent:90 bytes_acked:50 bytes_received:3 segs_out:9 \
                      data_segs_out:2 data_segs_in:1\n";
        let [none, two] = [0, 2].map(|count| Connections::parse(&socket.repeat(count)).expect("lines of ss"));

        assert_eq!(two.traffic_since(&none, &[7]).ok(), Some(Traffic { bytes: 106, messages: 6 }));
        assert_eq!(two.traffic_since(&none, &[8]).ok(), Some(Traffic::default()));
        assert!(none.traffic_since(&two, &[7]).is_err());
    }
}
