//! Generates a reference page from its template, and compares it with the file in docs/reference/.
//!
//! A *template* is Markdown in which a line such as `{{fields ClusterView}}` stands for generated text. The tests of
//! the `memring` binary include this file too.

use std::path::{Path, PathBuf};

const UPDATE_COMMAND: &str = "UPDATE_DOCS=1 cargo test --lib --bins reference_page";

/// Fails unless the page in docs/reference/ is the result of the template `NAME.md.in`. With `UPDATE_DOCS=1`, it writes
/// the page.
///
/// `expand` gets the words of each placeholder, and returns the text that replaces it.
pub(super) fn check(template: &str, mut expand: impl FnMut(&[&str]) -> String) {
    let name = template.rsplit('/').next().and_then(|name| name.strip_suffix(".in")).expect("NAME.md.in");
    let (path, text) = (top().join("docs/reference").join(name), read(template));
    let (title, body) = text.split_once("\n\n").expect("a title");
    let mut expected = format!(
        "{title}\n\n*This page is generated from the code and `{template}`.\nDo not edit it. `{UPDATE_COMMAND}` rewrites it.*\n\n"
    );
    for line in body.lines() {
        match placeholder(line) {
            Some(words) => expected.push_str(expand(&words).trim_end()),
            None => expected.push_str(line),
        }
        expected.push('\n');
    }
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return std::fs::write(path, expected).expect("the page is written");
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    let differing = expected.lines().zip(found.lines()).find(|(expected, found)| expected != found);
    assert!(expected == found, "docs/reference/{name} is out of date: run {UPDATE_COMMAND}\n{differing:#?}");
}

/// Returns the words of a line that is a placeholder.
pub(super) fn placeholder(line: &str) -> Option<Vec<&str>> {
    Some(line.strip_prefix("{{")?.strip_suffix("}}")?.split(' ').collect())
}

/// Formats a Markdown table. Its last column describes the first, so it must have no empty cell.
pub(super) fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", head.join(" | "), "---|".repeat(N));
    for row in rows {
        assert!(!row[N - 1].is_empty(), "{} has no description", row[0]);
        for cell in row {
            text += &if cell.is_empty() { "| ".to_owned() } else { format!("| {} ", cell.replace('|', "\\|")) };
        }
        text += "|\n";
    }
    assert!(text.lines().count() > 2, "a table has no rows: {head:?}");
    text
}

/// Reads a file by its path in the repository.
pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(top().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn top() -> PathBuf {
    let mut folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    folders.find(|folder| folder.join("Cargo.lock").exists()).expect("the package lies in the workspace").to_owned()
}
