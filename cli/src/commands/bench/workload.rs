//! Generates the requests of one connection. Each has its own random stream, so a seed gives the same requests however
//! fast the replies arrive.

use std::sync::Arc;

use bytes::BytesMut;
use memring_client::StoreVerb;
use memring_client::raw::{encode_get, encode_store, put_binary_get, put_binary_set};
use memring_splitmix::SplitMix64;

use super::keys::{KeyFormat, KeySampler};
use super::random::seeded;
use super::values::ValueSizes;

#[derive(Debug)]
pub(super) struct RequestMix {
    pub(super) names: KeyFormat,
    pub(super) sampler: KeySampler,
    pub(super) sizes: ValueSizes,
    /// Random bytes of which every value is a prefix.
    pub(super) block: Vec<u8>,
    /// The ratio of gets to sets is `gets : sets`.
    pub(super) gets: u32,
    pub(super) sets: u32,
    pub(super) keys_per_get: u16,
    pub(super) ttl_s: u32,
    /// Whether requests are those of the binary protocol.
    pub(super) is_binary: bool,
    pub(super) seed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestKind {
    /// A get or multi-get.
    Get {
        /// The number of keys, which may include duplicates.
        keys: u16,
    },
    Set,
}

/// One connection's requests.
#[derive(Debug)]
pub(super) struct Workload {
    mix: Arc<RequestMix>,
    random: SplitMix64,
    /// A scratch buffer for the keys of one request.
    keys: Vec<u8>,
}

impl Workload {
    pub(super) fn new(mix: Arc<RequestMix>, connection: u64) -> Self {
        let random = seeded(mix.seed, connection);
        Self { mix, random, keys: Vec::new() }
    }

    pub(super) fn is_binary(&self) -> bool {
        self.mix.is_binary
    }

    pub(super) fn put_next(&mut self, out: &mut BytesMut) -> RequestKind {
        let mix = &*self.mix;
        self.keys.clear();
        let all = u64::from(mix.gets) + u64::from(mix.sets);
        if self.random.below(all) < u64::from(mix.gets) {
            for _ in 0..mix.keys_per_get {
                mix.names.put(mix.sampler.draw(&mut self.random), &mut self.keys);
            }
            let keys = self.keys.chunks(mix.names.len());
            if mix.is_binary {
                put_binary_get(keys, out)
            } else {
                encode_get(keys, false, out)
            }
            return RequestKind::Get { keys: mix.keys_per_get };
        }
        let number = mix.sampler.draw(&mut self.random);
        mix.names.put(number, &mut self.keys);
        let value = mix.value(number);
        if mix.is_binary {
            put_binary_set(&self.keys, mix.ttl_s, value, out);
        } else {
            encode_store(StoreVerb::Set, &self.keys, 0, mix.ttl_s.into(), value, false, out);
        }
        RequestKind::Set
    }
}

impl RequestMix {
    pub(super) fn value(&self, number: u64) -> &[u8] {
        &self.block[..self.sizes.size_for(number, self.seed)]
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::Distribution;
    use super::super::values::block;
    use super::*;

    fn mix(gets: u32, sets: u32, keys_per_get: u16) -> Arc<RequestMix> {
        let sizes = ValueSizes::parse("1..4").expect("a range");
        Arc::new(RequestMix {
            names: KeyFormat::new("k"),
            sampler: KeySampler::new(Distribution::Uniform, 100),
            block: block(4, 1),
            sizes,
            gets,
            sets,
            keys_per_get,
            ttl_s: 60,
            is_binary: false,
            seed: 1,
        })
    }

    fn requests(mix: &Arc<RequestMix>, connection: u64, count: usize) -> (Vec<RequestKind>, BytesMut) {
        let (mut workload, mut out) = (Workload::new(Arc::clone(mix), connection), BytesMut::new());
        ((0..count).map(|_| workload.put_next(&mut out)).collect(), out)
    }

    #[test]
    fn the_ratio_is_kept() {
        let (sent, _) = requests(&mix(9, 1, 1), 0, 10_000);
        let sets = sent.iter().filter(|request| **request == RequestKind::Set).count();
        assert!((880..1_120).contains(&sets), "{sets}");
        assert!(requests(&mix(1, 0, 1), 0, 100).0.iter().all(|request| *request == RequestKind::Get { keys: 1 }));
        assert!(requests(&mix(0, 1, 1), 0, 100).0.iter().all(|request| *request == RequestKind::Set));
    }

    #[test]
    fn a_connection_always_sends_the_same() {
        let mix = mix(1, 1, 3);
        assert_eq!(requests(&mix, 5, 100), requests(&mix, 5, 100));
        assert_ne!(requests(&mix, 5, 100).1, requests(&mix, 6, 100).1);
    }

    #[test]
    fn requests_are_the_protocol_s() {
        let (sent, out) = requests(&mix(1, 0, 2), 0, 1);
        assert_eq!(sent, [RequestKind::Get { keys: 2 }]);
        let line = String::from_utf8_lossy(&out).into_owned();
        let message: Vec<&str> = line.trim_end().split(' ').collect();
        assert_eq!(
            (message.len(), message[0], message[1].len(), &message[1][..9]),
            (3, "get", 11, "k00000000"),
            "{line}"
        );
        let (_, out) = requests(&mix(0, 1, 1), 0, 1);
        assert!(out.starts_with(b"set k00000000") && out.ends_with(b"\r\n"), "{out:?}");
        assert_eq!(out[..].split(|byte| *byte == b' ').nth(3), Some(&b"60"[..]), "{out:?}");
    }
}
