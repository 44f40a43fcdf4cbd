//! Seals (encrypts and authenticates) gossip packets: only holders of a cluster key can write or read them, and a
//! recorded packet that is sent again is rejected.
//!
//! Each process encrypts with its own key, derived from the cluster key and its random sender id, and numbers its
//! packets. A receiver remembers the recent numbers of each sender, and rejects one that it has seen.
//!
//! The first packet of an unknown sender could be a recording. So the receiver *holds* it and replies with a
//! *challenge*, 8 unpredictable bytes. Only a live sender can seal these bytes into a *response*. The receiver then
//! delivers the held packet, and accepts all later ones. This needs no synchronized clocks. No reply is longer than the
//! packet that caused it, so a forged source address cannot amplify traffic.
//!
//! ```text
//! "MRS" 1 | key name (4) | sender id (16) | sequence number (8) | encrypted: kind (1), body | tag (16)
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;

use crate::keyring::{KEY_BYTES, KEY_NAME_BYTES, Keyring};

/// The first bytes of a sealed packet. No plaintext gossip packet starts with them.
const MAGIC: [u8; 4] = *b"MRS\x01";

const SENDER_BYTES: usize = 16;
const HEADER_BYTES: usize = MAGIC.len() + KEY_NAME_BYTES + SENDER_BYTES + 8;
const TAG_BYTES: usize = 16;

/// The bytes that sealing adds to a packet.
pub const ENVELOPE_BYTES: usize = HEADER_BYTES + 1 + TAG_BYTES;

/// The maximum number of senders that are remembered: far above any cluster, even counting each node's recent restarts.
const SENDERS_MAX: usize = 8 * 1024;

/// The maximum number of packets that are held until their unknown senders have answered the challenge.
const HELD_MAX: usize = 64;

/// The seconds after which the challenge changes. A response to the previous one is still accepted.
const CHALLENGE_PERIOD_S: u64 = 30;

/// The length of a challenge and of its response, shorter than any gossip packet.
const CHALLENGE_BYTES: usize = 8;

/// A held packet is accepted only if its sender has sent at most this many since. An older one may be a replay.
const SINCE_HELD_MAX: u64 = 16;

/// The kinds of sealed packet.
const GOSSIP: u8 = 0;
const CHALLENGE: u8 = 1;
const RESPONSE: u8 = 2;

type SenderId = [u8; SENDER_BYTES];

/// Why a packet is rejected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub enum OpenError {
    /// The packet is not sealed.
    #[error("it is not sealed: that node has no --gossip-keys, or --allow-plain-peers, too")]
    Plain,
    /// The packet's key is not in this node's keyring.
    #[error("it is sealed with a key that is not in --gossip-keys")]
    UnknownKey,
    /// The packet fails authentication, or is malformed.
    #[error("it is forged, damaged or of another cluster")]
    Forged,
    /// The packet was received before.
    #[error("it was received before")]
    Replayed,
}

/// The result of opening a sealed packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OpenedPacket {
    /// The gossip packet to process, if there is one.
    Gossip(Option<Vec<u8>>),
    /// A challenge or a response, to be sent back to the sender.
    Reply(Vec<u8>),
}

/// The state with which one process seals and opens gossip packets.
pub struct GossipSeal {
    cluster: String,
    keys: Keyring,
    own_id: SenderId,
    sequence: u64,
    /// The key from which challenges are derived.
    secret: hmac::Key,
    senders: BTreeMap<SenderId, ReplayWindow>,
    /// Counts received packets, so that the least recently active sender can be evicted.
    received: u64,
    /// For each sender that is being challenged: the sequence number and payload of its latest packet.
    held: BTreeMap<SenderId, (u64, Vec<u8>)>,
}

/// The sequence numbers received from a sender: the highest, and a bitmap of the 64 before it.
#[derive(Clone, Copy, Default)]
struct ReplayWindow {
    highest: u64,
    bitmap: u64,
    /// The value of `GossipSeal::received` at this sender's latest packet.
    last_used: u64,
}

