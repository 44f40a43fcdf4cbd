//! Consistency levels, memory shares, cold replicas and eviction by key prefix: the `[[namespace]]` tables of the
//! configuration file.

use memring_engine::state::{MemoryPortion, Namespace};
use memring_protocol::key::KEY_BYTES_MAX;
use memring_protocol::level::Level;

use super::layers::flag_syntax;
use super::units::bytes;

/// The maximum number of namespaces. Each request's key is compared with them.
const NAMESPACES_MAX: usize = 256;

pub(crate) fn namespaces(value: toml::Value) -> Result<Vec<Namespace>, String> {
    let toml::Value::Array(tables) = value else { return Err("write namespaces as [[namespace]]".to_owned()) };
    if tables.len() > NAMESPACES_MAX {
        return Err(format!("{} namespaces exceed the limit of {NAMESPACES_MAX}", tables.len()));
    }
    tables.into_iter().map(namespace).collect()
}

fn namespace(value: toml::Value) -> Result<Namespace, String> {
    let toml::Value::Table(mut table) = value else { return Err("write namespaces as [[namespace]]".to_owned()) };
    let mut take = |name: &str| match table.remove(name) {
        None => Ok(None),
        Some(value) => {
            flag_syntax(&value).map(Some).ok_or_else(|| format!("namespace: {name} = {value}: expected one value"))
        }
    };
    let prefix = take("prefix")?.ok_or("namespace: the prefix is missing")?;
    let (read, write, min, max) = (take("read")?, take("write")?, take("memory_min")?, take("memory_max")?);
    let cold = take("cold_replicas")?;
    let eviction = take("eviction")?;
    if prefix.is_empty() || prefix.len() > KEY_BYTES_MAX || prefix.contains(' ') {
        return Err(format!("namespace: prefix = {prefix:?}: expected a key prefix of 1 to 250 bytes without spaces"));
    }
    let wrong =
        |name: &str, text: &str, why: &dyn std::fmt::Display| format!("namespace {prefix:?}: {name} = {text}: {why}");
    let level = |name: &str, text: Option<String>| -> Result<Option<Level>, String> {
        text.map(|text| text.parse().map_err(|error| wrong(name, &text, &error))).transpose()
    };
    let memory = |name: &str, text: Option<String>| -> Result<Option<MemoryPortion>, String> {
        text.map(|text| portion(&text).map_err(|error| wrong(name, &text, &error))).transpose()
    };
    let count = |text: String| {
        let count = text.parse().ok().filter(|count| *count > 0);
        count.ok_or_else(|| wrong("cold_replicas", &text, &"expected a number from 1 to that of the replicas"))
    };
    let policy = |text: String| text.parse().map_err(|error| wrong("eviction", &text, &error));
    let namespace = Namespace {
        prefix: prefix.clone().into_bytes(),
        read: level("read", read)?,
        write: level("write", write)?,
        memory_min: memory("memory_min", min)?,
        memory_max: memory("memory_max", max)?,
        cold_replicas: cold.map(count).transpose()?,
        eviction: eviction.map(policy).transpose()?,
    };
    match table.keys().next() {
        Some(unknown) => Err(format!("namespace {prefix:?}: unknown key {unknown}")),
        None => Ok(namespace),
    }
}

/// Parses a memory share: a size like that of `--memory-limit`, or a percentage of that limit.
fn portion(text: &str) -> Result<MemoryPortion, String> {
    let percent = text.strip_suffix('%').map(|number| number.trim_end().parse::<u8>().ok());
    match percent {
        Some(Some(percent @ ..=100)) => Ok(MemoryPortion::Percent(percent)),
        None if bytes(text, 1 << 20).is_ok() => bytes(text, 1 << 20).map(MemoryPortion::Bytes),
        _ => Err("expected a size such as 512m or 2g, or 0% to 100% of the memory limit".to_owned()),
    }
}

