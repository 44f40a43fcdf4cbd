//! The side that connects: which servers it trusts, and what it shows them.
//!
//! Must not know where servers are.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, DEFAULT_VERSIONS, SupportedProtocolVersion};

use crate::identity::Identity;
use crate::trust::TrustStore;
use crate::verifier::{ExpectedServer, ServerVerifier};
use crate::{TlsError, files, provider};

/// What a client has in files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientFiles {
    /// The CAs of servers; those of the system if `None`.
    pub ca: Option<PathBuf>,
    /// Its own certificate and the private key of that.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// Reads the files.
pub fn client_config(files: &ClientFiles) -> Result<Arc<ClientConfig>, TlsError> {
    cluster_config(files, Vec::new())
}

/// Reads the files, to reach servers of these names and nodes that they tell of: those may show one of these names instead of
/// the one that they are reached by.
pub fn cluster_config(files: &ClientFiles, names: Vec<ServerName<'static>>) -> Result<Arc<ClientConfig>, TlsError> {
    let trusted = files.ca.as_deref().map_or_else(TrustStore::system, TrustStore::read)?;
    let own = files.own.as_ref().map(|(cert, key)| Identity::read(cert, key)).transpose()?;
    config(ServerVerifier::new(ExpectedServer::Named(names), Arc::new(trusted)), own.as_ref(), DEFAULT_VERSIONS)
        .map(Arc::new)
}

/// For a process beside a node, by the node's own files: whatever names are in the certificate, it is the right one. It is
/// shown too, if `key` is given.
pub fn own_node_config(cert: &Path, key: Option<&Path>, ca: Option<&Path>) -> Result<Arc<ClientConfig>, TlsError> {
    let own = files::certificates(cert)?.swap_remove(0);
    let trusted = ca.map_or_else(|| Ok(TrustStore::empty()), TrustStore::read)?;
    let identity = key.map(|key| Identity::read(cert, key)).transpose()?;
    config(ServerVerifier::new(ExpectedServer::Local(own), Arc::new(trusted)), identity.as_ref(), DEFAULT_VERSIONS)
        .map(Arc::new)
}

pub(crate) fn config(
    verifier: Arc<ServerVerifier>,
    own: Option<&Identity>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider()).with_protocol_versions(versions)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    Ok(match own {
        Some(own) => builder.with_client_cert_resolver(own.resolver()),
        None => builder.with_no_client_auth(),
    })
}

/// A host as certificates name it: an address, or a name.
pub fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // A name of DNS may end with its root.
    let bare = bare.strip_suffix('.').unwrap_or(bare);
    ServerName::try_from(bare).map(|name| name.to_owned()).map_err(|_| TlsError::Name(host.to_owned()))
}
