//! Certificates and keys of the `openssl` command, at real nodes and with memring's commands.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::guarded::{TlsNode, serve_plain};
use crate::real::{capture, eventually, memring};

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";

/// A folder in which all commands run.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    fn run(&self, line: &str) -> (Option<i32>, String, String) {
        capture(Command::new("openssl").args(line.split_whitespace()).current_dir(self.0.path()))
    }

    fn openssl(&self, line: &str) {
        let (code, _, error) = self.run(line);
        assert_eq!(code, Some(0), "{line}: {error}");
    }

    fn self_signed(&self, name: &str, key: &str) {
        self.openssl(&format!("req -x509 -newkey {key} -nodes -keyout {name}.key -out {name}.crt -subj /CN={name}"));
    }

    /// A certificate of version 1 for localhost.
    fn signed(&self, name: &str, key: &str, ca: &str, digest: &str) {
        self.openssl(&format!("req -new -newkey {key} -nodes -keyout {name}.key -out request -subj /CN=localhost"));
        let rest = format!("-in request -CA {ca}.crt -CAkey {ca}.key -set_serial 1 -{digest} -out {name}.crt");
        // From 3.2 on, OpenSSL creates version 1 only on request.
        if self.run(&format!("req -x509v1 -config /dev/null {rest}")).0 != Some(0) {
            self.openssl(&format!("x509 -req {rest}"));
        }
        assert!(self.run(&format!("x509 -in {name}.crt -text")).1.contains("Version: 1 "));
    }

    /// Issues a certificate for the key `NAME.key`, with extensions in the syntax of OpenSSL's configuration.
    fn extended(&self, name: &str, ca: &str, extensions: &str) {
        std::fs::write(self.0.path().join("extensions"), extensions).expect("written");
        self.openssl(&format!("req -new -key {name}.key -out request -subj /CN={name}"));
        self.openssl(&format!(
            "x509 -req -in request -CA {ca}.crt -CAkey {ca}.key -extfile extensions -out {name}.crt"
        ));
    }

    fn concatenate(&self, names: &[&str], into: &str) {
        let path = |name: &str| self.0.path().join(format!("{name}.crt"));
        let text: String = names.iter().map(|name| std::fs::read_to_string(path(name)).expect("read")).collect();
        std::fs::write(path(into), text).expect("written");
    }

    fn serve(&self, name: &str, ca: &str) -> Command {
        let mut serve = serve_plain("n1");
        serve.current_dir(self.0.path()).args(["--tls-verify", "require", "--tls-ca", &format!("{ca}.crt")]);
        serve.args(["--tls-cert", &format!("{name}.crt"), "--tls-key", &format!("{name}.key")]);
        serve
    }

    fn node(&self, name: &str, ca: &str) -> TlsNode {
        TlsNode::start("n1", &mut self.serve(name, ca))
    }

    /// The error of `memring ping`, which is empty if it works.
    fn ping(&self, node: &TlsNode, ca: &str, own: &str, name: &str) -> String {
        let line = format!(
            "ping --server {} --server-name {name} --ca {ca}.crt --cert {own}.crt --key {own}.key",
            node.clients
        );
        let (code, _, error) = capture(memring(&line.split(' ').collect::<Vec<_>>()).current_dir(self.0.path()));
        assert_eq!(code == Some(0), error.is_empty(), "{error}");
        error
    }

    /// Whether OpenSSL's client gets an answer with this certificate.
    fn is_served(&self, node: &TlsNode, own: &str, version: &str) -> bool {
        let line = format!("s_client -quiet -{version} -connect {} -cert {own}.crt -key {own}.key", node.clients);
        let mut client = Command::new("openssl");
        client.args(line.split(' ')).current_dir(self.0.path());
        let mut client =
            client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it runs");
        // A client that was refused has ended already.
        let _ = client.stdin.take().expect("piped").write_all(b"version\r\nquit\r\n");
        client.wait_with_output().expect("it ends").stdout.starts_with(b"VERSION")
    }
}

#[test]
#[ignore = "slow: needs openssl, which makes RSA keys"]
fn version_1_and_self_signed_certificates_work_on_both_sides() {
    let folder = Folder::new();
    folder.self_signed("other", P256);
    for key in [P256, "rsa:2048"] {
        folder.self_signed("localhost", key);
        folder.self_signed("ca", key);
        folder.signed("bare", key, "ca", "sha256");
        for (own, ca) in [("localhost", "localhost"), ("bare", "ca")] {
            let node = folder.node(own, ca);
            assert_eq!(folder.ping(&node, ca, own, "localhost"), "");
            assert!(folder.ping(&node, ca, own, "elsewhere").contains("its certificate is for another name"));
            assert!(folder.ping(&node, "other", own, "localhost").contains("comes from an unknown CA"));
            assert!(folder.ping(&node, ca, "other", "localhost").contains("does not know the CA of our certificate"));
            for version in ["tls1_2", "tls1_3"] {
                assert!(folder.is_served(&node, own, version) && !folder.is_served(&node, "other", version));
            }
        }
    }
}