/// Checks that all shares can be satisfied together within `limit_bytes`.
pub fn check(namespaces: &[Namespace], limit_bytes: usize, evicts: bool) -> Result<(), String> {
    let of = |portion: Option<MemoryPortion>, none: usize| portion.map_or(none, |portion| portion.of(limit_bytes));
    for Namespace { prefix, memory_min, memory_max, .. } in namespaces {
        let prefix = prefix.escape_ascii();
        if !evicts && (memory_min.is_some() || memory_max.is_some()) {
            return Err(format!(
                "namespace \"{prefix}\": with --disable-evictions nothing is evicted for its share of the memory"
            ));
        }
        if let (Some(min), Some(max)) = (memory_min, memory_max)
            && min.of(limit_bytes) > max.of(limit_bytes)
        {
            return Err(format!("namespace \"{prefix}\": memory_min = {min}: more than memory_max = {max}"));
        }
    }
    let sum = namespaces.iter().fold(0, |sum: usize, namespace| sum.saturating_add(of(namespace.memory_min, 0)));
    if sum > limit_bytes {
        let (sum, limit) = (sum.div_ceil(1 << 20), limit_bytes >> 20);
        return Err(format!("the namespaces' memory_min come to {sum} MB: more than the memory limit of {limit} MB"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Namespace>, String> {
        let mut table: toml::Table = text.parse().expect("TOML");
        let read = namespaces(table.remove("namespace").expect("namespaces"))?;
        check(&read, 1 << 30, true)?;
        Ok(read)
    }

    #[test]
    fn shares_are_sizes_or_per_cent() {
        let text = "[[namespace]]\nprefix = 'a'\nmemory_min = '25%'\nmemory_max = '512Mi'\n\
                    [[namespace]]\nprefix = 'b'\nmemory_min = 64\nmemory_max = '50 %'";
        let shares: Vec<_> = read(text).expect("legal").iter().map(|read| (read.memory_min, read.memory_max)).collect();
        let portions = [
            (Some(MemoryPortion::Percent(25)), Some(MemoryPortion::Bytes(512 << 20))),
            (Some(MemoryPortion::Bytes(64 << 20)), Some(MemoryPortion::Percent(50))),
        ];
        assert_eq!(shares, portions);
    }

    #[test]
    fn shares_that_cannot_be_are_refused_in_a_line() {
        let expected = "expected a size such as 512m or 2g, or 0% to 100% of the memory limit";
        for (keys, error) in [
            ("memory_min = '101%'", format!("namespace \"a\": memory_min = 101%: {expected}")),
            ("eviction = 'lfu'", "namespace \"a\": eviction = lfu: expected lru or adaptive".into()),
            ("memory_min = 0.5", format!("namespace \"a\": memory_min = 0.5: {expected}")),
            ("memory_max = 'half'", format!("namespace \"a\": memory_max = half: {expected}")),
            (
                "memory_min = '2g'",
                "the namespaces' memory_min come to 2048 MB: more than the memory limit of 1024 MB".into(),
            ),
            (
                "memory_min = '60%'\nmemory_max = '512m'",
                "namespace \"a\": memory_min = 60%: more than memory_max = 512m".into(),
            ),
            (
                "memory_min = '60%'\n[[namespace]]\nprefix = 'b'\nmemory_min = '500m'",
                "the namespaces' memory_min come to 1115 MB: more than the memory limit of 1024 MB".into(),
            ),
        ] {
            assert_eq!(read(&format!("[[namespace]]\nprefix = 'a'\n{keys}")), Err(error), "{keys}");
        }
        let alone = namespaces(
            "[[namespace]]\nprefix = 'a'\nmemory_min = 1".parse::<toml::Table>().expect("TOML")["namespace"].clone(),
        );
        assert!(
            check(&alone.expect("legal"), 1 << 30, false).expect_err("no eviction").contains("--disable-evictions")
        );
    }
}