impl ReplayWindow {
    /// Records a sequence number, and returns whether it is new.
    fn admit(&mut self, sequence: u64) -> bool {
        if sequence > self.highest {
            let ahead = sequence - self.highest;
            // Bit n stands for `highest - 1 - n`. The old `highest` enters as bit 0, and the rest of the gap is zeros.
            self.bitmap = if ahead > 64 { 0 } else { (self.bitmap << 1 | 1) << (ahead - 1) };
            self.highest = sequence;
            return true;
        }
        let behind = self.highest - sequence;
        if behind == 0 || behind > 64 {
            return false;
        }
        let bit = 1 << (behind - 1);
        let is_new = self.bitmap & bit == 0;
        self.bitmap |= bit;
        is_new
    }
}

impl GossipSeal {
    /// Creates the seal of one process in `cluster`. `entropy` must be unpredictable, and unique to the process.
    pub fn new(cluster: &str, keys: Keyring, entropy: [u8; 48]) -> Self {
        let (own, secret) = entropy.split_at(SENDER_BYTES);
        let mut sender = [0; SENDER_BYTES];
        sender.copy_from_slice(own);
        Self {
            cluster: cluster.to_owned(),
            keys,
            own_id: sender,
            sequence: 0,
            secret: hmac::Key::new(hmac::HMAC_SHA256, secret),
            // A process receives its own packets when it probes its address for a rival, so it is known from the start.
            senders: BTreeMap::from([(sender, ReplayWindow::default())]),
            received: 0,
            held: BTreeMap::new(),
        }
    }

    /// Whether a packet has the prefix of a sealed one.
    pub fn is_sealed(packet: &[u8]) -> bool {
        packet.starts_with(&MAGIC)
    }

    /// Replaces the keyring.
    pub fn set_keys(&mut self, keys: Keyring) {
        self.keys = keys;
    }

    /// Seals a gossip packet.
    pub fn seal(&mut self, gossip: &[u8]) -> Vec<u8> {
        self.seal_as(GOSSIP, gossip)
    }

    /// Opens a packet. `now_s` is in seconds of any monotonic clock.
    pub fn open(&mut self, now_s: u64, from: SocketAddr, packet: &[u8]) -> Result<OpenedPacket, OpenError> {
        let Some(header) = packet.get(..HEADER_BYTES).filter(|header| header.starts_with(&MAGIC)) else {
            return Err(OpenError::Plain);
        };
        let (name, rest) = header[MAGIC.len()..].split_at(KEY_NAME_BYTES);
        let (sender, sequence) = rest.split_at(SENDER_BYTES);
        let sender: SenderId = sender.try_into().map_err(|_| OpenError::Forged)?;
        let sequence = u64::from_be_bytes(sequence.try_into().map_err(|_| OpenError::Forged)?);
        let key = *self.keys.find(name).ok_or(OpenError::UnknownKey)?;
        let mut body = packet[HEADER_BYTES..].to_vec();
        let plain =
            self.sender_key(&key, &sender).open_in_place(nonce(sequence), self.associated_data(header), &mut body);
        let Some((&kind, payload)) = plain.map_err(|_| OpenError::Forged)?.split_first() else {
            return Err(OpenError::Forged);
        };
        match kind {
            // The challenger need not be known: the response reveals nothing that it could not have recorded.
            CHALLENGE if payload.len() == CHALLENGE_BYTES => Ok(OpenedPacket::Reply(self.seal_as(RESPONSE, payload))),
            RESPONSE => self.on_response(now_s, from, sender, sequence, payload),
            GOSSIP => self.on_gossip(now_s, from, sender, sequence, payload),
            _ => Err(OpenError::Forged),
        }
    }

