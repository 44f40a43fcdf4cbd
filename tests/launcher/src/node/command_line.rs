//! The command line with which a node starts, and its changes between starts.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::process::Command;

use super::Node;
use crate::command_without_configuration;

/// The addresses of a memring node that is not simply on 127.0.0.1.
#[derive(Clone, Copy, Debug)]
pub struct Hosts {
    /// Where it listens for clients.
    pub clients: IpAddr,
    /// Where it listens for peers and administrators.
    pub peers: IpAddr,
    /// Where peers connect to.
    pub advertised: IpAddr,
}

#[derive(Debug, Default)]
pub(super) struct CommandLine {
    /// Programs such as `taskset`, which run the rest.
    wrappers: Vec<String>,
    program: String,
    arguments: Vec<String>,
    overrides: Vec<String>,
}

impl Node {
    /// Adds options to all later starts.
    pub fn add_options(&mut self, options: impl IntoIterator<Item = impl Into<String>>) -> &mut Self {
        self.command_line.arguments.extend(options.into_iter().map(Into::into));
        self
    }

    /// Sets options that later starts get in place of those of the same name, and of the earlier overrides.
    pub fn set_overrides(&mut self, options: impl IntoIterator<Item = impl Into<String>>) -> &mut Self {
        self.command_line.overrides = options.into_iter().map(Into::into).collect();
        self
    }

    /// Runs the command line through a program such as `taskset`, which must `exec` it.
    pub fn wrap(&mut self, wrapper: impl IntoIterator<Item = impl Into<String>>) -> &mut Self {
        self.command_line.wrappers.splice(..0, wrapper.into_iter().map(Into::into));
        self
    }

    /// Sets the program of later starts, such as another release.
    pub fn set_program(&mut self, program: &str) -> &mut Self {
        program.clone_into(&mut self.command_line.program);
        self
    }

    /// Moves a memring node to other hosts. It keeps its ports.
    pub fn set_hosts(&mut self, hosts: Hosts) -> &mut Self {
        for (address, host) in [
            (&mut self.address, hosts.clients),
            (&mut self.peers, hosts.peers),
            (&mut self.admin, hosts.peers),
            (&mut self.advertised, hosts.advertised),
        ] {
            let port = address.parse::<SocketAddr>().expect("an IP address and a port").port();
            *address = SocketAddr::new(host, port).to_string();
        }

        self.add_options(["--listen", &hosts.clients.to_string()])
            .add_options(["--peer-listen", &hosts.peers.to_string()])
            .add_options(["--advertise", &hosts.advertised.to_string()])
    }
}

impl CommandLine {
    pub(super) fn new(program: &str, arguments: &str) -> Self {
        let arguments = arguments.split_ascii_whitespace().map(str::to_owned).collect();
        Self { program: program.to_owned(), arguments, ..Self::default() }
    }

    pub(super) fn command(&self) -> Command {
        assert!(!self.program.is_empty(), "a node of `Node::run` cannot start again");

        let words = self.words();
        let mut command = command_without_configuration(words[0]);
        command.args(&words[1..]);
        command
    }

    fn words(&self) -> Vec<&str> {
        let mut words: Vec<&String> = self.wrappers.iter().chain([&self.program]).collect();

        let mut arguments = self.arguments.iter();
        while let Some(word) = arguments.next() {
            if word.starts_with("--") && self.overrides.contains(word) {
                arguments.next();
            } else {
                words.push(word);
            }
        }

        words.into_iter().chain(&self.overrides).map(String::as_str).collect()
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::Node;

    #[test]
    fn an_override_replaces_an_option_with_its_value_and_the_last_wrapper_comes_first() {
        let mut node = Node::other("old", "n1", |_| "serve --replicas 2 -m 8".to_owned());
        node.wrap(["nice"]).wrap(["taskset", "1"]).set_program("new").set_overrides(["--replicas", "3"]);

        assert_eq!(node.command_line.to_string(), "taskset 1 nice new serve -m 8 --replicas 3");
    }
}
