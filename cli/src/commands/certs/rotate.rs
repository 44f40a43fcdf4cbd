//! `memring certs rotate`: replaces the certificates and the gossip key of a running cluster.
//!
//! Nodes encrypt their membership packets (gossip) with the first key of the key file, and decrypt with any of its
//! keys. So the new key is added, then moved to the front, and then the old one is removed. Each step waits until all
//! nodes have loaded the files of the previous one, so no node receives a packet that it cannot decrypt.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use memring_client::{Connection, Ring};
use memring_daemon::config;
use tokio::time::Instant;

use super::directory::{self, CertDir};
use super::keys::{self, GossipKeyFile};
use super::{days_argument, days_of, dir_argument, dir_of, print_file, renew_all, value};
use crate::output::outcome::{self, Failure, INTERRUPTED};
use crate::output::print;
use crate::remote::servers::{self, Servers};
use crate::remote::tls;

/// How often the nodes are polled. They check their files every few seconds.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const NO_TLS: &str = "no-tls";

pub(super) fn command() -> Command {
    Command::new("rotate")
        .about("Rotate the certificates and the gossip key of a running cluster")
        .arg(dir_argument())
        .arg(days_argument())
        .arg(value("deploy-hook", "COMMAND", "Shell command that copies the files to the nodes, run after each step"))
        .arg(value("wait", "TIME", "How long the nodes may take to load each step's files").default_value("5m"))
        .arg(Arg::new(NO_TLS).long(NO_TLS).action(ArgAction::SetTrue).help("The nodes' client ports do not use TLS"))
        .args(servers::arguments())
        .mut_arg("ca", |ca| ca.help("CA certificates of the nodes [ca.crt of DIR]"))
        .after_help(
            "The command renews all certificates in DIR. It then adds a gossip key, switches to it, and removes the\n\
             old one. Before each step it waits until every node has loaded the files, so the cluster keeps\n\
             running. The nodes must be able to read DIR, or --deploy-hook must copy it to them. If the command is\n\
             interrupted, run it again.\n\n\
             Examples:\n  memring certs rotate tls --server n1:11211\n  \
             memring certs rotate tls --server n1:11211 --deploy-hook './copy-to-nodes tls'",
        )
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(async {
        let rotation = Rotation::from_args(matches)?;
        tokio::select! {
            done = rotation.run() => done.map(|()| ExitCode::SUCCESS).map_err(Failure::Failed),
            _ = tokio::signal::ctrl_c() => {
                outcome::print_error("stopped between two steps; the cluster runs on, and the same command continues");
                Ok(ExitCode::from(INTERRUPTED))
            }
        }
    })
}

struct Rotation {
    dir: CertDir,
    path: PathBuf,
    days: u32,
    hook: Option<String>,
    wait: Duration,
    servers: Servers,
    /// The nodes whose certificate came from this directory at the start. Others may get theirs elsewhere.
    managed_nodes: BTreeSet<String>,
}

/// The gossip keys and the certificate expiry that a node reports in `stats tls`.
#[derive(Clone, PartialEq, Eq, Debug)]
struct LoadedKeys {
    keys: Vec<String>,
    expires: Option<i64>,
}

impl Rotation {
    fn from_args(matches: &ArgMatches) -> Result<Self, Failure> {
        let path = dir_of(matches);
        let dir = CertDir::existing(&path)?;
        let wait = matches.get_one::<String>("wait").map_or("", String::as_str);
        let wait = config::duration(wait).map_err(|why| Failure::Usage(format!("--wait {wait}: {why}")))?;
        let tls = if matches.get_flag(NO_TLS) { None } else { tls::from_args(matches, Some(&dir.path("ca.crt")))? };
        let servers = Servers::from_args_with_tls(matches, tls)?.with_cluster()?;
        let hook = matches.get_one::<String>("deploy-hook").cloned();
        Ok(Self { dir, path, days: days_of(matches), hook, wait, servers, managed_nodes: BTreeSet::new() })
    }

    async fn run(mut self) -> Result<(), String> {
        let mut keys = GossipKeyFile::read(&self.dir)?;
        self.managed_nodes = self.check(&keys.names()).await?;
        // Several keys mean that a rotation was interrupted. Let all nodes catch up, and keep only the first key.
        if keys.names().len() > 1 {
            print("taking up an earlier rotation\n");
            self.finish_step(&keys).await?;
            let old = keys.remove(None)?.join(", ");
            self.step(&keys, &format!("{old} removed")).await?;
        }
        renew_all(&self.dir, &[], &[], self.days)?;
        let new = keys.add()?;
        self.step(&keys, &format!("{new} added")).await?;
        keys.use_key(Some(&new))?;
        self.step(&keys, &format!("{new} sends")).await?;
        let old = keys.remove(None)?.join(", ");
        self.step(&keys, &format!("{old} removed")).await
    }

