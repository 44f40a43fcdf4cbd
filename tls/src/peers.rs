//! Mutual TLS between nodes: each side presents a certificate that names the node and its cluster.
//!
//! Every node of a cluster has the name `CLUSTER.memring`, and each also has `NODE.CLUSTER.memring`. A certificate that
//! all nodes share, as in a Kubernetes Secret, has `*.CLUSTER.memring`.

use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::leaf::{CertificateUsage, Leaf};
use crate::server::{MinVersion, ServerCredentials, ServerFiles, Verify};
use crate::unsupported::Unsupported;
use crate::verifier::{ExpectedServer, ServerVerifier};
use crate::x509::Certificate;
use crate::{CaReport, Session, TlsError, client};

/// The top-level domain of node names, for which nobody else issues certificates.
const DOMAIN: &str = "memring";

/// How certificates name a cluster and its nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerNames {
    cluster: String,
    every: ServerName<'static>,
}

impl PeerNames {
    /// Creates the names of a cluster. Fails if `cluster` is not valid in a DNS name.
    pub fn new(cluster: &str) -> Result<Self, TlsError> {
        let every = name(cluster, format!("{cluster}.{DOMAIN}"))?;
        Ok(Self { cluster: cluster.to_owned(), every })
    }

    /// The name that every node's certificate has.
    pub fn every_node(&self) -> String {
        format!("{}.{DOMAIN}", self.cluster)
    }

    /// The name of one node.
    pub fn node(&self, node: &str) -> Result<String, TlsError> {
        let text = format!("{node}.{}.{DOMAIN}", self.cluster);
        name(node, text.clone()).map(|_| text)
    }

    fn check(&self, certificate: &CertificateDer<'_>, node: &str) -> Result<(), TlsError> {
        // A node needs two names, so a common name is never enough.
        let leaf = Leaf::as_issued(certificate)?;
        leaf.verify_name(&self.every)?;
        Ok(leaf.verify_name(&name(node, self.node(node)?)?)?)
    }
}

fn name(shown: &str, text: String) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(text).map_err(|_| TlsError::Name(shown.to_owned()))
}

/// The TLS configurations with which a node accepts and dials peer links.
#[derive(Clone, Debug)]
pub struct PeerConfigs {
    names: PeerNames,
    credentials: ServerCredentials,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl PeerConfigs {
    /// Reads a node's files, and checks that the certificate names that node.
    pub fn read(cert: &Path, key: &Path, ca: &Path, names: PeerNames, node: &str) -> Result<Self, TlsError> {
        let files = ServerFiles { cert: cert.to_owned(), key: key.to_owned(), ca: Some(ca.to_owned()) };
        let credentials = ServerCredentials::read(&files)?;

        // webpki would not read the names of such a certificate.
        if let Some(own) = Certificate::parse(credentials.identity.certificate())
            && let Some(extension) = Unsupported::critical_extension(&own)
        {
            return Err(TlsError::file(cert, format!("certificate 1 ({}) {extension}", own.display_name())));
        }

        names.check(credentials.identity.certificate(), node).map_err(|error| match error {
            TlsError::Name(_) => error,
            _ => {
                let (every, own) = (names.every_node(), names.node(node).unwrap_or_default());
                TlsError::file(
                    cert,
                    format!("not the certificate of this node: it needs the DNS names {every} and {own}"),
                )
            }
        })?;

        let mut server = Arc::unwrap_or_clone(credentials.config(Verify::Require, MinVersion::V1_3, None)?);
        server.send_tls13_tickets = 0;
        let verifier = ServerVerifier::new(ExpectedServer::Peer, Arc::clone(&credentials.trusted));
        let mut client = client::config(verifier, Some(&credentials.identity), &[&TLS13])?;
        // Links are long-lived, so resumption gains nothing, and SNI would reveal the cluster's name.
        client.resumption = Resumption::disabled();
        client.enable_sni = false;
        Ok(Self { names, credentials, server: Arc::new(server), client: Arc::new(client) })
    }

    /// Returns why nodes with the same CAs would refuse the certificate now, as a server or as a client.
    pub fn refusal(&self) -> Option<TlsError> {
        self.credentials.identity.refusal_by_peers(&self.credentials.trusted)
    }

    /// Reports the state of the CAs at this time, in Unix seconds.
    pub fn ca_report(&self, now_s: u64) -> CaReport {
        let usages = [CertificateUsage::Client, CertificateUsage::Server];

        let mut report = CaReport::default();
        self.credentials.trusted.report_cas(&mut report, &usages, now_s);
        self.credentials.identity.report_cas(&mut report, &usages, now_s);
        report
    }

    /// Creates the session for an incoming link.
    pub fn accept(&self) -> Result<Session, TlsError> {
        Session::server(Arc::clone(&self.server))
    }

    /// Creates the session for an outgoing link. The other side must belong to this cluster.
    pub fn dial(&self) -> Result<Session, TlsError> {
        Session::client(Arc::clone(&self.client), self.names.every.clone())
    }

    /// Checks that the other side of an established session is `node`.
    pub fn check(&self, session: &Session, node: &str) -> Result<(), TlsError> {
        match session.peer_certificate() {
            Some(certificate) => self.names.check(certificate, node),
            None => Err(rustls::Error::NoCertificatesPresented.into()),
        }
    }
}
