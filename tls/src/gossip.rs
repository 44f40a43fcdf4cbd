//! Gossip's packets, sealed: only who has a key of the cluster writes them or reads them, and none counts twice.
//!
//! Each process seals with a key of its own, made from the cluster's and its sender's number, and counts its packets. A
//! receiver keeps a window of those numbers. A sender that it does not know must first answer a question, so what was
//! recorded earlier is worth nothing, whatever the clocks say. No answer is longer than what it answers. Must not know
//! sockets, nor what gossip says.
//!
//! ```text
//! "MRS" 1 | key's name (4) | sender (16) | number (8) | sealed: kind (1), body | tag (16)
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;

use crate::keyring::{KEY_BYTES, Keyring, NAME_BYTES};

/// What a sealed packet begins with: no packet of gossip itself does.
const MAGIC: [u8; 4] = *b"MRS\x01";

const SENDER_BYTES: usize = 16;
const HEADER_BYTES: usize = MAGIC.len() + NAME_BYTES + SENDER_BYTES + 8;
const TAG_BYTES: usize = 16;

/// What sealing adds to a packet.
pub const ENVELOPE_BYTES: usize = HEADER_BYTES + 1 + TAG_BYTES;

/// The most senders that are remembered: far above any cluster, with the processes that each node had lately.
const SENDERS_MAX: usize = 8 * 1024;

/// The most packets of unknown senders that are kept until these have answered.
const HELD_MAX: usize = 64;

/// How long a question may be answered.
const CHALLENGE_PERIOD_S: u64 = 30;

/// What is asked and answered: shorter than any packet of gossip.
const PROOF_BYTES: usize = 8;

/// A packet that was held counts if its sender has sent no more than so many since: else it may be a recording.
const SINCE_HELD_MAX: u64 = 16;

/// What a packet is for.
const GOSSIP: u8 = 0;
const CHALLENGE: u8 = 1;
const RESPONSE: u8 = 2;

type SenderId = [u8; SENDER_BYTES];

/// Why a packet is not taken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub enum OpenError {
    /// It is no sealed packet.
    #[error("it is not sealed: that node has no --gossip-keys, or --allow-plain-peers, too")]
    Plain,
    /// Nobody here has that key.
    #[error("it is sealed with a key that is not in --gossip-keys")]
    UnknownKey,
    /// The key does not open it.
    #[error("it is forged, damaged or of another cluster")]
    Forged,
    /// It came before.
    #[error("it was received before")]
    Replayed,
}

/// What comes of a packet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OpenedPacket {
    /// What gossip says, of one packet or of none.
    Gossip(Option<Vec<u8>>),
    /// This is to be sent back.
    Reply(Vec<u8>),
}

/// One process's end of gossip.
pub struct GossipSeal {
    cluster: String,
    keys: Keyring,
    own: SenderId,
    sequence: u64,
    /// For questions.
    secret: hmac::Key,
    senders: BTreeMap<SenderId, ReplayWindow>,
    /// Counts what was heard, so that the sender that was silent longest can be forgotten.
    received: u64,
    held: BTreeMap<SenderId, (u64, Vec<u8>)>,
}

/// Which packets of a sender have come: the highest number, and the 64 before it.
#[derive(Clone, Copy, Default)]
struct ReplayWindow {
    highest: u64,
    bitmap: u64,
    last_used: u64,
}