#[test]
#[ignore = "slow: needs openssl, which makes RSA keys"]
fn an_unsupported_key_is_named_with_its_file_and_a_remedy() {
    let folder = Folder::new();
    for (key, convert, why) in [
        (P521, "", "unsupported key (P-521): use a key of P-256"),
        (P521, "-traditional", "unsupported key (P-521): use a key of P-256"),
        ("ec -pkeyopt ec_paramgen_curve:secp256k1", "", "unsupported key (secp256k1)"),
        ("rsa-pss", "", "unsupported key (RSA-PSS): use a key of P-256"),
        ("rsa:1024", "", "unsupported key (RSA with 1024 bits)"),
        ("rsa:1024", "-traditional", "unsupported key (RSA with 1024 bits)"),
        ("ed448", "", "unsupported key (Ed448)"),
        (P256, "-aes128 -passout pass:secret", "the key has a password: save it without one"),
        (P256, "-traditional -aes128 -passout pass:secret", "the key has a password: save it without one"),
        (P256, "-outform DER", "a binary file (DER or PKCS #12): convert it to PEM"),
    ] {
        folder.self_signed("own", key);
        folder.openssl(&format!("pkey -in own.key -out converted {convert}"));
        std::fs::rename(folder.0.path().join("converted"), folder.0.path().join("own.key")).expect("renamed");
        let (code, _, error) = capture(folder.serve("own", "own").arg("--check"));
        assert!(code == Some(2) && error.contains(&format!("--tls-key own.key: {why}")), "{key} {convert}: {error}");
    }
}

#[test]
#[ignore = "slow: needs openssl, and starts it for each connection"]
fn a_client_with_an_unsupported_certificate_is_one_warning() {
    let folder = Folder::new();
    folder.self_signed("localhost", P256);
    folder.self_signed("ca", P256);
    folder.self_signed("large", P521);
    for (key, ca, digest, why) in [
        (P256, "ca", "sha512", "unsupported signature (ECDSA with SHA-512): sign it with SHA-256"),
        (P256, "large", "sha256", "its CA in large.crt has an unsupported key (P-521): use a key of P-256"),
        (P521, "ca", "sha256", "no certificate; if it has one with an unsupported key (P-521"),
    ] {
        folder.signed("own", key, ca, digest);
        let node = folder.node("localhost", ca);
        assert!((0..3).all(|_| !folder.is_served(&node, "own", "tls1_3")));
        let warnings =
            || -> Vec<_> { node.log().into_iter().filter(|line| line.contains("refused a client")).collect() };
        eventually("all are refused", || {
            (node.tls_stat("handshake_errors") == 3 && !warnings().is_empty()).then_some(())
        });
        let warnings = warnings();
        assert!(warnings.len() == 1 && warnings[0].contains(" WARN ") && warnings[0].contains(why), "{warnings:?}");
        let of_file = "WARN --tls-ca large.crt: a CA has an unsupported key (P-521)";
        assert_eq!(node.log().iter().any(|line| line.contains(of_file)), ca == "large");
    }
}

#[test]
#[ignore = "slow: needs openssl, and starts it for each certificate"]
fn a_chain_of_a_company_is_accepted_or_its_unsupported_extension_is_named() {
    let folder = Folder::new();
    for name in ["localhost", "ca", "issuer", "web"] {
        folder.self_signed(name, P256);
    }
    let node = folder.node("localhost", "ca");
    // The manual's remedy: this node trusts a certificate of the issuer that lacks the extension.
    folder.concatenate(&["ca", "issuer"], "both");
    let remedied = folder.node("localhost", "both");

    let check = |own, ca| {
        let (code, output, error) = capture(folder.serve(own, ca).arg("--check"));
        assert_eq!(code, Some(0), "{error}");
        output + &error
    };

    for (extension, fault) in [
        ("certificatePolicies=critical,1.2.3.4", None),
        ("policyConstraints=critical,inhibitPolicyMapping:0", None),
        ("inhibitAnyPolicy=critical,0", None),
        ("nameConstraints=critical,permitted;DNS:corp.example", None),
        ("nameConstraints=critical,permitted;URI:corp.example", Some("unsupported nameConstraints (URI)")),
        ("nameConstraints=excluded;email:other.example", Some("unsupported nameConstraints (email)")),
        ("nameConstraints=critical,permitted;dirName:d\n[d]\nCN=web", Some("unsupported nameConstraints (dirName)")),
        ("policyConstraints=critical,requireExplicitPolicy:0", Some("an unsupported critical extension (policyCon")),
        ("nsCertType=critical,sslCA", Some("an unsupported critical extension (nsCertType)")),
    ] {
        folder.extended("issuer", "ca", &format!("basicConstraints=critical,CA:TRUE\n{extension}"));
        folder.extended("web", "issuer", "subjectAltName=URI:spiffe://corp.example/web,email:web@corp.example");
        folder.openssl("verify -purpose sslclient -CAfile ca.crt -untrusted issuer.crt web.crt");
        folder.concatenate(&["web", "issuer"], "web");

        assert_eq!(folder.ping(&node, "localhost", "web", "localhost").is_empty(), fault.is_none(), "{extension}");
        assert_eq!(folder.ping(&remedied, "localhost", "web", "localhost"), "", "{extension}");

        let Some(fault) = fault else {
            assert!(!check("web", "issuer").contains("unsupported"), "{extension}");
            continue;
        };
        let named = format!("(\"issuer\") has {fault}");
        eventually(&named, || node.log().iter().any(|line| line.contains(&named)).then_some(()));
        assert!(check("web", "ca").contains(&format!("--tls-cert web.crt: certificate 2 {named}")), "{extension}");

        let is_reported = check("localhost", "issuer").contains(&format!("--tls-ca issuer.crt: certificate 1 {named}"));
        assert_eq!(is_reported, extension.starts_with("nameConstraints"), "{extension}");
    }
}
