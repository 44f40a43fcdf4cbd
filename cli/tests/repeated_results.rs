//! The figures that the README and the summary of the performance page repeat agree with the tables that the benchmarks
//! write. After a new run, a failure prints the text that the page must contain.

use crate::repository::read;

const HIT_RATIO: &str = "Hit ratio in %";
const CPU_TIME: &str = "CPU time of all servers";
const THROUGHPUT: &str = "Highest throughput";
const LATENCY: &str = "Latency at a fixed rate";

const MEMRING: &str = "memring";
const COLD: &str = "memring --cold-replicas 1";

/// The generated workloads that do not fit into the cache and have 16 clients for each node, by the size of their clusters.
const SMALL_CLUSTERS: [&str; 11] = [
    "web",
    "mimir",
    "loki",
    "loki-six",
    "loki-chunks",
    "twitter-14",
    "twitter-19",
    "twitter-23",
    "twitter-45",
    "twitter-52",
    "twitter-53",
];
const LARGE_CLUSTERS: [&str; 2] = ["zones-quorum", "zones-one"];

fn cells(line: &str) -> Vec<&str> {
    line.trim_matches('|').split('|').map(str::trim).collect()
}

/// Returns the figures in one cell of a table of the production workloads. A cell with a dash has none.
fn numbers(page: &str, title: &str, workload: &str, cluster: &str) -> Vec<String> {
    let (_, rest) = page.split_once(&format!("\n{title}")).expect(title);
    let mut rows = rest.lines().skip(2).take_while(|line| line.starts_with('|')).map(cells);

    let column = rows.next().and_then(|head| head.iter().position(|name| *name == cluster)).expect(cluster);
    let row = rows.find(|row| row[0] == workload).expect(workload);
    row[column].split(" / ").filter(|number| *number != "-").map(str::to_owned).collect()
}

fn assert_contains(path: &str, text: &str) {
    let unwrapped = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(unwrapped(&read(path)).contains(&unwrapped(text)), "{path} must contain:\n{text}");
}

#[test]
fn the_readme_compares_with_the_results_of_the_production_workloads() {
    let page = read("benches/results.md");
    let mut table = String::new();

    for workload in ["web", "mimir"] {
        for cluster in ["memcached", "twemproxy", "memcached's proxy", MEMRING, COLD] {
            let of = |title| numbers(&page, title, workload, cluster);
            let hits = of(HIT_RATIO);

            let label = if cluster == "memcached" { workload } else { "" };
            let name = cluster.replace(COLD, "memring with `--cold-replicas 1`");
            let row = [label, &name, &of(THROUGHPUT)[0], &of(LATENCY)[1], &of(CPU_TIME)[0], &hits[0], &hits[1]];
            table += &format!("| {} |\n", row.join(" | "));
        }
    }
    assert_contains("README.md", &table);

    let machine = page.lines().find_map(|line| line.strip_prefix("- machine: ")?.split(',').next());
    assert_contains("README.md", machine.expect("the tables name their machine"));
}

#[test]
fn the_summary_of_the_costs_has_the_ranges_of_the_production_workloads() {
    let page = read("benches/results.md");
    let number = |title, workload, cluster, index: usize| -> Option<f64> {
        numbers(&page, title, workload, cluster).get(index).map(|text| text.parse().expect("a number"))
    };
    let range = |values: Vec<f64>| values.iter().fold((f64::MAX, f64::MIN), |(min, max), x| (x.min(min), x.max(max)));
    let all = [&SMALL_CLUSTERS[..], &LARGE_CLUSTERS].concat();

    let ratios = |title, index, workloads: &[&'static str], cluster| {
        let ratio = |&row| Some(number(title, row, cluster, index)? / number(title, row, "memcached", index)?);
        let (min, max) = range(workloads.iter().filter_map(ratio).collect());
        format!("{min:.1} to {max:.1} times")
    };
    let points = |index, baseline, cluster| {
        let lead = |&row| Some(number(HIT_RATIO, row, cluster, index)? - number(HIT_RATIO, row, baseline, index)?);
        let (min, max) = range(all.iter().filter_map(lead).collect());
        format!("{:+} to {:+}", min.round() as i64, max.round() as i64).replace('-', "−").replace("+0", "0")
    };

    let row = |name: &str, cells: [String; 2]| format!("| {name} | {} |\n", cells.join(" | "));
    let both = [MEMRING, COLD];
    let table = [
        row("CPU time on three or six nodes", both.map(|cluster| ratios(CPU_TIME, 0, &SMALL_CLUSTERS, cluster))),
        row("CPU time on twelve nodes", both.map(|cluster| ratios(CPU_TIME, 0, &LARGE_CLUSTERS, cluster))),
        row("p99 latency", both.map(|cluster| ratios(LATENCY, 1, &all, cluster))),
        row("hit ratio in steady state, in percentage points", both.map(|cluster| points(0, "memcached", cluster))),
        row(
            "hit ratio after a crash, if memcached is behind twemproxy",
            both.map(|cluster| points(1, "twemproxy", cluster)),
        ),
        row("the same, if memcached's clients do not fail over", both.map(|cluster| points(1, "memcached", cluster))),
    ];
    assert_contains("docs/performance.md", &table.concat());

    let cold = points(0, "memcached", COLD);
    assert_contains("README.md", &format!("differs from memcached's by {cold} percentage points"));
}

#[test]
fn the_readme_counts_the_sessions_that_a_crash_of_memcached_loses() {
    let page = read("docs/survive.md");
    let lost_sessions = |start: &str| -> u32 {
        let row = page.lines().find(|line| line.starts_with(start)).map(cells).expect(start);
        let losses = row[2..5].iter().filter_map(|cell| cell.split(" / ").next()?.parse::<u32>().ok());
        losses.sum()
    };

    let users = lost_sessions("| rolling restart | memcached |");
    let lost = lost_sessions("| a node is killed | memcached |");
    assert_contains("README.md", &format!("logs out {lost} of {users} users"));
    assert_eq!(lost_sessions("| a node is killed | memring |") + lost_sessions("| rolling restart | memring |"), 0);
}

#[test]
fn the_readme_and_the_guide_for_contributors_state_the_same_build_times() {
    let readme = read("README.md");
    let times = readme.split_once("`make run` takes ").and_then(|(_, rest)| rest.split('.').next());
    assert_contains("CONTRIBUTING.md", &format!("`make run` takes {}.", times.expect("the README has the times")));
}
