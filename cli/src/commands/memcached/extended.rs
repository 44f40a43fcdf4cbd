//! `-o`: memcached's sub-options, `NAME[=VALUE],…`.
//!
//! All are recognized, and their values are validated as memcached does, so that mistakes show here too. Few have an
//! effect. `limits` checks their combinations.

use memring_daemon::config::DISK_BYTES;

use super::UsageError;
use super::numbers::{leading_decimal, leading_integer, signed, unsigned};
use super::tls::TlsOptions;

struct Suboption {
    name: &'static str,
    check: ValueRule,
}

#[derive(Clone, Copy)]
enum ValueRule {
    /// A value is optional, and ignored.
    Nothing,
    /// An integer in this range, parsed from the start of the value; 0 if there is none.
    Integer {
        min: i64,
        max: i64,
    },
    /// Like `Integer`, but the value is optional.
    MaybeInteger {
        min: i64,
        max: i64,
    },
    /// A decimal above 0, parsed from the start of the value.
    Factor {
        max: f64,
    },
    /// An unsigned integer without trailing text.
    Unsigned,
    /// An index into these labels, without trailing text. A word must not be parsed as 0, which is the least secure
    /// level.
    Level(&'static [&'static str]),
    /// OpenSSL's number of the PEM format.
    Pem,
    /// A positive integer without trailing text.
    Kilobytes {
        max: i64,
    },
    /// A decimal without trailing text.
    Decimal,
    OneOf(&'static [&'static str]),
    Text,
    /// `FILE:SIZE[:BUCKET]`
    Storage,
    Refused(&'static str),
}

use ValueRule::{
    Decimal, Factor, Integer, Kilobytes, Level, MaybeInteger, Nothing, OneOf, Pem, Refused, Storage, Text, Unsigned,
};

const ANY: ValueRule = Integer { min: i64::MIN, max: i64::MAX };
const PERCENT: ValueRule = Integer { min: 1, max: 79 };
const POSITIVE: ValueRule = Factor { max: f64::INFINITY };
const PROXY: ValueRule = Refused("memring has no proxy, because every node answers for every key");

#[rustfmt::skip]
const SUBOPTIONS: &[Suboption] = &[
    suboption("maxconns_fast", Nothing), suboption("no_maxconns_fast", Nothing),
    suboption("idle_timeout", ANY),
    suboption("modern", Nothing), suboption("no_modern", Nothing),
    suboption("track_sizes", Nothing),
    suboption("hashpower", Integer { min: 12, max: 32 }), suboption("no_hashexpand", Nothing),
    suboption("hash_algorithm", OneOf(&["jenkins", "murmur3", "xxh3"])),
    suboption("slab_reassign", Nothing), suboption("no_slab_reassign", Nothing),
    suboption("slab_automove", MaybeInteger { min: 0, max: 2 }), suboption("no_slab_automove", Nothing),
    suboption("slab_automove_ratio", Factor { max: 1.0 }),
    suboption("slab_automove_window", Integer { min: 3, max: 1800 }),
    suboption("slab_automove_freeratio", Decimal),
    suboption("slab_sizes", Text), suboption("slab_chunk_max", Kilobytes { max: 1024 }),
    suboption("no_chunked_items", Nothing),
    suboption("tail_repair_time", Integer { min: 10, max: i64::MAX }),
    suboption("lru_crawler", Nothing), suboption("no_lru_crawler", Nothing),
    suboption("lru_crawler_sleep", Integer { min: 0, max: 1_000_000 }),
    suboption("lru_crawler_tocrawl", Unsigned),
    suboption("lru_maintainer", Nothing), suboption("no_lru_maintainer", Nothing),
    suboption("hot_lru_pct", PERCENT), suboption("warm_lru_pct", PERCENT),
    suboption("hot_max_factor", POSITIVE), suboption("warm_max_factor", POSITIVE),
    suboption("temporary_ttl", ANY),
    suboption("watcher_logbuf_size", Unsigned), suboption("worker_logbuf_size", Unsigned),
    suboption("inline_ascii_resp", Nothing), suboption("no_inline_ascii_resp", Nothing),
    suboption("drop_privileges", Nothing), suboption("no_drop_privileges", Nothing),
    suboption("resp_obj_mem_limit", Nothing), suboption("read_buf_mem_limit", Unsigned),
    suboption("sock_cookie_id", Text),
    suboption("ext_path", Storage),
    suboption("ext_page_size", Unsigned), suboption("ext_wbuf_size", Unsigned), suboption("ext_threads", Unsigned),
    suboption("ext_io_depth", Unsigned), suboption("ext_item_size", Unsigned), suboption("ext_item_age", Unsigned),
    suboption("ext_low_ttl", Unsigned), suboption("ext_recache_rate", Unsigned),
    suboption("ext_compact_under", Unsigned), suboption("ext_drop_under", Unsigned),
    suboption("ext_max_sleep", Unsigned), suboption("ext_max_frag", Decimal), suboption("ext_drop_unread", Nothing),
    suboption("ssl_chain_cert", Text), suboption("ssl_key", Text), suboption("ssl_ca_cert", Text),
    suboption("ssl_verify_mode", Level(&["none", "request", "require", "once"])),
    suboption("ssl_min_version", Level(&["TLS 1.0", "TLS 1.1", "TLS 1.2", "TLS 1.3"])),
    suboption("ssl_keyformat", Pem), suboption("ssl_ciphers", Text),
    suboption("ssl_wbuf_size", Unsigned), suboption("ssl_session_cache", Nothing), suboption("ssl_kernel_tls", Nothing),
    suboption("proxy_config", PROXY), suboption("proxy_arg", PROXY), suboption("proxy_uring", PROXY),
    suboption("proxy_memprofile", PROXY),
];

