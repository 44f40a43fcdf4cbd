//! Packets at the size limits of this release and of earlier ones.

use foca::Codec;
use memring_protocol::gossip::{
    Envelope, GOSSIP_BYTES_MAX, GossipCodec, PACKET_BYTES_MAX, Packet, Rumour, SENT_PACKET_BYTES_MAX,
};

use super::{address, id, name};
use crate::membership::{Membership, MembershipConfig, MembershipEffect};
use crate::now::Mono;

/// The body of a ping from node 1, with so many updates and rumours.
fn ping(machine: &Membership, updates: u16, rumours: u16) -> Vec<u8> {
    let (src, dst) = (id(1, 1, address(2)), machine.me().clone());
    let header = foca::Header { src, src_incarnation: 0, dst, message: foca::Message::Ping(7) };
    let mut body = Vec::new();
    GossipCodec.encode_header(&header, &mut body).expect("fits");
    body.extend_from_slice(&updates.to_be_bytes());
    for node in 2..2 + updates {
        let member = foca::Member::alive(id(node.into(), 1, address(node + 1)));
        GossipCodec.encode_member(&member, &mut body).expect("fits");
    }
    for node in 2..2 + rumours {
        let rumour = Rumour::Restarting { subject: name(node.into()), generation: 0 }.to_bytes();
        body.extend_from_slice(&(rumour.len() as u16).to_be_bytes());
        body.extend_from_slice(&rumour);
    }
    body
}

#[test]
fn the_full_packets_of_earlier_releases_are_answered_with_smaller_ones() {
    let envelope = Envelope::new("test");
    let envelope_bytes = envelope.seal(&Packet::Gossip(&[])).len();
    let mut tried = 0;
    for (updates, rumours) in (0..70).flat_map(|updates| (0..130).map(move |rumours| (updates, rumours))) {
        let mut machine = Membership::new(id(0, 1000, address(1)), "test", MembershipConfig::default(), 1);
        let body = ping(&machine, updates, rumours);
        if !(GOSSIP_BYTES_MAX + 1..=PACKET_BYTES_MAX - envelope_bytes).contains(&body.len()) {
            continue;
        }
        tried += 1;
        let mut out = Vec::new();
        let welcome = Packet::Welcome { from: id(1, 1, address(2)), known_as: None };
        machine.on_packet(Mono(0), address(2), &envelope.seal(&welcome), &mut out);
        out.clear();
        let packet = [envelope.seal(&Packet::Gossip(&[])), body].concat();
        machine.on_packet(Mono(0), address(2), &packet, &mut out);

        assert_eq!(machine.packets_refused(), 0, "{updates} updates, {rumours} rumours");
        assert!(machine.members().count() + 5 > usize::from(updates), "only the last updates are dropped");
        let is_ack = |effect: &MembershipEffect| {
            let MembershipEffect::Send { packet, .. } = effect else { return false };
            assert!(packet.len() <= SENT_PACKET_BYTES_MAX);
            let header = GossipCodec.decode_header(&packet[envelope_bytes..]);
            header.is_ok_and(|header| header.message == foca::Message::Ack(7))
        };
        assert_eq!(out.iter().filter(|effect| is_ack(effect)).count(), 1, "{updates} updates, {rumours} rumours");
    }
    assert!(tried > 100, "{tried}");
}