    async fn step(&self, keys: &GossipKeyFile, what: &str) -> Result<(), String> {
        keys.write(&self.dir)?;
        print_file(&self.dir, keys::FILE, what);
        self.finish_step(keys).await
    }

    /// Runs the deploy hook, and waits until all nodes have loaded the files.
    async fn finish_step(&self, keys: &GossipKeyFile) -> Result<(), String> {
        if let Some(hook) = &self.hook {
            run_hook(hook, &self.path).await?;
        }
        let (names, deadline) = (keys.names(), Instant::now() + self.wait);
        let mut shown = String::new();
        loop {
            let missing = match self.poll_nodes().await {
                Ok(nodes) => self.missing(&nodes, &names),
                Err(error) => error,
            };
            if missing.is_empty() {
                print("all nodes have read the files\n");
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(format!(
                    "not all nodes have read the files of {} within {:?}: {missing}; run the command again to continue",
                    self.path.display(),
                    self.wait
                ));
            }
            if missing != shown {
                print(&format!("waiting for nodes to read the files: {missing}\n"));
                shown = missing;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the nodes that have not loaded the current files, or do not answer.
    fn missing(&self, nodes: &BTreeMap<String, Result<LoadedKeys, String>>, keys: &[String]) -> String {
        let missing = nodes.iter().filter_map(|(name, loaded)| match loaded {
            Ok(loaded)
                if loaded.keys == keys
                    && (!self.managed_nodes.contains(name) || self.has_current_cert(name, loaded)) =>
            {
                None
            }
            Ok(_) => Some(name.clone()),
            Err(error) => Some(format!("{name} ({error})")),
        });
        missing.collect::<Vec<_>>().join(", ")
    }

    /// Whether a node uses the certificate that the directory has for it.
    fn has_current_cert(&self, node: &str, loaded: &LoadedKeys) -> bool {
        let files = [node, super::EVERY_NODE_FILE].into_iter().filter(|name| *name != directory::CA);
        let info = files.filter_map(|name| self.dir.cert_info(name).ok()).next();
        info.is_some_and(|info| loaded.expires == Some(info.expires))
    }

    /// Checks that every node's gossip keys are compatible with the directory's; otherwise the rotation would cut the
    /// node off. Returns the nodes whose certificates come from the directory.
    async fn check(&self, keys: &[String]) -> Result<BTreeSet<String>, String> {
        let mut managed_nodes = BTreeSet::new();
        for (name, loaded) in self.poll_nodes().await? {
            let loaded = loaded.map_err(|error| format!("{name}: {error}"))?;
            // The node and the directory must each have the key with which the other one encrypts.
            let is_compatible =
                loaded.keys.first().is_some_and(|sends| keys.contains(sends)) && loaded.keys.contains(&keys[0]);
            if !is_compatible {
                let (its, own) = (loaded.keys.join(", "), keys.join(", "));
                return Err(format!("{name} has the gossip keys {its}, and {} has {own}", self.path.display()));
            }
            if self.has_current_cert(&name, &loaded) {
                managed_nodes.insert(name);
            }
        }
        Ok(managed_nodes)
    }

    /// Queries what each member of the cluster has loaded.
    async fn poll_nodes(&self) -> Result<BTreeMap<String, Result<LoadedKeys, String>>, String> {
        let fetch_ring =
            async |server: &str| self.servers.connect(server).await?.ring().await.map_err(servers::describe_error);
        let ring = self.servers.try_each(fetch_ring).await?.ok_or("the node is in no ring yet")?;
        let mut loaded = BTreeMap::new();
        for (member, health) in Ring::of(ring, None).members() {
            let answer = match health.client {
                Some(address) => self.poll_node(&address.to_string()).await,
                None => Err("its address is not known".to_owned()),
            };
            loaded.insert(member.name.to_string(), answer);
        }
        Ok(loaded)
    }

    async fn poll_node(&self, address: &str) -> Result<LoadedKeys, String> {
        let mut connection: Connection = self.servers.connect(address).await?;
        let stats = connection.stats("tls").await.map_err(servers::describe_error)?;
        let value = |stat: &str| stats.iter().find(|(name, _)| name == stat).map(|(_, value)| value.as_str());
        let keys = value("gossip_keys").filter(|keys| !keys.is_empty()).ok_or("it has no --gossip-keys")?;
        let expires = value("cert_expires").and_then(|seconds| seconds.parse().ok());
        Ok(LoadedKeys { keys: keys.split(',').map(|key| key.trim().to_owned()).collect(), expires })
    }
}

async fn run_hook(hook: &str, dir: &Path) -> Result<(), String> {
    let context = |why: String| format!("--deploy-hook {hook}: {why}");
    let mut shell = tokio::process::Command::new("sh");
    let result = shell.args(["-c", hook]).env("MEMRING_CERTS", dir).kill_on_drop(true).status().await;
    match result.map_err(|error| context(error.to_string()))? {
        status if status.success() => Ok(()),
        status => Err(context(status.to_string())),
    }
}
