//! Encodes a profile in the pprof format, which Pyroscope, Alloy, Parca and `go tool pprof` read.
//!
//! The format is gzipped protocol buffers. The field numbers below are those of
//! <https://github.com/google/pprof/blob/main/proto/profile.proto>.

use std::collections::BTreeMap;

use super::Profile;
use crate::telemetry::gzip::gzip;

/// The id of the only mapping, which marks the profile as already symbolized.
const MAPPING: u64 = 1;

pub(crate) fn encode(profile: &Profile) -> Vec<u8> {
    let mut strings = StringTable::default();
    let mut written = ProtoMessage::default();
    // The first string is the empty one.
    strings.index("");
    for (kind, unit) in [("samples", "count"), ("cpu", "nanoseconds")] {
        written.message(1, &value_type(strings.index(kind), strings.index(unit))); // sample_type
    }
    let mut functions = StringTable::default();
    let period_ns = profile.period.as_nanos() as u64;
    for stack in &profile.stacks {
        // The innermost function comes first. Function ids start at 1.
        let calls = stack.functions.iter().rev().map(|name| 1 + functions.index(name));
        let mut sample = ProtoMessage::default();
        sample.numbers(1, calls); // location_id
        sample.numbers(2, [stack.samples, stack.samples * period_ns]);
        written.message(2, &sample); // sample
    }
    let mut mapping = ProtoMessage::default();
    mapping.number(1, MAPPING); // id
    mapping.number(5, strings.index("memring")); // filename
    mapping.number(7, 1); // has_functions
    written.message(3, &mapping);
    for (name, index) in functions.0 {
        let (mut line, mut location, mut function) =
            (ProtoMessage::default(), ProtoMessage::default(), ProtoMessage::default());
        let (number, name) = (1 + index, strings.index(&name));
        line.number(1, number); // function_id
        location.number(1, number); // id
        location.number(2, MAPPING); // mapping_id
        location.message(4, &line);
        written.message(4, &location);
        function.number(1, number); // id
        function.number(2, name); // name
        function.number(3, name); // system_name
        written.message(5, &function);
    }
    written.number(9, profile.started_at.as_nanos() as u64); // time_nanos
    written.number(10, profile.duration.as_nanos() as u64); // duration_nanos
    written.message(11, &value_type(strings.index("cpu"), strings.index("nanoseconds"))); // period_type
    written.number(12, period_ns); // period
    let mut in_order: Vec<_> = strings.0.into_iter().collect();
    in_order.sort_unstable_by_key(|(_, index)| *index);
    in_order.iter().for_each(|(text, _)| written.bytes(6, text.as_bytes())); // string_table
    gzip(&written.0)
}

fn value_type(kind: u64, unit: u64) -> ProtoMessage {
    let mut written = ProtoMessage::default();
    written.number(1, kind);
    written.number(2, unit);
    written
}

/// Interns strings, numbering them from 0.
#[derive(Default)]
struct StringTable(BTreeMap<String, u64>);

impl StringTable {
    fn index(&mut self, text: &str) -> u64 {
        let next = self.0.len() as u64;
        self.0.get(text).copied().unwrap_or_else(|| *self.0.entry(text.to_owned()).or_insert(next))
    }
}

#[derive(Default)]
struct ProtoMessage(Vec<u8>);

impl ProtoMessage {
    /// Seven bits a byte, the lowest first.
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }

    fn number(&mut self, field: u64, value: u64) {
        self.varint(field << 3);
        self.varint(value);
    }

    fn bytes(&mut self, field: u64, bytes: &[u8]) {
        self.varint(field << 3 | 2);
        self.varint(bytes.len() as u64);
        self.0.extend(bytes);
    }

    fn message(&mut self, field: u64, message: &Self) {
        self.bytes(field, &message.0);
    }

    fn numbers(&mut self, field: u64, values: impl IntoIterator<Item = u64>) {
        let mut packed = Self::default();
        values.into_iter().for_each(|value| packed.varint(value));
        self.message(field, &packed);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::telemetry::profile::Stack;

    /// The fields of a message: their numbers, and their values or bytes.
    fn fields(mut bytes: &[u8]) -> Vec<(u64, u64, Vec<u8>)> {
        let varint = |bytes: &mut &[u8]| {
            let length = 1 + bytes.iter().position(|byte| byte & 0x80 == 0).expect("an end");
            let (read, rest) = bytes.split_at(length);
            *bytes = rest;
            read.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f))
        };
        let mut found = Vec::new();
        while !bytes.is_empty() {
            let (key, value) = (varint(&mut bytes), varint(&mut bytes));
            let (inside, rest) = bytes.split_at(if key & 7 == 2 { value as usize } else { 0 });
            found.push((key >> 3, value, inside.to_vec()));
            bytes = rest;
        }
        found
    }

    #[test]
    fn a_profile_says_what_called_what_and_for_how_long() {
        let stack =
            |names: &[&str], samples| Stack { functions: names.iter().map(|name| (*name).into()).collect(), samples };
        let written = encode(&Profile {
            started_at: Duration::from_secs(1_700_000_000),
            duration: Duration::from_secs(10),
            period: Duration::from_millis(10),
            stacks: vec![stack(&["worker", "run"], 300), stack(&["worker", "run", "read"], 2)],
        });
        let (head, rest) = written.split_at(crate::telemetry::gzip::HEADER.len());
        assert_eq!(head, crate::telemetry::gzip::HEADER);
        let plain = miniz_oxide::inflate::decompress_to_vec(&rest[..rest.len() - 8]).expect("deflate");
        let checks = [crc32fast::hash(&plain), plain.len() as u32].map(u32::to_le_bytes).concat();
        assert_eq!(&rest[rest.len() - 8..], checks);

        let all = fields(&plain);
        let of = |field| all.iter().filter(move |(number, ..)| *number == field);
        let strings: Vec<_> = of(6).map(|(.., text)| String::from_utf8(text.clone()).expect("text")).collect();
        let function = |id: u8| {
            let found = of(5).map(|(.., function)| fields(function)).find(|function| function[0].1 == u64::from(id));
            strings[found.expect("it is named")[1].1 as usize].as_str()
        };
        let samples: Vec<_> = of(2).map(|(.., sample)| fields(sample)).collect();
        let calls = |sample: usize| samples[sample][0].2.iter().map(|id| function(*id)).collect::<Vec<_>>();
        assert_eq!((calls(0), calls(1)), (vec!["run", "worker"], vec!["read", "run", "worker"]));
        // 2 samples, 20,000,000 ns.
        assert_eq!(samples[1][1].2, [2, 0x80, 0xda, 0xc4, 0x09]);
        assert_eq!((strings[0].as_str(), of(4).count(), of(10).next().expect("a duration").1), ("", 3, 10_000_000_000));
    }
}
