//! TLS client configurations: which servers a client trusts, and which certificate it presents.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, DEFAULT_VERSIONS, SupportedProtocolVersion};

use crate::identity::Identity;
use crate::trust::TrustStore;
use crate::verifier::{ExpectedServer, ServerVerifier};
use crate::{TlsError, files, provider};

/// The paths of a TLS client's CA, certificate and key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClientFiles {
    /// The CAs of servers; those of the system if `None`.
    pub ca: Option<PathBuf>,
    /// The client's own certificate and its private key.
    pub own: Option<(PathBuf, PathBuf)>,
}

/// Builds a client configuration from the files.
pub fn client_config(files: &ClientFiles) -> Result<Arc<ClientConfig>, TlsError> {
    cluster_config(files, Vec::new())
}

/// Builds a configuration for the servers with these `names` and for the nodes that they advertise. An advertised
/// node's certificate may have one of `names` instead of the address at which the node is reached.
pub fn cluster_config(files: &ClientFiles, names: Vec<ServerName<'static>>) -> Result<Arc<ClientConfig>, TlsError> {
    let trusted = files.ca.as_deref().map_or_else(TrustStore::system, TrustStore::read)?;
    let own = files.own.as_ref().map(|(cert, key)| Identity::read(cert, key)).transpose()?;
    config(ServerVerifier::new(ExpectedServer::Named(names), Arc::new(trusted)), own.as_ref(), DEFAULT_VERSIONS)
        .map(Arc::new)
}

/// Builds a configuration for a process that runs beside a node and uses that node's files. The node's certificate is
/// accepted whatever its names. If `key` is given, it is also presented as the client certificate.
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

/// Parses a host name or IP address into the form in which certificates are checked against it.
pub fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    // A fully qualified DNS name may end with a dot.
    let bare = bare.strip_suffix('.').unwrap_or(bare);
    ServerName::try_from(bare).map(|name| name.to_owned()).map_err(|_| TlsError::Name(host.to_owned()))
}