    fn on_gossip(
        &mut self,
        now_s: u64,
        from: SocketAddr,
        sender: SenderId,
        sequence: u64,
        payload: &[u8],
    ) -> Result<OpenedPacket, OpenError> {
        self.received += 1;
        if let Some(window) = self.senders.get_mut(&sender) {
            window.last_used = self.received;
            return if window.admit(sequence) {
                Ok(OpenedPacket::Gossip(Some(payload.to_vec())))
            } else {
                Err(OpenError::Replayed)
            };
        }
        if payload.len() < CHALLENGE_BYTES {
            // The challenge would be longer than this packet.
            return Err(OpenError::Forged);
        }
        if self.held.len() >= HELD_MAX {
            // Dropping the held packets is harmless, because gossip tolerates lost packets.
            self.held.clear();
        }
        self.held.insert(sender, (sequence, payload.to_vec()));
        let challenge = self.challenge_for(now_s / CHALLENGE_PERIOD_S, from, &sender);
        Ok(OpenedPacket::Reply(self.seal_as(CHALLENGE, &challenge)))
    }

    fn on_response(
        &mut self,
        now_s: u64,
        from: SocketAddr,
        sender: SenderId,
        sequence: u64,
        payload: &[u8],
    ) -> Result<OpenedPacket, OpenError> {
        let period = now_s / CHALLENGE_PERIOD_S;
        // The sender has a cluster key, so a comparison that is not constant-time reveals nothing to it.
        let is_right = |period| self.challenge_for(period, from, &sender) == *payload;
        if !is_right(period) && !is_right(period.wrapping_sub(1)) {
            return Err(OpenError::Replayed);
        }
        if self.senders.contains_key(&sender) {
            // Two packets of this sender have each caused a challenge, and the first was already answered.
            return Ok(OpenedPacket::Gossip(None));
        }
        if self.senders.len() >= SENDERS_MAX
            && let Some(silent) =
                self.senders.iter().min_by_key(|(_, window)| window.last_used).map(|(&sender, _)| sender)
        {
            self.senders.remove(&silent);
        }
        let held = self.held.remove(&sender).filter(|(held, _)| sequence.saturating_sub(*held) <= SINCE_HELD_MAX);
        // The held packet may have been sent after this response. Either way, it counts as received.
        let highest = held.as_ref().map_or(sequence, |(held, _)| sequence.max(*held));
        // The full bitmap rejects all earlier packets of the sender, which could be recordings.
        self.senders.insert(sender, ReplayWindow { highest, bitmap: u64::MAX, last_used: self.received });
        Ok(OpenedPacket::Gossip(held.map(|(_, payload)| payload)))
    }

    fn seal_as(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        self.sequence += 1;
        let key = *self.keys.sending_key();
        let mut packet = Vec::with_capacity(ENVELOPE_BYTES + payload.len());
        packet.extend_from_slice(&MAGIC);
        packet.extend_from_slice(&key.name());
        packet.extend_from_slice(&self.own_id);
        packet.extend_from_slice(&self.sequence.to_be_bytes());
        let mut body = Vec::with_capacity(1 + payload.len() + TAG_BYTES);
        body.push(kind);
        body.extend_from_slice(payload);
        let sealed = self.sender_key(&key, &self.own_id).seal_in_place_append_tag(
            nonce(self.sequence),
            self.associated_data(&packet),
            &mut body,
        );
        assert!(sealed.is_ok(), "a packet is far below the limit of the cipher");
        packet.extend_from_slice(&body);
        packet
    }

