//! Reads the limits of the process's control group (Linux), and fits the node's memory limit into them.
//!
//! The kernel kills a process that exceeds its group's limit, and all its data is lost. Above `memory.high` it
//! throttles the process, which then hardly answers. So a memory limit that is too high for either is lowered, with a
//! warning. Version 2 of control groups is described in the kernel's `admin-guide/cgroup-v2.rst`,
//! version 1 in `admin-guide/cgroup-v1/memory.rst`.

use std::fs;
use std::path::{Path, PathBuf};

use memring_config::Config;

const MIB: u64 = 1 << 20;

/// What a node takes besides items and hints: 15 MB when idle, and 4 KB for each of some thousand connections.
const BASE_BYTES: u64 = 32 * MIB;

/// The memory for values in transit to and from one disk.
const DISK_BYTES: u64 = 64 * MIB;

/// Items take an additional twentieth of their size in resident memory.
const RESIDENT_PART: u64 = 20;

/// If the limit is too small for everything, hints get at most an eighth of it.
const HINTS_PART: u64 = 8;

/// The files with a group's limits: two of version 2, and one of version 1.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Version 1 reports "no limit" as a number near the maximum.
const UNLIMITED_ABOVE: u64 = 1 << 60;

/// Returns the configuration with its limits lowered to fit the control group, or `None` if it fits already.
pub(crate) fn fit(config: &Config) -> Option<Config> {
    let limit = limit_bytes()?;
    let available = limit.saturating_sub(config.disks.len() as u64 * DISK_BYTES);
    let (memory, hints) =
        fitting(config.engine.store.memory_limit_bytes as u64, config.engine.hint_memory_bytes as u64, available)?;
    tracing::warn!(
        "--memory-limit {} MB and --hint-memory {} MB do not fit into the control group's {} MB; using {} MB and {} MB",
        config.engine.store.memory_limit_bytes as u64 / MIB,
        config.engine.hint_memory_bytes as u64 / MIB,
        limit / MIB,
        memory / MIB,
        hints / MIB,
    );
    let (memory, hints) = (memory as usize, hints as usize);
    let item_bytes_max = config.engine.store.item_bytes_max.min(memory / 2);
    if item_bytes_max < config.engine.store.item_bytes_max {
        tracing::warn!(
            "--max-item-size {} is more than half of the memory limit; using {item_bytes_max}",
            config.engine.store.item_bytes_max
        );
    }
    let mut fitted = config.clone();
    fitted.engine.hint_memory_bytes = hints;
    (fitted.engine.store.memory_limit_bytes, fitted.engine.store.item_bytes_max) = (memory, item_bytes_max);
    Some(fitted)
}

/// The highest memory limit that fits into the control group's now, beside the hints and disks of a running node.
pub(crate) fn memory_limit_max(config: &Config) -> Option<usize> {
    let others = (config.engine.hint_memory_bytes as u64).saturating_add(config.disks.len() as u64 * DISK_BYTES);
    let (memory, _) = fitting(u64::MAX, 0, limit_bytes()?.saturating_sub(others))?;
    usize::try_from(memory).ok()
}

/// Reads the control group's memory limit, if it has one. It can change while the process runs.
pub(crate) fn limit_bytes() -> Option<u64> {
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    least_limit(Path::new("/sys/fs/cgroup"), &own)
}

/// Reads how often a CPU limit has throttled the process's group or one of its ancestors.
pub(crate) fn throttled_periods() -> u64 {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    sum_throttled(Path::new("/sys/fs/cgroup"), &own)
}

/// Returns the memory for items and for hints that fits under `limit`, or `None` if the given sizes fit.
fn fitting(memory: u64, hints: u64, limit: u64) -> Option<(u64, u64)> {
    if memory.saturating_add(memory / RESIDENT_PART).saturating_add(hints).saturating_add(BASE_BYTES) <= limit {
        return None;
    }
    let hints = hints.min(limit / HINTS_PART);
    let available = limit.saturating_sub(hints).saturating_sub(BASE_BYTES);
    // Solve `memory + memory / RESIDENT_PART = available`, and round down to whole MiB.
    let fits = available / (RESIDENT_PART + 1) * RESIDENT_PART / MIB * MIB;
    Some((memory.min(fits.max(MIB)), hints))
}