const fn suboption(name: &'static str, check: ValueRule) -> Suboption {
    Suboption { name, check }
}

/// Returns the names of the ignored and of the refused sub-options, for the help.
pub(super) fn names() -> (Vec<&'static str>, Vec<&'static str>) {
    let names = SUBOPTIONS.iter().filter(|suboption| !SUPPORTED.contains(&suboption.name));
    let (refused, ignored): (Vec<_>, Vec<_>) = names.partition(|suboption| matches!(suboption.check, Refused(_)));
    let name = |suboption: &Suboption| suboption.name;
    (ignored.into_iter().map(name).collect(), refused.into_iter().map(name).collect())
}

/// Sub-options that have an effect. `maxconns_fast`, `ssl_keyformat` and `ssl_session_cache` describe what memring does
/// anyway.
const SUPPORTED: [&str; 13] = [
    "ext_path",
    "ext_item_size",
    "ext_threads",
    "idle_timeout",
    "maxconns_fast",
    "ssl_chain_cert",
    "ssl_key",
    "ssl_ca_cert",
    "ssl_verify_mode",
    "ssl_min_version",
    "ssl_ciphers",
    "ssl_keyformat",
    "ssl_session_cache",
];

#[derive(Debug)]
pub(super) struct ExtendedOptions {
    pub(super) idle_timeout_s: Option<i64>,
    /// The sub-options without effect, in the order given.
    pub(super) ignored: Vec<&'static str>,
    /// Bytes of a slab's largest chunk, and whether it was given as such.
    pub(super) chunk_bytes_max: i64,
    chunk_was_given: bool,
    pub(super) slab_sizes: Option<String>,
    pub(super) hot_lru_percent: i64,
    pub(super) warm_lru_percent: i64,
    pub(super) temporary_ttl: bool,
    pub(super) lru_maintainer: bool,
    /// Storage files, as `FILE:SIZE`, and the bytes of each.
    pub(super) storage_files: Vec<String>,
    pub(super) storage_bytes: Vec<u128>,
    pub(super) storage_value_bytes_min: Option<u64>,
    pub(super) storage_threads: Option<u64>,
    pub(super) storage_page_mb: u64,
    pub(super) storage_buffer_mb: u64,
    pub(super) tls: TlsOptions,
}

impl Default for ExtendedOptions {
    fn default() -> Self {
        Self {
            idle_timeout_s: None,
            ignored: Vec::new(),
            chunk_bytes_max: SLAB_PAGE_BYTES / 2,
            chunk_was_given: false,
            slab_sizes: None,
            hot_lru_percent: 20,
            warm_lru_percent: 40,
            temporary_ttl: false,
            lru_maintainer: true,
            storage_files: Vec::new(),
            storage_bytes: Vec::new(),
            storage_value_bytes_min: None,
            storage_threads: None,
            storage_page_mb: 64,
            storage_buffer_mb: 4,
            tls: TlsOptions::default(),
        }
    }
}

/// memcached's unit of memory.
pub(super) const SLAB_PAGE_BYTES: i64 = 1024 * 1024;

impl ExtendedOptions {
    /// Parses one `-o`. A comma always ends a sub-option; it cannot be escaped.
    pub(super) fn parse(&mut self, flag: &str, value: &str) -> Result<(), UsageError> {
        let mut rest = value;
        while !rest.is_empty() {
            let (part, tail) = rest.split_once(',').unwrap_or((rest, ""));
            rest = tail;
            let (name, value) = part.split_once('=').map_or((part, None), |(name, value)| (name, Some(value)));
            let known = SUBOPTIONS.iter().find(|suboption| suboption.name == name);
            let known =
                known.ok_or_else(|| UsageError::unknown(format!("{flag} {part}: illegal suboption {part:?}")))?;
            check(known, value).map_err(|why| UsageError::value(format!("{flag} {part}: {why}")))?;
            self.record(known.name, value.unwrap_or_default());
        }
        Ok(())
    }

