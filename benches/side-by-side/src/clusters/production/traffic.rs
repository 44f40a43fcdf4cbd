//! Reads the kernel's byte counts of TCP connections, so that every kind of server is measured in the same way.

use std::io::{Error, Result};
use std::process::Command;

/// Returns the payload so far, in both directions, of the open connections that these local ports have accepted.
pub(super) fn bytes_at(ports: &[u16]) -> Result<u64> {
    if ports.is_empty() {
        return Ok(0);
    }

    let filters: Vec<String> = ports.iter().map(|port| format!("sport = :{port}")).collect();
    let output = Command::new("ss").args(["-tinH", &filters.join(" or ")]).output();
    let output = output.map_err(|error| Error::other(format!("cannot run ss, of iproute2: {error}")))?;
    if !output.status.success() {
        return Err(Error::other(format!("ss: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }

    Ok(sum(&String::from_utf8_lossy(&output.stdout)))
}

/// `bytes_sent` would include retransmissions.
fn sum(sockets: &str) -> u64 {
    let fields = sockets.split_ascii_whitespace().filter_map(|field| field.split_once(':'));
    let counts = fields.filter(|(name, _)| ["bytes_acked", "bytes_received"].contains(name));
    counts.filter_map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    #[test]
    fn both_directions_count_and_retransmissions_do_not() {
        let socket = "ESTAB 0 0 127.0.0.1:7 127.0.0.1:8\n\t cwnd:18 bytes_sent:90 bytes_acked:50 bytes_received:3\n";
        assert_eq!(super::sum(&socket.repeat(2)), 106);
    }
}
