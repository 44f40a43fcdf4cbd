//! Shows which members a key belongs on, in ring order, and why.

use std::fmt::Write as _;

use memring_client::{MemberHealth, MemberState, Ring, RingMember, Token};
use serde::Serialize;
use serde_json::{Map, Value};

use super::Painter;
use crate::args::keys;
use crate::output::json;

/// The replicas of a key.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Owners {
    key: Vec<u8>,
    token: Token,
    replicas: Vec<OwnerRow>,
    /// The names of the replicas after the ring change that is in progress, if any.
    next: Option<Vec<String>>,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
struct OwnerRow {
    name: String,
    zone: String,
    state: String,
    #[serde(skip)]
    member_state: MemberState,
    synced: f64,
    client: Option<String>,
    why: String,
}

impl Owners {
    pub(super) fn new(ring: &Ring, key: &[u8]) -> Self {
        let token = Token::of(key);
        let partition = token.partition();
        let mut replicas: Vec<OwnerRow> = Vec::new();
        for member in ring.replicas(partition) {
            let health = ring.members().find(|(other, _)| other.slot == member.slot).map(|(_, health)| *health);
            let why = why(member, &replicas);
            replicas.push(OwnerRow::new(member, health.unwrap_or_default(), why));
        }
        let name = |slot| ring.config().member(slot).map_or_else(String::new, |member| member.name.to_string());
        let next =
            ring.next_placement().map(|next| next.replicas_of(partition).iter().map(|slot| name(*slot)).collect());
        Self { key: key.to_vec(), token, replicas, next }
    }

    pub(super) fn json(&self) -> String {
        let mut object = Map::new();
        json::put_bytes(&mut object, "key", &self.key);
        object.insert("token".to_owned(), self.token_hex().into());
        object.insert("partition".to_owned(), self.token.partition().number().into());
        object.insert("homes".to_owned(), serde_json::to_value(&self.replicas).unwrap_or_default());
        object.insert("next_homes".to_owned(), self.next.clone().into());
        json::line(Value::Object(object))
    }

    pub(super) fn text(&self, paint: Painter) -> String {
        let mut out = String::new();
        // Writing to a string does not fail.
        let _ = self.write(paint, &mut out);
        out
    }

    fn write(&self, paint: Painter, out: &mut String) -> std::fmt::Result {
        let (key, token, partition) = (keys::escaped(&self.key), self.token_hex(), self.token.partition().number());
        writeln!(out, "key {key}: token {token}, partition {partition}\n")?;
        let width = |field: fn(&OwnerRow) -> &str| {
            self.replicas.iter().map(|replica| field(replica).chars().count()).max().unwrap_or(0).max(4)
        };
        let (name, zone) = (width(|replica| &replica.name), width(|replica| &replica.zone));
        writeln!(out, "   {:name$}  {:zone$}  {:10}  {:>6}  WHY", "NAME", "ZONE", "STATE", "SYNCED")?;
        for (rank, replica) in self.replicas.iter().enumerate() {
            let state = paint.state(replica.member_state, &format!("{:10}", replica.state));
            // Rounded down, so that 100 % means that nothing is missing.
            let synced = format!("{:>4.0} %", (replica.synced * 100.0).floor());
            let synced = if replica.synced < 1.0 { paint.yellow(&synced) } else { synced };
            let shown_zone = if replica.zone.is_empty() { "-" } else { &replica.zone };
            writeln!(
                out,
                "{}. {:name$}  {shown_zone:zone$}  {state}  {synced}  {}",
                rank + 1,
                replica.name,
                replica.why
            )?;
        }
        if let Some(next) = &self.next {
            writeln!(out, "\nafter the current change of the ring: {}", next.join(", "))?;
        }
        writeln!(out, "\nThe key belongs on these nodes. `memring explain` shows whether they have it.")
    }

    fn token_hex(&self) -> String {
        format!("{:016x}", self.token.0)
    }
}

impl OwnerRow {
    fn new(member: &RingMember, health: MemberHealth, why: String) -> Self {
        Self {
            name: member.name.to_string(),
            zone: member.share.zone.clone(),
            state: health.state.to_string(),
            member_state: health.state,
            synced: f64::from(health.synced_permille) / 1000.0,
            client: health.client.map(|client| client.to_string()),
            why,
        }
    }
}

/// Explains why placement chose `member` after those in `before`: it walks clockwise from the key's partition, and
/// prefers distinct zones.
fn why(member: &RingMember, before: &[OwnerRow]) -> String {
    let zone = &member.share.zone;
    match before.iter().find(|replica| replica.zone == *zone && !zone.is_empty()) {
        _ if before.is_empty() => "first clockwise".to_owned(),
        Some(same) => format!("next clockwise, in zone {zone} like {}: no other zone is left", same.name),
        None if zone.is_empty() => "next clockwise".to_owned(),
        None => format!("next clockwise in another zone, {zone}"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{COLOURED, PLAIN, ring};
    use super::*;

    #[test]
    fn replicas_are_shown_in_order_with_reasons() {
        let ring = ring(3, &["n1 a 100 active alive 1000", "n2 a 100 active alive 1000", "n3 b 100 active failed 333"]);
        let owners = Owners::new(&ring, b"greeting");
        let names: Vec<&str> = owners.replicas.iter().map(|replica| replica.name.as_str()).collect();
        let expected: Vec<String> =
            ring.replicas(Token::of(b"greeting").partition()).map(|member| member.name.to_string()).collect();
        assert_eq!(names, expected);
        // Two zones: whichever is first, the other zone comes second, and the third must share one.
        assert_eq!(owners.replicas[0].why, "first clockwise");
        assert_ne!(owners.replicas[0].zone, owners.replicas[1].zone);
        assert_eq!(owners.replicas[1].why, format!("next clockwise in another zone, {}", owners.replicas[1].zone));
        assert!(owners.replicas[2].why.ends_with("no other zone is left"), "{}", owners.replicas[2].why);

        let text = owners.text(PLAIN);
        assert!(text.starts_with("key greeting: token ") && text.contains("  failed        33 %  "), "{text}");
        assert!(owners.text(COLOURED).contains("\x1b[31mfailed"));
        let json: Value = serde_json::from_str(&owners.json()).expect("JSON");
        assert_eq!((&json["key"], &json["next_homes"]), (&"greeting".into(), &Value::Null));
        assert_eq!(json["homes"].as_array().map(Vec::len), Some(3));
        assert_eq!(json["token"].as_str().map(str::len), Some(16));
    }

    #[test]
    fn a_move_under_way_is_shown() {
        let ring = ring(1, &["n1 - 100 leaving alive 1000", "n2 - 100 active alive 1000"]);
        let of_n1 = (0..100).map(|key| Owners::new(&ring, format!("k{key}").as_bytes()));
        let owners = of_n1.into_iter().find(|owners| owners.replicas[0].name == "n1").expect("one of a hundred keys");
        assert_eq!(owners.next.as_deref(), Some(&["n2".to_owned()][..]));
        assert!(owners.text(PLAIN).contains("\nafter the current change of the ring: n2\n"), "{}", owners.text(PLAIN));
    }
}
