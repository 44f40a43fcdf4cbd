//! Fuzzes the parsing of a certificate's names and times, with arbitrary bytes and with mutated real certificates.
//! Whatever is parsed must be in the input.
#![no_main]

use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use libfuzzer_sys::fuzz_target;
use memring_tls::{Authority, CertificateInfo, Validity};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

const NAMES: [&str; 4] = ["n1.memring.memring", "*.example.com", "127.0.0.1", "::1"];

/// With every kind of name, and both forms of a time.
static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
    let lasting = |years: u64| Validity {
        now: SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000),
        duration: Duration::from_secs(years * 365 * 24 * 60 * 60),
    };
    let (authority, own) = Authority::new(lasting(9)).expect("a CA");
    let sign = |years| authority.sign(&NAMES.map(str::to_owned), lasting(years)).expect("signed");
    let all = [own, sign(1), sign(50)];
    all.iter().map(|signed| CertificateDer::from_pem_slice(signed.cert.as_bytes()).expect("PEM")).collect()
});

fuzz_target!(|bytes: &[u8]| {
    check(bytes);
    let Some((&which, changes)) = bytes.split_first() else { return };
    let mut certificate = CERTIFICATES[usize::from(which) % CERTIFICATES.len()].to_vec();
    for &[high, low, byte] in changes.as_chunks().0 {
        let at = usize::from(u16::from_be_bytes([high, low])) % certificate.len();
        certificate[at] = byte;
    }
    check(&certificate);
});

fn check(certificate: &[u8]) {
    let Some(info) = CertificateInfo::parse(&CertificateDer::from(certificate)) else { return };
    assert!(info.names.len() <= certificate.len(), "more names than bytes");
    // Each byte that is no text takes three.
    assert!(info.names.iter().all(|name| name.len() <= 3 * certificate.len()), "a name is longer than all");
}
