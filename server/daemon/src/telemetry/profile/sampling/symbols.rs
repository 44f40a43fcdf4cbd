//! Resolves addresses to function names, using the symbol tables of the program and its libraries.
//!
//! The tables are read on demand and not cached.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use object::{Object, ObjectSegment, ObjectSymbol, ReadCache, SymbolKind};

/// A mapping of a part of a file into memory.
#[derive(Debug, PartialEq, Eq)]
struct Mapping<'a> {
    addresses: Range<u64>,
    offset: u64,
    /// The file's path, or the kernel's name for the mapping.
    path: &'a str,
}

/// Returns a name for each mapped address. An address without a symbol gets the name of its file.
pub(super) fn resolve(addresses: &BTreeSet<u64>) -> BTreeMap<u64, Arc<str>> {
    let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
    let mappings: Vec<_> = maps.lines().filter_map(Mapping::parse).collect();
    let mut names = BTreeMap::new();
    // The mapping at offset 0 holds the file's header.
    for mapping in mappings.iter().filter(|mapping| mapping.offset == 0 && mapping.path.starts_with('/')) {
        // A file that cannot be read has no names.
        let _ = read_symbols(mapping, addresses, &mut names);
    }
    for mapping in &mappings {
        let name = Path::new(mapping.path).file_name().unwrap_or_default().to_string_lossy();
        for address in addresses.range(mapping.addresses.clone()) {
            names.entry(*address).or_insert_with(|| format!("[{}]", name.trim_matches(['[', ']'])).into());
        }
    }
    names
}

fn read_symbols(
    head: &Mapping<'_>,
    addresses: &BTreeSet<u64>,
    names: &mut BTreeMap<u64, Arc<str>>,
) -> Result<(), Box<dyn std::error::Error>> {
    let bytes = ReadCache::new(File::open(head.path)?);
    let file = object::File::parse(&bytes)?;
    // Symbol addresses are relative to the first segment.
    let first = file.segments().map(|segment| segment.address()).min().unwrap_or(0);
    let load_bias = head.addresses.start.wrapping_sub(first);
    for symbol in file.symbols().chain(file.dynamic_symbols()).filter(|symbol| symbol.kind() == SymbolKind::Text) {
        let start = symbol.address().wrapping_add(load_bias);
        for address in addresses.range(start..start.saturating_add(symbol.size())) {
            // Without the hash at its end.
            names.entry(*address).or_insert(format!("{:#}", rustc_demangle::demangle(symbol.name()?)).into());
        }
    }
    Ok(())
}

impl<'a> Mapping<'a> {
    /// proc(5): `start-end rights offset device inode path`.
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let number = |text: &str| u64::from_str_radix(text, 16).ok();
        let offset = number(fields.nth(1)?)?;
        Some(Self { addresses: number(start)?..number(end)?, offset, path: fields.nth(2)?.trim() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_map_is_read() {
        let line = "7f00-7f10 r-xp 00026000 fe:00 1234     /usr/lib/a b.so.6";
        let mapping = Mapping { addresses: 0x7f00..0x7f10, offset: 0x26000, path: "/usr/lib/a b.so.6" };
        assert_eq!(Mapping::parse(line), Some(mapping));
        assert_eq!(Mapping::parse("7f00-7f10 rw-p 00000000 00:00 0 ").map(|mapping| mapping.path), Some(""));
        assert_eq!(Mapping::parse("nothing"), None);
    }

    #[test]
    fn functions_of_the_program_and_of_libraries_have_names() {
        let ours = resolve as fn(&BTreeSet<u64>) -> BTreeMap<u64, Arc<str>> as usize as u64;
        let names = resolve(&BTreeSet::from([ours, 1]));
        assert!(names.get(&ours).is_some_and(|name| name.ends_with("::symbols::resolve")), "{names:?}");
        assert_eq!(names.get(&1), None);
    }
}