    /// Derives a sender's own key, so that two senders never use the same key and nonce.
    fn sender_key(&self, key: &crate::keyring::GossipKey, sender: &SenderId) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, sender).extract(key.bytes());
        let mut own = [0; KEY_BYTES];
        let filled = secret.expand(&[b"memring gossip"], HKDF_SHA256).and_then(|derived| derived.fill(&mut own));
        let derived = filled.and_then(|()| UnboundKey::new(&AES_256_GCM, &own));
        LessSafeKey::new(derived.expect("SHA-256 yields a key of the cipher's length"))
    }

    /// Returns the associated data that binds a packet to its header and to the cluster's name.
    fn associated_data(&self, header: &[u8]) -> Aad<Vec<u8>> {
        Aad::from([header, self.cluster.as_bytes()].concat())
    }

    /// The challenge for a sender. It is derived and not stored, so the response is checked by deriving it again.
    fn challenge_for(&self, period: u64, from: SocketAddr, sender: &SenderId) -> [u8; CHALLENGE_BYTES] {
        let mut input = [&period.to_be_bytes()[..], sender].concat();
        input.extend_from_slice(from.to_string().as_bytes());
        let mut challenge = [0; CHALLENGE_BYTES];
        challenge.copy_from_slice(&hmac::sign(&self.secret, &input).as_ref()[..CHALLENGE_BYTES]);
        challenge
    }
}

