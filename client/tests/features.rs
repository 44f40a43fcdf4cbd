//! What a program gets with `default-features = false`. The workspace builds all features, so this reads the source.

use std::fs;
use std::path::Path;

#[test]
fn only_typed_values_depend_on_a_feature() {
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("src")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).expect("listed").map(|entry| entry.expect("an entry").path()));
            continue;
        }

        let source = fs::read_to_string(&path).expect("text").replace(r#"feature = "json""#, "");
        assert!(!source.contains("feature = "), "{} hides code behind a feature", path.display());
    }
}

#[test]
fn tls_is_always_a_dependency_and_still_the_name_of_a_feature() {
    let line = |name| include_str!("../Cargo.toml").lines().find(|line| line.starts_with(name)).expect(name);
    assert!(!line("memring-tls =").contains("optional"));
    assert_eq!(line("tls ="), "tls = []");
}