    /// Stores a valid sub-option. Slab and LRU settings have no effect, and are kept only for the checks in `limits`.
    fn record(&mut self, name: &'static str, value: &str) {
        let number = leading_integer(value, 10).number;
        match name {
            "idle_timeout" => self.idle_timeout_s = Some(number),
            "slab_chunk_max" => {
                self.chunk_bytes_max = number * 1024;
                self.chunk_was_given = true;
            }
            "no_chunked_items" => self.chunk_bytes_max = SLAB_PAGE_BYTES,
            "no_modern" => {
                if !self.chunk_was_given {
                    self.chunk_bytes_max = SLAB_PAGE_BYTES;
                }
                self.lru_maintainer = false;
            }
            "slab_sizes" => self.slab_sizes = Some(value.to_owned()),
            "hot_lru_pct" => self.hot_lru_percent = number,
            "warm_lru_pct" => self.warm_lru_percent = number,
            "temporary_ttl" => self.temporary_ttl = true,
            "lru_maintainer" => self.lru_maintainer = true,
            "no_lru_maintainer" => self.lru_maintainer = false,
            "ext_path" => {
                let bytes = storage_bytes(value).unwrap_or_default();
                self.storage_bytes.push(bytes);
                // Any size that memcached accepts must work here too, so clamp it to memring's range.
                let megabytes = bytes.min((*DISK_BYTES.end()).into()) >> 20;
                match value.split(':').find(|part| !part.is_empty()) {
                    Some(path) if bytes >= (*DISK_BYTES.start()).into() => {
                        self.storage_files.push(format!("{path}:{megabytes}m"))
                    }
                    _ => self.ignored.push("ext_path below 64m"),
                }
            }
            "ext_item_size" => self.storage_value_bytes_min = unsigned(value),
            "ext_threads" => self.storage_threads = unsigned(value),
            "ext_page_size" => self.storage_page_mb = unsigned(value).unwrap_or_default(),
            "ext_wbuf_size" => self.storage_buffer_mb = unsigned(value).unwrap_or_default(),
            _ => {}
        }
        if !self.tls.record(name, value) && !SUPPORTED.contains(&name) && !self.ignored.contains(&name) {
            self.ignored.push(name);
        }
    }

    /// Returns the largest chunk for an item size limit. Above a megabyte, items are chunked unless `slab_chunk_max`
    /// was given.
    pub(super) fn chunk_bytes_for(&self, item_bytes_max: i64) -> i64 {
        let in_chunks = item_bytes_max > SLAB_PAGE_BYTES && !self.chunk_was_given;
        if in_chunks { SLAB_PAGE_BYTES / 2 } else { self.chunk_bytes_max }
    }
}

fn check(suboption: &Suboption, value: Option<&str>) -> Result<(), String> {
    let name = suboption.name;
    let value = match (suboption.check, value) {
        (Refused(why), _) => return Err(why.to_owned()),
        (Nothing, _) | (MaybeInteger { .. }, None) => return Ok(()),
        (_, Some(value)) => value,
        (_, None) => return Err(format!("a value is missing: {name}=VALUE")),
    };
    let integer = leading_integer(value, 10).number;
    let expected = match suboption.check {
        Integer { min, max } | MaybeInteger { min, max } if !(min..=max).contains(&integer) => match max {
            i64::MAX => format!("expected a number from {min}"),
            _ => format!("expected a number from {min} to {max}"),
        },
        Factor { max } if !(f64::MIN_POSITIVE..=max).contains(&leading_decimal(value).number) => match max {
            f64::INFINITY => "expected a number above 0".to_owned(),
            _ => format!("expected a number above 0 and up to {max}"),
        },
        Unsigned if unsigned(value).is_none() => "expected a number".to_owned(),
        Level(meanings) if !signed(value).is_some_and(|number| (0..meanings.len() as i64).contains(&number)) => {
            let levels: Vec<_> =
                meanings.iter().zip(0..).map(|(meaning, level)| format!("{level} ({meaning})")).collect();
            format!("expected one of {}", levels.join(", "))
        }
        Pem if signed(value) != Some(1) => "expected 1 (PEM); openssl pkey converts other keys".to_owned(),
        Kilobytes { max } if !signed(value).is_some_and(|number| (1..=max).contains(&number)) => {
            format!("expected kilobytes from 1 to {max}")
        }
        Decimal if !leading_decimal(value).is_exact => "expected a number".to_owned(),
        OneOf(names) if !names.contains(&value) => format!("expected one of {}", names.join(", ")),
        Storage if storage_bytes(value).is_none() => {
            format!("expected FILE:SIZE[:BUCKET], such as {name}=/data/file:64m (m, g, t or p)")
        }
        _ => return Ok(()),
    };
    Err(expected)
}

/// The size in `FILE:SIZE[:BUCKET]`.
fn storage_bytes(value: &str) -> Option<u128> {
    const BUCKETS: [&str; 6] = ["compact", "lowttl", "chunked", "default", "coldcompact", "old"];
    let mut parts = value.split(':').filter(|part| !part.is_empty());
    let (_file, size) = (parts.next()?, parts.next()?);
    if parts.next().is_some_and(|bucket| !BUCKETS.contains(&bucket)) {
        return None;
    }
    let shift = match size.bytes().last()?.to_ascii_lowercase() {
        b'm' => 20,
        b'g' => 30,
        b't' => 40,
        b'p' => 50,
        _ => return None,
    };
    let number = leading_integer(&size[..size.len() - 1], 10).number;
    u128::try_from(number).ok().or(Some(0)).map(|number| number << shift)
}
