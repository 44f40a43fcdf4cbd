//! The client with TLS, against servers in the same process: whom it trusts, what it shows, and what it says when that fails.
//!
//! Must not repeat what the tests of memring-tls say of handshakes.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use memring_client::{Access, Client, Connection, Error, Limits, Options, Tls};
use memring_tls::{Authority, MinVersion, ServerConfig, ServerFiles, Validity, Verify, server_config};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::stand_in::{Nature, StandIn, ring_of};

/// A CA, and a folder with what it has signed.
struct Folder {
    dir: TempDir,
    authority: Authority,
}

fn year() -> Validity {
    #[expect(clippy::disallowed_methods, reason = "certificates are checked against the real time")]
    let now = SystemTime::now();
    Validity { now, duration: Duration::from_secs(365 * 24 * 60 * 60) }
}

impl Folder {
    fn new() -> Self {
        let (authority, signed) = Authority::new(year()).unwrap();
        let own = Self { dir: tempfile::tempdir().unwrap(), authority };
        fs::write(own.path("ca.crt"), signed.cert).unwrap();
        own
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A certificate for these names, as `file` with the key beside it.
    fn sign(&self, file: &str, names: &[&str]) -> [PathBuf; 2] {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let signed = self.authority.sign(&names, year()).unwrap();
        let [cert, key] = ["crt", "key"].map(|end| self.path(&format!("{file}.{end}")));
        fs::write(&cert, signed.cert).unwrap();
        fs::write(&key, signed.key).unwrap();
        [cert, key]
    }

    fn server(&self, names: &[&str], verify: Verify) -> Arc<ServerConfig> {
        let [cert, key] = self.sign("server", names);
        let files = ServerFiles { cert, key, ca: Some(self.path("ca.crt")) };
        server_config(&files, verify, MinVersion::V1_2).unwrap()
    }

    fn trust(&self) -> Tls {
        Tls::with_ca(self.path("ca.crt")).unwrap()
    }
}

fn options() -> Options {
    let timeout = Duration::from_secs(20);
    Options { deadline: timeout, attempt: timeout, connect_within: timeout, connections: 1, ..Options::default() }
}

async fn start(tls: Arc<ServerConfig>) -> StandIn {
    StandIn::start(Nature { tls: Some(tls), ..Nature::default() }).await
}

async fn connect(seed: String, tls: Tls) -> Result<Client, Error> {
    Client::connect_by(Access::default().tls(tls), [seed], options()).await
}

#[tokio::test]
async fn a_ring_is_found_by_the_name_in_its_certificates() {
    let folder = Folder::new();
    let config = folder.server(&["localhost"], Verify::None);
    let servers = [start(config.clone()).await, start(config.clone()).await, start(config).await];
    let addresses = servers.each_ref().map(|server| server.address);
    // Nodes report each other by address.
    servers.iter().for_each(|server| server.change(|nature| nature.ring = Some(ring_of(1, &addresses))));
    let cache = connect(format!("localhost:{}", addresses[0].port()), folder.trust()).await.unwrap();
    let large = "x".repeat(900_000);
    let tasks = (0..60).map(|number| {
        let (cache, value) = (cache.clone(), if number % 20 == 0 { large.clone() } else { format!("value {number}") });
        tokio::spawn(async move {
            let key = format!("key-{number}");
            cache.set(&key, &value, 0, 0).await.unwrap();
            assert!(cache.get(&key).await.unwrap().unwrap().bytes == value, "{key}");
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.unwrap();
    }
    assert!(servers.iter().all(|server| !server.lines("set").is_empty()));

    let by_address = addresses[0].to_string();
    let refused = connect(by_address.clone(), folder.trust()).await.unwrap_err();
    assert_eq!(refused.to_string(), format!("{by_address}: its certificate is for another name"));
    assert!(!refused.may_have_been_applied());
    let named = folder.trust().with_server_name("localhost").unwrap();
    connect(by_address, named).await.unwrap().set("key", "value", 0, 0).await.unwrap();
}

#[tokio::test]
async fn an_untrusted_server_is_reported_with_its_address() {
    let (folder, other) = (Folder::new(), Folder::new());
    let names = &["127.0.0.1"];
    let server = start(folder.server(names, Verify::None)).await;
    let demanding = start(folder.server(names, Verify::Require)).await;
    let [cert, key] = other.sign("eve", &["eve"]);
    let stranger = folder.trust().with_certificate(cert, key).unwrap();
    let unknown = "the other side does not know the CA of our certificate";
    for (server, tls, why) in [
        (&server, other.trust(), "its certificate comes from an unknown CA"),
        (&demanding, folder.trust(), "the other side requires a certificate"),
        (&demanding, stranger, unknown),
    ] {
        let address = server.address.to_string();
        let expected = format!("{address}: {why}");
        let refused = connect(address.clone(), tls.clone()).await.unwrap_err();
        assert_eq!((refused.to_string(), refused.may_have_been_applied()), (expected.clone(), false));
        let access = Access::default().tls(tls);
        let refused = match Connection::open_by(&address, Limits::default(), &access).await {
            Ok(mut connection) => connection.version().await.unwrap_err(),
            Err(error) => error,
        };
        assert_eq!(refused.to_string(), expected);
    }
    let [cert, key] = folder.sign("ann", &["ann"]);
    let cache = connect(demanding.address.to_string(), folder.trust().with_certificate(cert, key).unwrap()).await;
    cache.unwrap().set("key", "value", 0, 0).await.unwrap();
}

#[tokio::test]
async fn a_mismatch_of_tls_and_plaintext_is_reported() {
    let folder = Folder::new();
    let access = Access::default().tls(folder.trust());
    for (answer, why) in [
        (Some("ERROR\r\n"), "the other side does not speak TLS"),
        (Some(""), "closed during the TLS handshake; does it speak TLS?"),
        (None, "no answer to the TLS handshake within 100ms; does it speak TLS?"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut hello = [0; 4096];
            assert!(stream.read(&mut hello).await.unwrap() > 0);
            match answer {
                Some(answer) => stream.write_all(answer.as_bytes()).await.unwrap(),
                None => drop(stream.read(&mut hello).await),
            }
        };
        let limits = Limits {
            deadline: Duration::from_millis(if answer.is_some() { 20_000 } else { 100 }),
            ..Limits::default()
        };
        let client = Connection::open_by(&address, limits, &access);
        let (refused, ()) = tokio::join!(client, server);
        assert_eq!(refused.unwrap_err().to_string(), format!("{address}: {why}"));
    }
    // And the reverse.
    let server = start(folder.server(&["127.0.0.1"], Verify::None)).await;
    let expected = "the server answered out of protocol: it speaks TLS, and this connection does not";
    assert_eq!(Client::connect_with([server.address.to_string()], options()).await.unwrap_err().to_string(), expected);
    let mut connection = Connection::connect(server.address).await.unwrap();
    assert_eq!(connection.get(b"key").await.unwrap_err().to_string(), expected);
}

#[tokio::test]
async fn files_that_have_changed_count_for_the_next_connection() {
    let folder = Folder::new();
    let server = start(folder.server(&["127.0.0.1"], Verify::Require)).await;
    let other = Folder::new();
    let [cert, key] = other.sign("own", &["eve"]);
    let access = Access::default().tls(folder.trust().with_certificate(&cert, &key).unwrap());
    let address = server.address.to_string();
    let query_version = async || Connection::open_by(&address, Limits::default(), &access).await?.version().await;
    assert!(query_version().await.is_err());
    let renewed = folder.sign("own", &["somebody with a longer name"]);
    for (from, to) in renewed.iter().zip([&cert, &key]) {
        fs::write(to, "").unwrap();
        assert!(query_version().await.is_err(), "half of it is there: what was read before counts");
        fs::copy(from, to).unwrap();
    }
    assert_eq!(query_version().await.unwrap(), "1.6.45");
}

#[tokio::test]
async fn a_url_configures_tls_and_never_falls_back_to_plaintext() {
    let folder = Folder::new();
    let server = start(folder.server(&["cache.example"], Verify::Require)).await;
    let [cert, key] = folder.sign("app", &["app"]);
    let timeout = options().deadline;
    let builder = || Client::builder().deadline(timeout).attempt(timeout).connect_within(timeout);

    let bare = format!("memring+tls://{}", server.address);
    let untrusted = builder().url(&bare).unwrap().connect().await;
    assert!(matches!(untrusted, Err(Error::Tls { .. })), "{untrusted:?}");

    let without_ca = format!("{bare}?server_name=cache.example&cert={}&key={}", cert.display(), key.display());
    builder().tls(folder.trust()).url(&without_ca).unwrap().connect().await.unwrap();

    let complete = format!("{without_ca}&ca={}", folder.path("ca.crt").display());
    builder().url(&complete).unwrap().connect_lazy().unwrap().set("key", "value", 0, 0).await.unwrap();
}