fn nonce(sequence: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&sequence.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKET: &[u8] = b"n1 is alive";

    fn keys(numbers: &[u8]) -> Keyring {
        let text: String = numbers.iter().map(|sequence| format!("{sequence:064}\n")).collect();
        Keyring::parse(text.as_bytes()).expect("keys")
    }

    fn process(sequence: u8, cluster: &str, own: &[u8]) -> GossipSeal {
        GossipSeal::new(cluster, keys(own), [sequence; 48])
    }

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Sends a packet from one seal to the other, including the challenge and response that it causes.
    fn send(from: &mut GossipSeal, to: &mut GossipSeal) -> Result<Option<Vec<u8>>, OpenError> {
        let packet = from.seal(PACKET);
        match to.open(0, at(1), &packet)? {
            OpenedPacket::Gossip(gossip) => Ok(gossip),
            OpenedPacket::Reply(question) => {
                assert!(question.len() <= packet.len());
                let OpenedPacket::Reply(answer) = from.open(0, at(2), &question)? else { panic!("no answer") };
                assert!(answer.len() <= question.len());
                match to.open(0, at(1), &answer)? {
                    OpenedPacket::Gossip(gossip) => Ok(gossip),
                    OpenedPacket::Reply(_) => panic!("queried again"),
                }
            }
        }
    }

    #[test]
    fn a_packet_counts_once_and_in_any_order() {
        let (mut one, mut two) = (process(1, "a", &[1]), process(2, "a", &[1]));
        assert_eq!(send(&mut one, &mut two), Ok(Some(PACKET.to_vec())));
        let packets: Vec<_> = (0..100).map(|_| one.seal(PACKET)).collect();
        let mut open = |index: usize| two.open(0, at(1), &packets[index]).map(drop);
        for index in [50, 49, 0, 99, 98, 36] {
            assert_eq!(open(index), Ok(()), "{index}");
            assert_eq!(open(index), Err(OpenError::Replayed), "{index}");
        }
        // Older than the replay window.
        assert_eq!(open(34), Err(OpenError::Replayed));
    }

    #[test]
    fn a_recording_is_worth_nothing_to_a_process_that_starts_anew() {
        let (mut one, mut two) = (process(1, "a", &[1]), process(2, "a", &[1]));
        let old = one.seal(PACKET);
        let Ok(OpenedPacket::Reply(question)) = two.open(0, at(1), &old) else { panic!("no question") };
        let Ok(OpenedPacket::Reply(answer)) = one.open(0, at(2), &question) else { panic!("no answer") };
        let mut restarted = process(3, "a", &[1]);
        assert!(matches!(restarted.open(0, at(1), &old), Ok(OpenedPacket::Reply(_))));
        assert_eq!(restarted.open(0, at(1), &answer), Err(OpenError::Replayed));
        // Answers to old questions, and from elsewhere, are none.
        assert_eq!(two.open(3 * CHALLENGE_PERIOD_S, at(1), &answer), Err(OpenError::Replayed));
        assert_eq!(two.open(0, at(3), &answer), Err(OpenError::Replayed));
        // Its sender is there, but has said much since.
        (0..=SINCE_HELD_MAX).for_each(|_| drop(one.seal(PACKET)));
        let Ok(OpenedPacket::Reply(answer)) = one.open(0, at(2), &question) else { panic!("no answer") };
        assert_eq!(two.open(0, at(1), &answer), Ok(OpenedPacket::Gossip(None)));
    }

    #[test]
    fn a_packet_that_overtook_the_proof_of_its_sender_counts_once() {
        let (mut one, mut two) = (process(1, "a", &[1]), process(2, "a", &[1]));
        let Ok(OpenedPacket::Reply(question)) = two.open(0, at(1), &one.seal(PACKET)) else { panic!("no question") };
        let Ok(OpenedPacket::Reply(answer)) = one.open(0, at(2), &question) else { panic!("no answer") };
        let newer = one.seal(PACKET);
        assert!(matches!(two.open(0, at(1), &newer), Ok(OpenedPacket::Reply(_))));
        assert_eq!(two.open(0, at(1), &answer), Ok(OpenedPacket::Gossip(Some(PACKET.to_vec()))));
        assert_eq!(two.open(0, at(1), &newer), Err(OpenError::Replayed));
    }

    #[test]
    fn a_process_hears_itself_once() {
        let mut one = process(1, "a", &[1]);
        let packet = one.seal(PACKET);
        assert_eq!(one.open(0, at(1), &packet), Ok(OpenedPacket::Gossip(Some(PACKET.to_vec()))));
        assert_eq!(one.open(0, at(1), &packet), Err(OpenError::Replayed));
    }

    #[test]
    fn keys_change_without_a_gap() {
        let (mut one, mut two) = (process(1, "a", &[1]), process(2, "a", &[1]));
        for (ones, twos) in [
            (&[1, 2][..], &[1][..]),
            (&[1, 2], &[1, 2]),
            (&[2, 1], &[1, 2]),
            (&[2, 1], &[2, 1]),
            (&[2], &[2, 1]),
            (&[2], &[2]),
        ] {
            one.set_keys(keys(ones));
            two.set_keys(keys(twos));
            assert_eq!(send(&mut one, &mut two), Ok(Some(PACKET.to_vec())));
            assert_eq!(send(&mut two, &mut one), Ok(Some(PACKET.to_vec())));
        }
    }

    #[test]
    fn strangers_are_refused() {
        let mut node = process(2, "a", &[1]);
        let packet = process(1, "a", &[1]).seal(PACKET);
        let mut changed = packet.clone();
        changed[HEADER_BYTES - 1] ^= 1;
        for (packet, refusal) in [
            (PACKET.to_vec(), OpenError::Plain),
            (packet[..HEADER_BYTES - 1].to_vec(), OpenError::Plain),
            (packet[..HEADER_BYTES].to_vec(), OpenError::Forged),
            (process(1, "a", &[2]).seal(PACKET), OpenError::UnknownKey),
            (process(1, "b", &[1]).seal(PACKET), OpenError::Forged),
            (changed, OpenError::Forged),
        ] {
            assert_eq!(node.open(0, at(1), &packet), Err(refusal));
        }
    }

    #[test]
    #[ignore = "slow: make test-all PARTS=slow-tests"]
    fn packets_of_unknown_senders_take_bounded_memory() {
        let mut node = process(0, "a", &[1]);
        for sequence in 0..20_000_u32 {
            let mut entropy = [1; 48];
            entropy[..4].copy_from_slice(&sequence.to_be_bytes());
            let mut other = GossipSeal::new("a", keys(&[1]), entropy);
            if sequence % 2 == 0 {
                assert_eq!(send(&mut other, &mut node), Ok(Some(PACKET.to_vec())));
            } else {
                node.open(0, at(1), &other.seal(PACKET)).expect("it opens");
            }
        }
        assert!(node.senders.len() <= SENDERS_MAX && node.held.len() <= HELD_MAX);
    }
}
