//! The side that is connected to: its certificate, and whether it asks for another.
//!
//! Must not know names in certificates.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::ring::Ticketer;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};

use crate::{TlsError, files, provider};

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
    server_config_with_suites(files, verify, min, None)
}

/// The same, with only these cipher suites of TLS 1.2, by their IANA numbers. TLS 1.3 keeps all of its own.
pub fn server_config_with_suites(
    files: &ServerFiles,
    verify: Verify,
    min: MinVersion,
    suites: Option<&[u16]>,
) -> Result<Arc<ServerConfig>, TlsError> {
    let mut provider = provider();
    if let Some(suites) = suites {
        let offered = &mut Arc::make_mut(&mut provider).cipher_suites;
        offered.retain(|suite| suite.tls13().is_some() || suites.contains(&suite.suite().into()));
    }
    let verifier = match &files.ca {
        Some(ca) if verify != Verify::None => clients_of(ca, verify)?,
        _ => WebPkiClientVerifier::no_client_auth(),
    };
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(min.versions())?;
    let (chain, key) = (files::certificates(&files.cert)?, files::private_key(&files.key)?);
    let config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key);
    let mut config = config.map_err(|error| files::not_its_key(&files.cert, &files.key, error))?;
    // Clients that come back are spared half of a handshake. The key of the tickets goes with this configuration, so a
    // certificate that is trusted no longer has none either.
    config.ticketer = Ticketer::new()?;
    Ok(Arc::new(config))
}

fn clients_of(ca: &Path, verify: Verify) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let roots = Arc::new(files::authorities(ca)?);
    let builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
    let builder = if verify == Verify::Request { builder.allow_unauthenticated() } else { builder };
    builder.build().map_err(|error| TlsError::file(ca, error))
}
