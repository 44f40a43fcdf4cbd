//! Which commits are releases: an older one can be built from its commit, to be mixed with nodes of this tree.

use std::path::Path;
use std::process::Command;

use memring_launcher::prerequisite::{Provider, require};

/// Version and commit of each, oldest first.
const RELEASES: &[(&str, &str)] = &[
    ("0.1.0", "d0da5bee08ec56ab343767f3c7038eae16f9e01b"),
    // Not tagged, but run by users: what they speak and store is promised too.
    ("0.2.0-dev", "c1ad7e1dc5cb755631326497ce115d3e08fbd5ea"),
    ("0.2.0-dev", "b9dcb6297ed747857f09e4c0b99802f5457b9a2e"),
    ("0.2.0-dev", "8cb21fcbd7c018b989438c06bcc430a3217a738d"),
    ("0.3.0", "03e0584e961ced0332d8a8a089e36bc67cdb32ef"),
    ("0.4.0", "ea33a451656c62fe96fa5bffcdce387e8344dc91"),
    ("0.5.0", "33f0fed1a8ee1da7f575fb4e332fcc94b2c452b2"),
    ("0.6.0", "9a6f27555c6c4f2f7742f2543d951c5fdb6362db"),
];

/// What git prints; `None` where there is no git or no history, as in an unpacked archive.
fn git(arguments: &[&str]) -> Option<String> {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests package lies in the workspace");
    let output = Command::new("git").current_dir(top).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn each_release_is_a_commit_of_that_version() {
    let complete = git(&["rev-parse", "--is-shallow-repository"]).filter(|answer| answer.trim() == "false");
    if require(Provider::Setup, "git's history", complete.ok_or("this is not a full clone")).is_none() {
        return;
    }
    for (version, commit) in RELEASES {
        let manifest = git(&["show", &format!("{commit}:Cargo.toml")]);
        let manifest = manifest.unwrap_or_else(|| panic!("{version}: there is no commit {commit}"));
        assert!(manifest.contains(&format!("version = \"{version}\"")), "{commit} is not {version}");
        assert!(git(&["merge-base", "--is-ancestor", commit, "HEAD"]).is_some(), "{commit} is not in this tree's past");
    }
}

#[test]
fn this_tree_has_a_version_of_its_own() {
    let same = RELEASES.iter().find(|(version, _)| *version == env!("CARGO_PKG_VERSION"));
    assert_eq!(same, None, "raise the version, or an upgrade can keep the image of this release");
}
