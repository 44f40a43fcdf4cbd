//! Fuzzes the file of gossip keys. Keys that load must be able to seal packets, and an error must be one line.
#![no_main]

use std::net::SocketAddr;

use libfuzzer_sys::fuzz_target;
use memring_tls::{GossipSeal, Keyring, OpenedPacket};

fuzz_target!(|bytes: &[u8]| {
    let keys = match Keyring::parse(bytes) {
        Ok(keys) => keys,
        Err(why) => {
            assert!(!why.is_empty() && why.len() < 200 && !why.contains('\n'), "{why}");
            return;
        }
    };
    let names = keys.names();
    assert!((1..=8).contains(&names.len()) && names.iter().all(|name| name.len() == 8), "{names:?}");
    let [mut one, mut other] = [1, 2].map(|number| GossipSeal::new("memring", keys.clone(), [number; 48]));
    let opened = other.open(0, SocketAddr::from(([127, 0, 0, 1], 1)), &one.seal(b"n1 is alive"));
    assert!(matches!(opened, Ok(OpenedPacket::Reply(_))), "two with the same keys do not meet");
});
