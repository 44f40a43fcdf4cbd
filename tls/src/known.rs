//! Verifies servers: those that people named, nodes that others have told of, and the node beside this process.
//!
//! Must not know who told, nor where servers are.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};

use crate::leaf::{Leaf, Usage, verify_tls12, verify_tls13};
use crate::provider;
use crate::trust::Trusted;

/// Whom a certificate must belong to.
#[derive(Debug)]
pub(crate) enum Whose {
    /// A server with the name that was asked for. Where that is none of these, which people gave, one of these will do: nodes
    /// tell of each other by address.
    Named(Vec<ServerName<'static>>),
    /// A node of the cluster with the name that was asked for. Its common name does not count.
    Peer,
    /// Whoever has this certificate, or another one of the same CA: files may be newer than what the node has read.
    Itself(CertificateDer<'static>),
}

/// See the top of the file.
#[derive(Debug)]
pub(crate) struct Known {
    whose: Whose,
    trusted: Arc<Trusted>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Known {
    pub(crate) fn new(whose: Whose, trusted: Arc<Trusted>) -> Arc<Self> {
        Arc::new(Self { whose, trusted, algorithms: provider().signature_verification_algorithms })
    }
}

impl ServerCertVerifier for Known {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if matches!(&self.whose, Whose::Itself(own) if own == certificate) {
            return Ok(ServerCertVerified::assertion());
        }
        let leaf = self.trusted.verify(certificate, between, Usage::Server, now)?;
        match &self.whose {
            Whose::Named(names) => {
                let is_advertised = !names.iter().any(|name| name == server_name);
                if !(is_advertised && names.iter().any(|name| leaf.verify_name(name).is_ok())) {
                    leaf.verify_name(server_name)?;
                }
            }
            Whose::Peer => Leaf::as_issued(certificate)?.verify_name(server_name)?,
            Whose::Itself(_) => {}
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
