//! The side that is connected to: its certificate, and whether it asks for another.
//!
//! Must not know names in certificates.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme, SupportedProtocolVersion,
};

use crate::identity::Identity;
use crate::leaf::{CertificateUsage, verify_tls12, verify_tls13};
use crate::trust::TrustStore;
use crate::{TlsError, provider};

/// Whether clients show a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Verify {
    /// They are not asked.
    #[default]
    None,
    /// Those who have one: a wrong one is refused.
    Request,
    /// All.
    Require,
}

/// The oldest version that is spoken.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MinVersion {
    /// TLS 1.2.
    #[default]
    V1_2,
    /// TLS 1.3.
    V1_3,
}

impl MinVersion {
    fn versions(self) -> &'static [&'static SupportedProtocolVersion] {
        static BOTH: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];
        &BOTH[..if self == Self::V1_3 { 1 } else { 2 }]
    }
}

/// What a server has in files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerFiles {
    /// Its certificate, with those in between.
    pub cert: PathBuf,
    /// The private key of that.
    pub key: PathBuf,
    /// The CAs of clients' certificates.
    pub ca: Option<PathBuf>,
}

/// Reads the files.
pub fn server_config(files: &ServerFiles, verify: Verify, min: MinVersion) -> Result<Arc<ServerConfig>, TlsError> {
    ServerCredentials::read(files)?.config(verify, min, None)
}

/// What the files of a server said when they were read.
#[derive(Clone, Debug)]
pub struct ServerCredentials {
    pub(crate) identity: Identity,
    /// Nobody, if there is no file.
    pub(crate) trusted: Arc<TrustStore>,
}

impl ServerCredentials {
    /// Reads the files.
    pub fn read(files: &ServerFiles) -> Result<Self, TlsError> {
        let identity = Identity::read(&files.cert, &files.key)?;
        let trusted = files.ca.as_deref().map_or_else(|| Ok(TrustStore::empty()), TrustStore::read)?;
        Ok(Self { identity, trusted: Arc::new(trusted) })
    }

    /// A configuration for one kind of listener. Without CAs, one that requires certificates refuses all clients.
    ///
    /// `suites` restricts the cipher suites of TLS 1.2 to these IANA numbers. TLS 1.3 keeps all of its own.
    pub fn config(
        &self,
        verify: Verify,
        min: MinVersion,
        suites: Option<&[u16]>,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let mut offered = provider();
        if let Some(suites) = suites {
            let is_offered = |suite: &rustls::SupportedCipherSuite| {
                suite.tls13().is_some() || suites.contains(&suite.suite().into())
            };
            Arc::make_mut(&mut offered).cipher_suites.retain(is_offered);
        }
        let verifier = ClientVerifier {
            verify,
            subjects: self.trusted.subjects(),
            trusted: Arc::clone(&self.trusted),
            algorithms: provider().signature_verification_algorithms,
        };
        let builder = ServerConfig::builder_with_provider(offered).with_protocol_versions(min.versions())?;
        let mut config =
            builder.with_client_cert_verifier(Arc::new(verifier)).with_cert_resolver(self.identity.resolver());
        // Clients that come back are spared half of a handshake. The key of the tickets goes with this configuration, so a
        // certificate that is trusted no longer has none either.
        config.ticketer = Ticketer::new()?;
        Ok(Arc::new(config))
    }

    /// Says why clients would refuse the certificate now. Their CAs are not known here, so the issuer is not checked.
    pub fn refusal(&self) -> Option<TlsError> {
        self.identity.refusal_by_clients()
    }

    /// Says why a CA cannot verify clients.
    pub fn unusable_ca(&self) -> Option<TlsError> {
        self.trusted.unusable()
    }
}

#[derive(Debug)]
struct ClientVerifier {
    verify: Verify,
    subjects: Vec<DistinguishedName>,
    trusted: Arc<TrustStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        match self.verify {
            Verify::None => false,
            Verify::Request => !self.subjects.is_empty(),
            Verify::Require => true,
        }
    }

    fn client_auth_mandatory(&self) -> bool {
        self.verify == Verify::Require
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trusted
            .verify(certificate, intermediates, CertificateUsage::Client, now)
            .map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
