//! memring nodes that found a ring together, which is much faster than joining one by one.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::clock::wait_for;
use crate::{Error, Node, Result};

/// How long after a start or a restart the nodes may take to see all members alive and synced.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);

/// The nodes of a ring, running or not. They are killed when it is dropped.
#[derive(Debug)]
pub struct Cluster {
    /// The founders, and then the nodes that were added.
    pub nodes: Vec<Node>,
    /// The folder with the log of each node, `NAME.log`. Tests can keep other files there.
    pub folder: PathBuf,
    founders: usize,
    temporary_folder: Option<TempDir>,
}

impl Cluster {
    /// Starts the nodes n1, n2 … with these options, and waits until the cluster is healthy.
    pub fn run(program: &str, size: usize, options: &[&str]) -> Result<Self> {
        let mut cluster = Self::new((1..=size).map(|number| Node::memring(program, &format!("n{number}"))))?;
        for node in &mut cluster.nodes {
            node.add_options(options.iter().copied());
        }

        cluster.start()?;
        Ok(cluster)
    }

    /// Prepares nodes to found a ring, with a temporary folder. None is started.
    pub fn new(nodes: impl IntoIterator<Item = Node>) -> Result<Self> {
        let folder = tempfile::tempdir().map_err(|error| Error(format!("a temporary folder: {error}")))?;

        let mut cluster = Self::in_folder(nodes, folder.path())?;
        cluster.temporary_folder = Some(folder);
        Ok(cluster)
    }

    /// Like [`Self::new`], with a folder that outlasts the cluster.
    pub fn in_folder(nodes: impl IntoIterator<Item = Node>, folder: &Path) -> Result<Self> {
        std::fs::create_dir_all(folder).map_err(|error| Error(format!("{}: {error}", folder.display())))?;

        let nodes: Vec<Node> = nodes.into_iter().collect();
        let mut cluster = Self { founders: nodes.len(), nodes, folder: folder.to_owned(), temporary_folder: None };

        (0..cluster.founders).try_for_each(|index| cluster.configure(index))?;
        Ok(cluster)
    }

    /// Prepares one more node to join the others. It is not started.
    pub fn add(&mut self, node: Node) -> Result<&mut Node> {
        let index = self.nodes.len();
        self.nodes.push(node);

        self.configure(index)?;
        Ok(&mut self.nodes[index])
    }

    /// Starts all nodes, and waits until the cluster is healthy.
    pub fn start(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Node::start)?;
        self.wait_healthy()
    }

    /// Returns the nodes' addresses for clients.
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(Node::socket_address).collect()
    }

    /// Waits until each node passes [`Node::check_healthy`]. Fails at once if a node has exited.
    pub fn wait_healthy(&mut self) -> Result<()> {
        let poll = || match self.nodes.iter_mut().try_for_each(Node::check_running) {
            Ok(()) => self.check_healthy().map(Ok).map_err(String::from),
            exited => Ok(exited),
        };
        wait_for(HEALTHY_WITHIN, poll).map_err(|why| Error(format!("the cluster is not healthy {why}")))?
    }

    fn check_healthy(&self) -> Result<()> {
        self.nodes.iter().try_for_each(|node| node.check_healthy(self.nodes.len()))
    }

    fn configure(&mut self, index: usize) -> Result<()> {
        let seeds: Vec<&str> = self.nodes.iter().map(|node| node.advertised.as_str()).collect();
        let (is_alone, seeds) = (seeds.len() == 1, seeds.join(","));

        let node = &mut self.nodes[index];
        if !is_alone {
            node.add_options(["--join", &seeds, "--expect", &self.founders.to_string()]);
        }
        node.log_to(&self.folder.join(format!("{}.log", node.name)))
    }
}
