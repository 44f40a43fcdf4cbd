//! `memring certs`: nodes and clients accept what it creates, and a running cluster gets new certificates step by step.
//!
//! The nodes of the second part are mocks that report which files they have read.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use memring_tls::{
    CertificateInfo, Keyring, MinVersion, PeerConfigs, PeerNames, SecureStream, ServerFiles, Session, Verify,
};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::certificates;
use crate::real::{capture, memring, runtime};

fn certs(words: &[&str]) -> (Option<i32>, String, String) {
    capture(memring(&["certs"]).args(words))
}

/// With success, and nothing on standard error.
#[track_caller]
fn made(words: &[&str]) -> String {
    let (code, text, error) = certs(words);
    assert_eq!((code, error.as_str()), (Some(0), ""), "{words:?}");
    text
}

fn files(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<String> = names.map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn peers(folder: &Path, file: &str, node: &str, cluster: &str) -> Result<PeerConfigs, String> {
    let [cert, key] = ["crt", "key"].map(|end| folder.join(format!("{file}.{end}")));
    let names = PeerNames::new(cluster).expect("legal");
    PeerConfigs::read(&cert, &key, &folder.join("ca.crt"), names, node).map_err(|error| error.to_string())
}

#[test]
fn a_folder_has_all_that_nodes_and_clients_need() {
    let top = tempfile::tempdir().expect("a folder");
    let folder = top.path().join("new/tls");
    let dir = folder.to_str().expect("text");
    let text = made(&["create", dir, "--cluster-name", "prod", "--node", "n1", "--node", "n2", "--host", "10.0.0.1"]);
    assert_eq!(text.matches(": new, ").count(), 4, "{text}");
    assert_eq!(files(&folder), ["ca.crt", "ca.key", "gossip.keys", "n1.crt", "n1.key", "n2.crt", "n2.key"]);
    for name in files(&folder) {
        let mode = fs::metadata(folder.join(&name)).expect("it is there").mode() & 0o777;
        assert_eq!(mode, if name.ends_with(".crt") { 0o644 } else { 0o600 }, "{name}");
    }
    assert!(peers(&folder, "n1", "n1", "prod").is_ok() && peers(&folder, "n1", "n2", "prod").is_err());
    let facts = |name: &str| CertificateInfo::read(&folder.join(format!("{name}.crt"))).expect("a certificate");
    assert_eq!(
        facts("n1").names,
        ["n1.prod.memring", "prod.memring", "n1", "localhost", "127.0.0.1", "::1", "10.0.0.1"]
    );
    // Both are made within seconds, which may end a minute.
    let hours = (facts("ca").expires - facts("n1").expires + 30 * 60) / (60 * 60);
    assert_eq!(hours, 9 * 365 * 24);

    // Again: what is there stays, what is missing comes, for the same cluster.
    let before: Vec<Vec<u8>> = files(&folder).iter().map(|name| fs::read(folder.join(name)).expect("a file")).collect();
    let text = made(&["create", dir, "--node", "n1", "--node", "*"]);
    assert_eq!((text.matches(": kept, ").count(), text.matches(": new, ").count()), (3, 1), "{text}");
    assert!(peers(&folder, "nodes", "anyone", "prod").is_ok());
    fs::remove_file(folder.join("nodes.crt")).expect("it is there");
    fs::remove_file(folder.join("nodes.key")).expect("it is there");
    let after: Vec<Vec<u8>> = files(&folder).iter().map(|name| fs::read(folder.join(name)).expect("a file")).collect();
    assert!(before == after);

    made(&["client", dir, "billing", "--days", "7"]);
    assert_eq!(facts("billing").names, ["billing"]);
    let ends = facts("n1").expires;
    made(&["renew", dir, "n1", "--host", "cache.example", "--days", "1000"]);
    assert_eq!(((facts("n1").expires - ends + 60) / (24 * 60 * 60), facts("n1").names.len()), (635, 8));
    let shown = made(&["show", dir, "--json"]);
    let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
    assert_eq!(shown["certificates"].as_array().map(Vec::len), Some(3));
    assert_eq!(made(&["show", dir]).lines().count(), 5);
}

#[test]
fn gossip_keys_change_in_three_steps() {
    let top = tempfile::tempdir().expect("a folder");
    let dir = top.path().to_str().expect("text");
    made(&["create", dir]);
    let names = || Keyring::read(&top.path().join("gossip.keys")).expect("keys").names();
    let old = names();
    made(&["gossip-key", dir, "add"]);
    let both = names();
    assert_eq!((both.len(), &both[..1]), (2, &old[..]));
    made(&["gossip-key", dir, "use"]);
    assert_eq!(names(), [both[1].clone(), both[0].clone()]);
    // Certificates may come from elsewhere.
    fs::remove_file(top.path().join("ca.crt")).expect("removed");
    made(&["gossip-key", dir, "remove"]);
    assert_eq!(names(), [both[1].clone()]);
}

#[test]
fn what_cannot_be_is_refused_and_nothing_is_written() {
    let top = tempfile::tempdir().expect("a folder");
    let path = |name: &str| top.path().join(name).to_string_lossy().into_owned();
    let dir = path("tls");
    for (words, why) in [
        (&["create", &dir, "--node", "a/b"][..], "cannot be the name in a certificate"),
        (&["create", &dir, "--node", "n1", "--node", "ca"], "its files would be called like others"),
        (&["create", &dir, "--host", "a b"], "cannot be the name in a certificate"),
        (&["create", &dir, "--cluster-name", "a b"], "cannot be the name in a certificate"),
        (&["create", &dir, "--days", "0"], "0 is not in 1..=7300"),
        (&["gossip-key", &dir, "shuffle"], "[possible values: add, use, remove]"),
    ] {
        let (code, text, error) = certs(words);
        assert_eq!((code, text.as_str(), error.lines().count()), (Some(2), "", 1), "{error}");
        assert!(error.contains(why), "{error}");
    }
    for words in [&["client", &dir, "ann"][..], &["renew", &dir], &["show", &dir], &["gossip-key", &dir, "add"]] {
        let (code, _, error) = certs(words);
        assert!(code == Some(1) && error.contains("make it with memring certs create"), "{error}");
    }
    assert!(!PathBuf::from(&dir).exists());
    made(&["create", &dir, "--node", "n1"]);
    for (words, why) in [
        (&["client", &dir, "n1"][..], "n1.crt exists"),
        (&["client", &dir, "n2.memring.memring"], "not possible as the name of a client"),
        (&["create", &dir, "--node", "n1", "--host", "other"], "is not for other"),
        (&["renew", &dir, "n2"], "n2.crt: not there"),
        (&["gossip-key", &dir, "use", "12345678"], "no key is called 12345678"),
    ] {
        let (code, _, error) = certs(words);
        assert!(code != Some(0) && error.contains(why), "{error}");
    }
    // A CA of somebody else.
    let other = certificates::Authority::new();
    fs::copy(other.path("ca.crt"), path("tls/ca.crt")).expect("copied");
    let (code, _, error) = certs(&["renew", &dir]);
    assert!(code == Some(1) && error.contains("ca.key: not the key of "), "{error}");
}

/// Mock nodes that reread the directory on a request, but each only on every nth.
struct Cluster {
    folder: PathBuf,
    addresses: Vec<String>,
    /// What each node has read, and how many requests it got.
    read: Mutex<Vec<(Vec<String>, i64, usize)>>,
}

impl Cluster {
    fn now(&self, node: usize) -> (Vec<String>, i64) {
        let keys = Keyring::read(&self.folder.join("gossip.keys")).expect("keys").names();
        (keys, CertificateInfo::read(&self.folder.join(format!("n{node}.crt"))).expect("a certificate").expires)
    }

    fn ring(&self) -> String {
        let head = "1\nring id=00000000000000ab epoch=7 replicas=2 vnodes=256 cluster=memring\n".to_owned();
        self.addresses.iter().enumerate().fold(head, |text, (number, address)| {
            let line = format!("standing=active client={address} state=alive synced=1000");
            format!("{text}member name=n{number} slot={} zone= weight=100 {line}\n", number + 1)
        })
    }

    fn stats(&self, node: usize) -> String {
        let mut read = self.read.lock();
        read[node].2 += 1;
        if read[node].2.is_multiple_of(node + 2) {
            let (keys, expires) = self.now(node);
            (read[node].0, read[node].1) = (keys, expires);
        }
        for (sender, ..) in &*read {
            assert!(read.iter().all(|(opens, ..)| opens.contains(&sender[0])), "one is not understood: {read:?}");
        }
        format!("STAT gossip_keys {}\r\nSTAT cert_expires {}\r\nEND\r\n", read[node].0.join(","), read[node].1)
    }

    async fn serve(self: Arc<Self>, node: usize, listener: TcpListener) {
        loop {
            let (stream, _) = listener.accept().await.expect("a client");
            let [cert, key] = ["crt", "key"].map(|end| self.folder.join(format!("n{node}.{end}")));
            let files = ServerFiles { cert, key, ca: None };
            let config = memring_tls::server_config(&files, Verify::None, MinVersion::V1_2).expect("a certificate");
            let session = Session::server(config).expect("a session");
            let mut stream = BufReader::new(SecureStream::establish(stream, session).await.expect("a handshake"));
            let mut line = String::new();
            while stream.read_line(&mut line).await.is_ok_and(|count| count > 0) {
                let answer = match line.trim_end() {
                    "config get ring" => {
                        let ring = self.ring();
                        format!("CONFIG ring 0 {}\r\n{ring}\r\nEND\r\n", ring.len())
                    }
                    line if line.starts_with("version") => "VERSION 1.6.45\r\n".to_owned(),
                    "stats tls" => self.stats(node),
                    other => panic!("{other}"),
                };
                stream.write_all(answer.as_bytes()).await.expect("answered");
                stream.flush().await.expect("answered");
                line.clear();
            }
        }
    }

    /// Three nodes by the certificates of this folder. Their threads end with the test's process.
    fn start(folder: &Path) -> Arc<Self> {
        let listeners = [0; 3].map(|_| std::net::TcpListener::bind("127.0.0.1:0").expect("a port"));
        let addresses = listeners.iter().map(|listener| listener.local_addr().expect("bound").to_string()).collect();
        let own = Self { folder: folder.to_owned(), addresses, read: Mutex::default() };
        let read = (0..3).map(|node| own.now(node)).map(|(keys, expires)| (keys, expires, 0)).collect();
        let own = Arc::new(Self { read: Mutex::new(read), ..own });
        for (node, listener) in listeners.into_iter().enumerate() {
            listener.set_nonblocking(true).expect("a socket");
            let own = Arc::clone(&own);
            let serve = move || {
                runtime().block_on(async { own.serve(node, TcpListener::from_std(listener).expect("a socket")).await });
            };
            std::thread::Builder::new().spawn(serve).expect("a thread");
        }
        own
    }
}

#[test]
#[ignore = "slow: make test-all PARTS=slow-tests"]
fn a_running_cluster_gets_new_files_step_by_step() {
    let top = tempfile::tempdir().expect("a folder");
    let dir = top.path().to_str().expect("text");
    made(&["create", dir, "--node", "n0", "--node", "n1", "--node", "n2", "--days", "10"]);
    let cluster = Cluster::start(top.path());
    let before = cluster.now(1);
    let marks = top.path().join("hook");
    let hook = format!("echo $MEMRING_CERTS >> {}", marks.display());
    let rotate = ["rotate", dir, "--server", &cluster.addresses[0], "--deploy-hook", &hook];
    let text = made(&rotate);
    assert_eq!(text.matches("all nodes have read the files\n").count(), 3, "{text}");
    assert_eq!(fs::read_to_string(&marks).expect("text"), format!("{dir}\n").repeat(3));
    let after = cluster.now(1);
    assert!(after.0.len() == 1 && after.0 != before.0 && after.1 > before.1, "{before:?} {after:?}");
    assert!(cluster.read.lock().iter().all(|(keys, ..)| *keys == after.0));

    // One that was stopped after its first step is ended before another one begins.
    made(&["gossip-key", dir, "add"]);
    let text = made(&rotate);
    assert_eq!(text.matches("all nodes have read the files\n").count(), 5, "{text}");
    assert!(cluster.now(1).0.len() == 1 && text.starts_with("taking up an earlier rotation\n"), "{text}");

    // Files of another cluster would part the nodes from each other.
    let other = tempfile::tempdir().expect("a folder");
    let dir = other.path().to_str().expect("text");
    made(&["create", dir]);
    fs::copy(top.path().join("ca.crt"), other.path().join("ca.crt")).expect("copied");
    let (code, text, error) = certs(&["rotate", dir, "--server", &cluster.addresses[0]]);
    assert_eq!((code, text.as_str()), (Some(1), ""));
    assert!(error.starts_with("memring: n0 has the gossip keys "), "{error}");
}
