//! Encodes a profile in the pprof format, which Pyroscope, Alloy, Parca and `go tool pprof` read.
//!
//! The format is gzipped protocol buffers. The field numbers below are those of
//! <https://github.com/google/pprof/blob/main/proto/profile.proto>.

use std::collections::BTreeMap;

use prost::Message;

use super::Profile;
use crate::telemetry::gzip::gzip;

/// The id of the only mapping, which marks the profile as already symbolized.
const MAPPING: u64 = 1;

pub(crate) fn encode(profile: &Profile) -> Vec<u8> {
    let mut strings = StringTable::default();
    // The first string is the empty one.
    strings.index("");
    let count = ValueType { kind: strings.index("samples"), unit: strings.index("count") };
    let cpu = ValueType { kind: strings.index("cpu"), unit: strings.index("nanoseconds") };
    let mut message = ProfileMessage {
        sample_type: vec![count, cpu],
        mapping: vec![Mapping { id: MAPPING, filename: strings.index("memring"), has_functions: true }],
        time_nanos: profile.started_at.as_nanos() as u64,
        duration_nanos: profile.duration.as_nanos() as u64,
        period_type: Some(cpu),
        period: profile.period.as_nanos() as u64,
        ..ProfileMessage::default()
    };

    let mut functions = StringTable::default();
    for stack in &profile.stacks {
        // The innermost function comes first. Function ids start at 1.
        let location_id = stack.functions.iter().rev().map(|name| 1 + functions.index(name)).collect();
        message.sample.push(Sample { location_id, value: vec![stack.samples, stack.samples * message.period] });
    }

    for (id, name) in (1..).zip(functions.into_strings()) {
        let name = strings.index(&name);
        message.location.push(Location { id, mapping_id: MAPPING, line: vec![Line { function_id: id }] });
        message.function.push(Function { id, name, system_name: name });
    }

    message.string_table = strings.into_strings();
    gzip(&message.encode_to_vec())
}

/// Interns strings, numbering them from 0.
#[derive(Default)]
struct StringTable(BTreeMap<String, u64>);

impl StringTable {
    fn index(&mut self, text: &str) -> u64 {
        let next = self.0.len() as u64;
        self.0.get(text).copied().unwrap_or_else(|| *self.0.entry(text.to_owned()).or_insert(next))
    }

    fn into_strings(self) -> Vec<String> {
        let by_index: BTreeMap<u64, String> = self.0.into_iter().map(|(text, index)| (index, text)).collect();
        by_index.into_values().collect()
    }
}

/// `perftools.profiles.Profile`. Names are indexes into `string_table`. No number is negative, so `uint64` encodes
/// the format's `int64` too.
#[derive(Message)]
struct ProfileMessage {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(uint64, tag = "9")]
    time_nanos: u64,
    #[prost(uint64, tag = "10")]
    duration_nanos: u64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(uint64, tag = "12")]
    period: u64,
}

#[derive(Clone, Copy, Message)]
struct ValueType {
    #[prost(uint64, tag = "1")]
    kind: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    value: Vec<u64>,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "5")]
    filename: u64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
}

#[derive(Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    name: u64,
    #[prost(uint64, tag = "3")]
    system_name: u64,
}

#[cfg(test)]
mod tests {
    use std::io::Read;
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
        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(&written[..]).read_to_end(&mut plain).expect("gzip");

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
