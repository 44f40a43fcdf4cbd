//! Finds the CAs in a node's files that are refused as issuers, or expire soon.

use std::path::Path;

use rustls::pki_types::CertificateDer;

use crate::TlsError;
use crate::issuer::Issuer;
use crate::leaf::CertificateUsage;
use crate::unsupported::Unsupported;
use crate::x509::Certificate;

/// The state of the trusted CAs, and of those that follow a node's own certificate in its file.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct CaReport {
    warnings: Vec<TlsError>,
    next_expiry: Option<u64>,
}

impl CaReport {
    /// One warning for each certificate that cannot issue others, has an unsupported extension, or expires soon.
    pub fn warnings(&self) -> &[TlsError] {
        &self.warnings
    }

    /// When the next of the certificates expires, in Unix seconds. Those that have expired do not count, because they
    /// would hide the others.
    pub fn next_expiry(&self) -> Option<u64> {
        self.next_expiry
    }

    /// Warns of the extensions that `find` returns for each certificate of a file.
    pub(crate) fn add_unsupported<Found: IntoIterator<Item = Unsupported>>(
        &mut self,
        path: &Path,
        certificates: &[CertificateDer<'_>],
        find: impl Fn(&Certificate<'_>) -> Found,
    ) {
        for (position, certificate) in (1..).zip(certificates) {
            let Some(certificate) = Certificate::parse(certificate) else { continue };
            let name = certificate.display_name();

            for extension in find(&certificate) {
                let why = format!("certificate {position} ({name}) {extension}, so {}", extension.consequence());
                self.warnings.push(TlsError::file(path, why));
            }
        }
    }

    /// Adds the certificates of a file, each with its position there, counted from 1.
    pub(crate) fn add<'a>(
        &mut self,
        path: &Path,
        certificates: impl Iterator<Item = (usize, &'a CertificateDer<'static>)>,
        usages: &[CertificateUsage],
        now_s: u64,
    ) {
        for (position, certificate) in certificates {
            let Some(issuer) = Issuer::parse(certificate) else { continue };
            let mut warn = |problem: String| {
                let why = format!("certificate {position} ({}) {problem}", issuer.name());
                self.warnings.push(TlsError::file(path, why));
            };

            if let Some(fault) = usages.iter().find_map(|usage| issuer.check(*usage, 0, now_s).err()) {
                warn(format!("{fault}, so other certificates that it has issued are refused"));
            }
            if let Some(days) = issuer.days_left(now_s) {
                warn(format!("expires within {days} {}: replace it", if days == 1 { "day" } else { "days" }));
            }

            let expiry = issuer.expires_s();
            if expiry >= now_s && self.next_expiry.is_none_or(|next| expiry < next) {
                self.next_expiry = Some(expiry);
            }
        }
    }
}
