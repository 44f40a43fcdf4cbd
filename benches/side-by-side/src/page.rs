//! The page that keeps the tables: what was measured is put between two marks, all else is people's.

use std::io::{Error, Result};
use std::process::Command;

const END: &str = "<!-- end: written by make bench -->";

/// Where the tables of a run go, besides standard output.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Destination {
    /// Empty if no page keeps them.
    pub(crate) page: String,
    /// The command that repeats the run.
    pub(crate) command: String,
}

impl Destination {
    /// Puts the tables between the marks of this benchmark. Fails, without a change, if the page has none.
    pub(crate) fn write(&self, benchmark: &str, tables: &str) -> Result<()> {
        if self.page.is_empty() {
            return Ok(());
        }

        let failed = |error| Error::other(format!("{}: {error}", self.page));
        let page = std::fs::read_to_string(&self.page).map_err(failed)?;

        let begin = format!("<!-- begin {benchmark}: written by make bench -->");
        let unmarked = || failed(Error::other(format!("has no lines {begin} and {END}")));
        std::fs::write(&self.page, replaced(&page, &begin, tables).ok_or_else(unmarked)?).map_err(failed)
    }
}

fn replaced(page: &str, begin: &str, tables: &str) -> Option<String> {
    let (before, rest) = page.split_once(begin)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{begin}\n\n{}\n\n{END}{after}", tables.trim()))
}

/// When, on what, what and how: the lines above the tables.
pub(crate) fn facts(names: &[String], command: &str) -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let processors = read("/proc/cpuinfo");
    let date = Command::new("date").args(["-u", "+%Y-%m-%d %H:%M UTC"]).output();
    let date = date.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    format!(
        "- when: {date}\n- machine: {}, {} instructions for SHA-1, cores: {}, Linux {}\n- versions: {}\n\
         - command: `{command}`\n",
        model_in(&processors),
        if hashes(&processors) { "with" } else { "without" },
        processors.lines().filter(|line| line.starts_with("processor")).count(),
        read("/proc/sys/kernel/osrelease").trim().split('-').next().unwrap_or_default(),
        names.join(", ")
    )
}

fn model_in(cpuinfo: &str) -> &str {
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    model.map_or("a processor without a name", |(_, name)| name.trim())
}

/// Whether the processor has instructions for SHA-1, which hashes keys.
fn hashes(cpuinfo: &str) -> bool {
    let flags = cpuinfo.lines().find(|line| line.starts_with("flags") || line.starts_with("Features"));
    flags.is_some_and(|flags| flags.split_ascii_whitespace().any(|flag| ["sha_ni", "sha1"].contains(&flag)))
}

#[cfg(test)]
mod tests {
    use super::{Destination, END, hashes, model_in, replaced};

    #[test]
    fn only_what_is_between_the_marks_is_replaced() {
        let page = format!("<a>\nkept\n{END}\n<b>\nold\n{END}\nmore\n");
        let expected = format!("<a>\nkept\n{END}\n<b>\n\nnew\n\n{END}\nmore\n");
        assert_eq!(replaced(&page, "<b>", "new\n"), Some(expected.clone()));
        assert_eq!(replaced(&expected, "<b>", "new"), Some(expected));
        assert_eq!(replaced(&page, "<c>", "new"), None);
    }

    #[test]
    fn the_manual_has_a_place_for_the_tables_of_each_benchmark() {
        let copy = std::env::temp_dir().join(format!("side-by-side-{}.md", std::process::id()));
        std::fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/performance.md"), &copy).expect("a copy");
        let destination = Destination { page: copy.display().to_string(), command: String::new() };

        let written = ["production", "speed", "other"].map(|name| destination.write(name, "| new |").is_ok());
        let page = std::fs::read_to_string(&copy).expect("the copy");
        std::fs::remove_file(&copy).expect("the copy");

        assert_eq!(written, [true, true, false]);
        assert_eq!(page.matches("| new |").count(), 2);
    }

    #[test]
    fn the_processor_is_named() {
        assert_eq!(model_in("processor\t: 0\nmodel name\t: AMD EPYC\nflags\t: fpu\n"), "AMD EPYC");
        assert_eq!(model_in(""), "a processor without a name");
        assert!(hashes("flags\t\t: fpu sha_ni\n") && hashes("Features\t: fp sha1\n") && !hashes("flags\t: fpu\n"));
    }
}
