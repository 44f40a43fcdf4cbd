//! What a memring node reports on its admin port.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use super::Node;
use crate::{Client, Error, Result};

impl Node {
    /// Sends a GET, and returns the response with its status line and headers. Panics if there is none.
    #[track_caller]
    pub fn get(&self, path: &str) -> String {
        self.http_get(path).expect("the admin port answers")
    }

    /// Sends a GET, and returns the body. Fails unless the status is 200.
    pub fn get_ok(&self, path: &str) -> Result<String> {
        let response = self.http_get(path)?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();

        match head.split(' ').nth(1) {
            Some("200") => Ok(body.to_owned()),
            status => Err(Error(format!("{} {path}: {} {body}", self.name, status.unwrap_or("no response")))),
        }
    }

    /// Returns the body of a response of any status as JSON. Panics if it is something else.
    #[track_caller]
    pub fn get_json(&self, path: &str) -> Value {
        let response = self.get(path);
        let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {response}"))
    }

    /// Whether a load balancer would send clients to the node.
    pub fn is_ready(&self) -> bool {
        self.get_ok("/readyz").is_ok()
    }

    /// Whether the startup probe passes: the node holds its share of the data.
    pub fn is_synced(&self) -> bool {
        self.get_ok("/startupz").is_ok()
    }

    /// Returns the number of members that the node knows, in any state.
    #[track_caller]
    pub fn members(&self) -> usize {
        self.get_json("/api/cluster")["members"].as_array().map_or(0, Vec::len)
    }

    /// Whether the node has declared a member failed.
    pub fn sees_failure(&self) -> bool {
        self.member_list().is_ok_and(|members| members.iter().any(|member| member["state"] == "failed"))
    }

    /// Checks that the node passes its probes, and [`Self::check_members`].
    pub fn check_healthy(&self, members: usize) -> Result<()> {
        self.get_ok("/readyz")?;
        self.get_ok("/startupz")?;
        self.check_members(members)
    }

    /// Checks that the node sees exactly `count` members, all alive and with their whole share.
    pub fn check_members(&self, count: usize) -> Result<()> {
        let members = self.member_list()?;
        if are_healthy(&members, count) {
            return Ok(());
        }

        let describe = |member: &Value| format!("{} {} {}", member["name"], member["state"], member["synced"]);
        Err(Error(format!("{} sees {}", self.name, members.iter().map(describe).collect::<Vec<_>>().join(", "))))
    }

    fn member_list(&self) -> Result<Vec<Value>> {
        let view: Value = serde_json::from_str(&self.get_ok("/api/cluster")?).map_err(|error| self.error(error))?;
        view["members"].as_array().cloned().ok_or_else(|| self.error("it lists no members"))
    }

    fn http_get(&self, path: &str) -> Result<String> {
        http_get(&self.admin, path, self.admin_timeout).map_err(|error| Error(format!("{} {path}: {error}", self.name)))
    }
}

/// Sends an HTTP/1.0 GET to `IP:PORT`, and returns the response with its status line and headers.
pub fn http_get(address: &str, path: &str, timeout: Duration) -> io::Result<String> {
    let address: SocketAddr = address.parse().map_err(io::Error::other)?;
    let mut client = Client::over_tcp(TcpStream::connect_timeout(&address, timeout)?, timeout)?;

    client.try_send(format!("GET {path} HTTP/1.0\r\n\r\n"))?;
    io::read_to_string(client)
}

fn are_healthy(members: &[Value], count: usize) -> bool {
    members.len() == count && members.iter().all(|member| member["state"] == "alive" && member["synced"] == 1.0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::are_healthy;

    #[test]
    fn members_are_healthy_when_all_are_alive_and_hold_their_share() {
        let both =
            |state, synced| [json!({"state": "alive", "synced": 1.0}), json!({"state": state, "synced": synced})];

        assert!(are_healthy(&both("alive", 1.0), 2));
        assert!(!are_healthy(&both("alive", 1.0), 3));
        assert!(!are_healthy(&both("alive", 0.5), 2));
        assert!(!are_healthy(&both("failed", 1.0), 2));
    }
}
