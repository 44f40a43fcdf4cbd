//! Remedies for an overloaded node. How much load a machine takes is not for a test to say, so each ends without it.

use std::path::PathBuf;
use std::process::Command;

use memring_daemon::doctor::Remedy;
use memring_launcher::flood::FloodSize;
use memring_launcher::prerequisite::{Provider, require};

use super::{Prescribed, prescribed};
use crate::operator::{are_healthy, doctor, node, sees, serve, stores};
use crate::overload::while_overloaded;
use crate::real::{Node, copy_environment, memring, serve_command};

/// A lone node serves millions of sets a second, and counts as overloaded only if its clients wait for 50 ms.
const FLOOD: FloodSize = FloodSize { connections: 2000, pipeline_sets: 1000, pipelines: 20 };

/// A control group with a CPU limit. It is removed when dropped, after its process.
struct CpuLimit(PathBuf);

impl CpuLimit {
    fn of_a_fifth(node: &Node) -> std::io::Result<Self> {
        let version_1 = PathBuf::from("/sys/fs/cgroup/cpu");
        let (root, file) =
            if version_1.exists() { (version_1, "cpu.cfs_quota_us") } else { ("/sys/fs/cgroup".into(), "cpu.max") };
        let pid = node.pid();

        let limit = Self(root.join(format!("memring-test-{pid}")));
        std::fs::create_dir(&limit.0)?;
        std::fs::write(limit.0.join(file), "20000")?;
        std::fs::write(limit.0.join("cgroup.procs"), pid.to_string())?;
        Ok(limit)
    }
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}

/// Starts a lone node with one thread through a program such as `nice`.
fn alone_under(wrapper: &[&str]) -> Node {
    let plain = memring(&[]);
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(plain.get_program());
    copy_environment(&plain, &mut command);

    let node = Node::run(&mut serve(command, "n1", &[], &["--replicas", "1"]));
    stores(&node, "ready", "yes");
    node
}

fn prescribed_under_load(node: &Node, remedy: Remedy) -> Prescribed {
    while_overloaded(node, FLOOD, |_| prescribed(|| doctor(&[node]), remedy))
}

pub(super) fn a_cpu_limit_is_removed() -> Prescribed {
    let limited = alone_under(&["env"]);
    let Some(_limit) = require(Provider::Machine, "a control group for the CPU", CpuLimit::of_a_fifth(&limited)) else {
        return Prescribed(Remedy::RaiseCpuLimit);
    };
    let remedy = prescribed_under_load(&limited, Remedy::RaiseCpuLimit);
    drop(limited);

    are_healthy(&[&alone_under(&["env"])]);
    remedy
}

pub(super) fn a_busy_node_gets_more_threads() -> Prescribed {
    // The worker needs a whole core beside the other tests, and there must be another one.
    let niceness = Command::new("nice").args(["-n", "-20", "nice"]).output().unwrap().stdout;
    let is_possible = niceness.starts_with(b"-") && std::thread::available_parallelism().unwrap().get() > 1;
    if require(Provider::Machine, "two cores and a raised priority", is_possible.then_some(()).ok_or("not here"))
        .is_none()
    {
        return Prescribed(Remedy::RaiseThreads);
    }
    let remedy = prescribed_under_load(&alone_under(&["nice", "-n", "-20"]), Remedy::RaiseThreads);

    are_healthy(&[&Node::run(&mut serve_command(&["--replicas", "1", "--threads", "2"]))]);
    remedy
}

pub(super) fn a_node_without_a_free_core_gets_a_second_node() -> Prescribed {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let allowed = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:")).unwrap();
    let core = allowed.trim().split(['-', ',']).next().unwrap();
    let remedy = prescribed_under_load(&alone_under(&["taskset", "-c", core]), Remedy::SpreadLoad);

    let first = alone_under(&["taskset", "-c", core]);
    let second = node("n2", &[&first], &["--replicas", "1"]);
    sees(&first, "n1 alive, n2 alive");
    are_healthy(&[&first, &second]);
    remedy
}
