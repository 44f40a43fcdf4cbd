//! Verifies the certificates of configured servers, of the nodes that those advertise, and of the local node.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::leaf::{CertificateUsage, Leaf, verify_tls12, verify_tls13};
use crate::trust::TrustStore;
use crate::{TlsError, provider, server_name};

/// Verifies the chain of the server `host`, or else of a client, without a handshake. For fuzzing and tests.
pub fn verify_chain(
    trusted: &[CertificateDer<'static>],
    chain: &[CertificateDer<'_>],
    host: Option<&str>,
    now: UnixTime,
) -> Result<(), TlsError> {
    let mut store = TrustStore::empty();
    trusted.iter().try_for_each(|certificate| store.add(certificate.clone()))?;

    let (certificate, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let usage = if host.is_some() { CertificateUsage::Server } else { CertificateUsage::Client };
    let leaf = store.verify(certificate, intermediates, usage, now)?;

    if let Some(host) = host {
        leaf.verify_name(&server_name(host)?)?;
    }
    Ok(())
}

/// Whom a certificate must belong to.
#[derive(Debug)]
pub(crate) enum ExpectedServer {
    /// A server with the requested name. If that is not one of these configured names, any of them is accepted too,
    /// because nodes advertise each other by address.
    Named(Vec<ServerName<'static>>),
    /// A node of the cluster with the requested name. Its common name does not count.
    Peer,
    /// The holder of this certificate, or of another one from the same CA: the files may be newer than what the node
    /// has loaded.
    Local(CertificateDer<'static>),
}

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    expected: ExpectedServer,
    trusted: Arc<TrustStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(crate) fn new(expected: ExpectedServer, trusted: Arc<TrustStore>) -> Arc<Self> {
        Arc::new(Self { expected, trusted, algorithms: provider().signature_verification_algorithms })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if matches!(&self.expected, ExpectedServer::Local(own) if own == certificate) {
            return Ok(ServerCertVerified::assertion());
        }
        let leaf = self.trusted.verify(certificate, intermediates, CertificateUsage::Server, now)?;
        match &self.expected {
            ExpectedServer::Named(names) => {
                let is_advertised = !names.iter().any(|name| name == server_name);
                if !(is_advertised && names.iter().any(|name| leaf.verify_name(name).is_ok())) {
                    leaf.verify_name(server_name)?;
                }
            }
            ExpectedServer::Peer => Leaf::as_issued(certificate)?.verify_name(server_name)?,
            ExpectedServer::Local(_) => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
