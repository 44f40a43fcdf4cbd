//! What users of commit c1ad7e1 wrote goes on working: its commands and flags, variables and configuration keys,
//! metrics, chart values, and the Rust client's functions. The lists beside this file are that commit's, made by its
//! own binary and sources.

use std::collections::BTreeMap;

use crate::real::{capture, lone_node, memring};
use crate::repository::{files, read};

fn promised(list: &str) -> Vec<String> {
    read(&format!("cli/tests/promised/{list}")).lines().map(str::to_owned).collect()
}

#[test]
fn every_command_and_flag_is_there() {
    let mut helps = BTreeMap::new();
    for line in promised("commands.txt") {
        let mut words: Vec<&str> = line.split(' ').collect();
        let flag = words.pop_if(|word| word.starts_with('-'));
        let help = helps.entry(words.join(" ")).or_insert_with(|| {
            let (code, help, _) = capture(memring(&words).arg("--help"));
            assert_eq!(code, Some(0), "memring {}", words.join(" "));
            help
        });
        let Some(flag) = flag else { continue };
        let is_it = |word: &str| word.trim_end_matches([',', '.']) == flag;
        assert!(help.split([' ', '\n', '=', '[']).any(is_it), "memring {line}");
    }
}

#[test]
fn every_variable_and_configuration_key_counts() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("accounts"), "user:password\n").expect("it is written");
    for line in promised("options.txt") {
        let (key, value) = line.split_once(' ').expect("a key and a value");
        let value = value.replace("FOLDER", &folder.path().to_string_lossy());
        let variable = format!("MEMRING_{}", key.to_uppercase().replace('-', "_"));
        let file = folder.path().join("memring.toml");
        std::fs::write(&file, format!("{key} = \"{value}\"\n")).expect("it is written");
        let mut by_variable = memring(&["serve", "--check", "--json"]);
        by_variable.env(&variable, &value);
        let mut by_file = memring(&["serve", "--check", "--json", "--config"]);
        by_file.arg(&file);
        for (command, way) in [(&mut by_variable, &*variable), (&mut by_file, key)] {
            let (code, shown, refusal) = capture(command);
            assert_eq!(code, Some(0), "{way}: {refusal}");
            let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
            assert_ne!(shown["options"][key]["from"], "default", "{way}");
        }
    }
}

#[test]
fn every_metric_is_exported() {
    let text = lone_node().get("/metrics");
    for name in promised("metrics.txt") {
        assert!(text.contains(&format!("# TYPE {name} ")), "{name}");
    }
}

#[test]
fn every_chart_value_is_allowed() {
    let schema = read("deploy/chart/memring/values.schema.json");
    let schema: serde_json::Value = serde_json::from_str(&schema).expect("JSON");
    for path in promised("chart-values.txt") {
        let value = path.split('.').fold(&schema, |schema, name| &schema["properties"][name]);
        assert!(!value.is_null(), "{path}");
    }
}

/// Signatures as they are written, whatever their line breaks.
#[test]
fn every_function_of_the_client_is_there() {
    let sources: String =
        files().iter().filter(|path| path.starts_with("client/src/")).map(|path| read(path)).collect();
    let sources = sources.split_whitespace().collect::<Vec<_>>().join(" ");
    // These released names are aliases of the types that the signatures name now.
    assert!(sources.contains("{MemberHealth as ToldMember, RingDescription as ToldRing}"));
    for signature in promised("client.txt") {
        let signature = signature.replace("ToldMember", "MemberHealth").replace("ToldRing", "RingDescription");
        let signature = signature.replace("(told:", "(description:");
        assert!(sources.contains(&signature), "{signature}");
    }
}
