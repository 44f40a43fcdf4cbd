//! Fuzzes the verification of certificates, with changed copies of good and bad chains. Only the unchanged certificate
//! of a good chain may be accepted.
//!
//! The certificates are in a file, so that an input gives the same run each time. They have Ed25519 signatures, which
//! nobody can change into other valid ones.
#![no_main]

use std::sync::LazyLock;
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use memring_tls::verify_chain;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};

const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));

static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
    CertificateDer::pem_slice_iter(include_bytes!("../certificate_chain.pem")).collect::<Result<_, _>>().expect("PEM")
});

/// The number of certificates at the start of the file that are trusted.
const TRUSTED: usize = 5;

/// Positions in the file, which describes each certificate.
const GOOD_CHAINS: [&[usize]; 5] = [&[2], &[3], &[6, 5], &[7, 5], &[8]];
const BAD_CHAINS: [&[usize]; 4] = [&[9], &[10], &[11, 6, 5], &[12, 7, 5]];

fuzz_target!(|bytes: &[u8]| {
    let [which, side, changes @ ..] = bytes else { return };
    let host = (side % 2 == 0).then_some("cache.example");
    let positions = GOOD_CHAINS.iter().chain(&BAD_CHAINS).cycle().nth(usize::from(*which)).expect("endless");
    let is_good = GOOD_CHAINS.contains(positions);

    let original: Vec<_> = positions.iter().map(|&position| CERTIFICATES[position].clone()).collect();
    let chain = changed(&original, changes);
    let trusted = &CERTIFICATES[..TRUSTED];

    match verify_chain(trusted, &chain, host, NOW) {
        Ok(()) => assert!(is_good && chain == original, "accepted: {positions:?}"),
        Err(error) => assert!(!is_good || chain != original, "refused: {positions:?}: {error}"),
    }
    assert!(verify_chain(trusted, &[changes.into()], host, NOW).is_err() || CERTIFICATES.contains(&changes.into()));

    // No signature protects a trusted certificate, so only these changes reach the rules for issuers. Either verdict
    // can be right.
    let _ = verify_chain(&changed(trusted, changes), &original, host, NOW);
});

/// Replaces, inserts or removes one byte for each five of `changes`.
fn changed(certificates: &[CertificateDer<'_>], changes: &[u8]) -> Vec<CertificateDer<'static>> {
    let mut copies: Vec<Vec<u8>> = certificates.iter().map(|certificate| certificate.to_vec()).collect();

    for &[which, action, high, low, byte] in changes.as_chunks().0 {
        let copy = &mut copies[usize::from(which) % certificates.len()];
        let Some(at) = usize::from(u16::from_be_bytes([high, low])).checked_rem(copy.len()) else { continue };
        match action % 8 {
            0 => copy.insert(at, byte),
            1 => drop(copy.remove(at)),
            _ => copy[at] = byte,
        }
    }

    copies.into_iter().map(CertificateDer::from).collect()
}