/// Returns the lowest limit of the process's group and its ancestors. `own` is the content of /proc/self/cgroup.
fn least_limit(root: &Path, own: &str) -> Option<u64> {
    let groups = groups(root, own, "memory");
    let visible = groups.iter().flat_map(|group| LIMIT_FILES.map(|file| read_limit(&group.join(file))));

    // A container does not see the folders of its ancestors. Version 1 reports their lowest limit as a statistic.
    let inherited = groups.iter().map(|group| read_statistic(&group.join("memory.stat"), "hierarchical_memory_limit"));

    visible.chain(inherited).flatten().filter(|limit| *limit < UNLIMITED_ABOVE).min()
}

/// Both versions count in `nr_throttled` of `cpu.stat` (the kernel's `scheduler/sched-bwc.rst`).
fn sum_throttled(root: &Path, own: &str) -> u64 {
    let count_of = |group: &PathBuf| read_statistic(&group.join("cpu.stat"), "nr_throttled");
    groups(root, own, "cpu").iter().filter_map(count_of).sum()
}

/// Returns the folders of the process's group and its ancestors for one controller.
fn groups(root: &Path, own: &str, controller: &str) -> Vec<PathBuf> {
    let mut groups = Vec::new();

    // A line is `number:controllers:path`; version 2's has number 0 and no controllers.
    for (controllers, path) in own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':')) {
        let root = match controllers {
            "" => root.to_owned(),
            _ if controllers.split(',').any(|name| name == controller) => root.join(controller),
            _ => continue,
        };

        // Within a container the path may be that of the host, of which only the end, or nothing, is mounted here.
        let group = root.join(path.trim_start_matches('/'));
        groups.extend(group.ancestors().take_while(|group| group.starts_with(&root)).map(Path::to_owned));
    }
    groups
}

fn read_limit(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// Reads a number from a file with lines of the form `name value`.
fn read_statistic(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, file: &str, text: &str) {
        let file = root.join(file);
        fs::create_dir_all(file.parent().expect("a folder")).expect("made");
        fs::write(file, text).expect("written");
    }

    #[test]
    fn the_least_limit_around_the_process_counts() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path();
        let own = "4:cpu,memory:/pods/one\n3:pids:/\n0::/pods/one\n";
        assert_eq!(least_limit(root, own), None, "nothing is mounted");
        write(root, "pods/one/memory.max", "max\n");
        assert_eq!(least_limit(root, own), None, "no limit");
        write(root, "pods/memory.max", "1000\n");
        assert_eq!(least_limit(root, own), Some(1000));
        write(root, "pods/one/memory.max", "900\n");
        assert_eq!(least_limit(root, own), Some(900));
        write(root, "memory/pods/one/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(least_limit(root, own), Some(900), "version 1's way to say that there is none");
        write(root, "memory/memory.limit_in_bytes", "800\n");
        assert_eq!(least_limit(root, own), Some(800), "a container sees its own group at the top");
        write(root, "memory.max", "rubbish\n");
        assert_eq!(least_limit(root, "0::/elsewhere\nrubbish\n"), None);
    }

    #[test]
    fn the_limit_of_a_hidden_parent_counts_in_version_1() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path();
        let unlimited = "9223372036854771712";
        write(root, "memory/memory.limit_in_bytes", unlimited);

        for (inherited, expected) in [("700", Some(700)), (unlimited, None), ("rubbish", None)] {
            let statistics = format!("cache 1\nhierarchical_memory_limit {inherited}\nhierarchical_memsw_limit 900\n");
            write(root, "memory/memory.stat", &statistics);
            assert_eq!(least_limit(root, "4:memory:/task/container\n"), expected, "{inherited}");
        }
    }

    #[test]
    fn the_limit_for_throttling_counts_if_it_is_lower() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path();
        write(root, "slice/unit/memory.max", "1000\n");

        for (high, expected) in [("max\n", 1000), ("1100\n", 1000), ("700\n", 700)] {
            write(root, "slice/memory.high", high);
            assert_eq!(least_limit(root, "0::/slice/unit\n"), Some(expected), "{high}");
        }
    }

    #[test]
    fn what_does_not_fit_is_made_smaller() {
        assert_eq!(fitting(64 * MIB, 64 * MIB, 200 * MIB), None);
        assert_eq!(fitting(1024 * MIB, 64 * MIB, 1024 * MIB), Some((883 * MIB, 64 * MIB)));
        assert_eq!(fitting(64 * MIB, 64 * MIB, 128 * MIB), Some((64 * MIB, 16 * MIB)), "hints make way first");
        assert_eq!(fitting(u64::MAX, u64::MAX, 64 * MIB), Some((22 * MIB, 8 * MIB)));
        assert_eq!(fitting(8192 * MIB, 0, 0), Some((MIB, 0)));
    }
}