impl ReplayWindow {
    /// Whether this number is new; notes it.
    fn admit(&mut self, sequence: u64) -> bool {
        if sequence > self.highest {
            let ahead = sequence - self.highest;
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
    /// For a process of this cluster; `chance` must be unpredictable, and of no other process.
    pub fn new(cluster: &str, keys: Keyring, entropy: [u8; 48]) -> Self {
        let (own, secret) = entropy.split_at(SENDER_BYTES);
        let mut sender = [0; SENDER_BYTES];
        sender.copy_from_slice(own);
        Self {
            cluster: cluster.to_owned(),
            keys,
            own: sender,
            sequence: 0,
            secret: hmac::Key::new(hmac::HMAC_SHA256, secret),
            // It hears itself, too: membership asks at its own address whether another process is there. Each word counts once.
            senders: BTreeMap::from([(sender, ReplayWindow::default())]),
            received: 0,
            held: BTreeMap::new(),
        }
    }

    /// Whether a packet may be one of these.
    pub fn is_sealed(packet: &[u8]) -> bool {
        packet.starts_with(&MAGIC)
    }

    /// Takes other keys from now on.
    pub fn set_keys(&mut self, keys: Keyring) {
        self.keys = keys;
    }

    /// Seals what gossip says.
    pub fn seal(&mut self, gossip: &[u8]) -> Vec<u8> {
        self.seal_as(GOSSIP, gossip)
    }

    /// Opens a packet; `now_s` is any clock that goes on.
    pub fn open(&mut self, now_s: u64, from: SocketAddr, packet: &[u8]) -> Result<OpenedPacket, OpenError> {
        let Some(header) = packet.get(..HEADER_BYTES).filter(|header| header.starts_with(&MAGIC)) else {
            return Err(OpenError::Plain);
        };
        let (name, rest) = header[MAGIC.len()..].split_at(NAME_BYTES);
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
            // Whoever asks need not be known: the answer says nothing that he could not have recorded.
            CHALLENGE if payload.len() == PROOF_BYTES => Ok(OpenedPacket::Reply(self.seal_as(RESPONSE, payload))),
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
        if payload.len() < PROOF_BYTES {
            // The question would be longer.
            return Err(OpenError::Forged);
        }
        if self.held.len() >= HELD_MAX {
            // Gossip expects losses.
            self.held.clear();
        }
        self.held.insert(sender, (sequence, payload.to_vec()));
        let proof = self.proof(now_s / CHALLENGE_PERIOD_S, from, &sender);
        Ok(OpenedPacket::Reply(self.seal_as(CHALLENGE, &proof)))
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
        // Who gets here has a key of the cluster, and nothing to learn from how long this takes.
        let is_right = |period| self.proof(period, from, &sender) == *payload;
        if !is_right(period) && !is_right(period.wrapping_sub(1)) {
            return Err(OpenError::Replayed);
        }
        if self.senders.contains_key(&sender) {
            // Two of its packets have made one question each.
            return Ok(OpenedPacket::Gossip(None));
        }
        if self.senders.len() >= SENDERS_MAX
            && let Some(silent) =
                self.senders.iter().min_by_key(|(_, window)| window.last_used).map(|(&sender, _)| sender)
        {
            self.senders.remove(&silent);
        }
        let held = self.held.remove(&sender).filter(|(held, _)| sequence.saturating_sub(*held) <= SINCE_HELD_MAX);
        // The packet that was held may have been sent after this answer. It has come.
        let highest = held.as_ref().map_or(sequence, |(held, _)| sequence.max(*held));
        self.senders.insert(sender, ReplayWindow { highest, bitmap: u64::MAX, last_used: self.received });
        Ok(OpenedPacket::Gossip(held.map(|(_, payload)| payload)))
    }

    fn seal_as(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        self.sequence += 1;
        let key = *self.keys.sending_key();
        let mut packet = Vec::with_capacity(ENVELOPE_BYTES + payload.len());
        packet.extend_from_slice(&MAGIC);
        packet.extend_from_slice(&key.name());
        packet.extend_from_slice(&self.own);
        packet.extend_from_slice(&self.sequence.to_be_bytes());
        let mut body = Vec::with_capacity(1 + payload.len() + TAG_BYTES);
        body.push(kind);
        body.extend_from_slice(payload);
        let sealed = self.sender_key(&key, &self.own).seal_in_place_append_tag(
            nonce(self.sequence),
            self.associated_data(&packet),
            &mut body,
        );
        assert!(sealed.is_ok(), "a packet is far below the limit of the cipher");
        packet.extend_from_slice(&body);
        packet
    }

    /// A sender's own key: so no two seal two packets alike.
    fn sender_key(&self, key: &crate::keyring::GossipKey, sender: &SenderId) -> LessSafeKey {
        let secret = Salt::new(HKDF_SHA256, sender).extract(key.bytes());
        let mut own = [0; KEY_BYTES];
        let filled = secret.expand(&[b"memring gossip"], HKDF_SHA256).and_then(|derived| derived.fill(&mut own));
        let derived = filled.and_then(|()| UnboundKey::new(&AES_256_GCM, &own));
        LessSafeKey::new(derived.expect("SHA-256 makes as many bytes as the cipher takes"))
    }

    /// What a packet is bound to besides its key.
    fn associated_data(&self, header: &[u8]) -> Aad<Vec<u8>> {
        Aad::from([header, self.cluster.as_bytes()].concat())
    }

    fn proof(&self, period: u64, from: SocketAddr, sender: &SenderId) -> [u8; PROOF_BYTES] {
        let mut input = [&period.to_be_bytes()[..], sender].concat();
        input.extend_from_slice(from.to_string().as_bytes());
        let mut proof = [0; PROOF_BYTES];
        proof.copy_from_slice(&hmac::sign(&self.secret, &input).as_ref()[..PROOF_BYTES]);
        proof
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

    /// Sends a packet from one to the other, with all that is asked and answered about it.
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
                    OpenedPacket::Reply(_) => panic!("asked again"),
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
        // Too old to tell.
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
    fn packets_of_unknown_senders_take_bounded_memory() {
        let mut node = process(0, "a", &[1]);
        for sequence in 0..20_000_u32 {
            let mut entropy = [1; 48];
            entropy[..4].copy_from_slice(&sequence.to_be_bytes());
            let mut other = GossipSeal::new("a", keys(&[1]), entropy);
            if sequence % 2 == 0 {
                assert_eq!(send(&mut other, &mut node), Ok(Some(PACKET.to_vec())));
            } else {
                node.open(0, at(1), &other.seal(PACKET)).expect("asked");
            }
        }
        assert!(node.senders.len() <= SENDERS_MAX && node.held.len() <= HELD_MAX);
    }
}
