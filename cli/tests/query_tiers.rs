//! The shares in deploy/query-tiers fit the keys that Cortex, Loki, Mimir, Tempo and Thanos really use.
//!
//! The keys are those of the products' own tests, or made as their sources make them.

use crate::real::{capture, memring};
use crate::repository::read;

const CHART_FOR_TEMPO: &str = include_str!("../../deploy/chart/memring/values/tempo.yaml");

/// A product's configuration file.
fn example(product: &str) -> toml::Table {
    let example = read(&format!("deploy/query-tiers/{}.toml", product.to_lowercase()));
    example.parse().unwrap_or_else(|error| panic!("{product}: {error}"))
}

fn prefixes(product: &str) -> Vec<String> {
    let example = example(product);
    let namespaces = example["namespace"].as_array().expect("namespaces");
    let prefix = |namespace: &toml::Value| {
        let shares = ["memory_min", "memory_max"].iter().filter(|share| namespace.get(**share).is_some());
        assert!(shares.count() > 0, "{product}: a namespace without a share");
        namespace["prefix"].as_str().expect("text").to_owned()
    };
    namespaces.iter().map(prefix).collect()
}

/// Each key falls into the namespace beside it, by the longest prefix, and each namespace gets a key.
fn hold(product: &str, keys: &[(&str, Option<&str>)]) {
    let prefixes = prefixes(product);
    let namespace = |key: &str| prefixes.iter().filter(|prefix| key.starts_with(*prefix)).max_by_key(|p| p.len());
    for (key, expected) in keys {
        assert_eq!(namespace(key).map(String::as_str), *expected, "{product}: {key}");
    }
    for prefix in &prefixes {
        assert!(keys.iter().any(|(_, expected)| *expected == Some(prefix)), "{product}: no key begins with {prefix}");
    }
}

/// As Cortex 1.21.1 makes them. The port for results puts its prefix before their hashed keys.
#[test]
fn the_shares_for_cortex_fit_its_keys() {
    hold(
        "Cortex",
        &[
            ("subrange:fake/01KDVDNA00ABYZR1S1G9JMY5HZ/chunks/000001:0:16000", Some("subrange:")),
            ("content:fake/bucket-index.json.gz", None),
            ("S:01KDVDNA00ABYZR1S1G9JMY5HZ:2200768", None),
            (&format!("results:{}", hashed("fake:up:60000:19000")), Some("results:")),
        ],
    );
}

/// As in grafana/loki at 063b4419 (chunks), 1074cdd9 (bloom filters) and 060073b2 (results).
#[test]
fn the_shares_for_loki_fit_its_keys() {
    hold(
        "Loki",
        &[
            // pkg/storage/chunk/chunk_test.go: BenchmarkParseNewerExternalKey (schema 12 and later), BenchmarkParseNewExternalKey
            ("fake/57f628c7f6d57aad/162c699f000:162c69a07eb:eb242d99", Some("fake/")),
            ("fake/57f628c7f6d57aad:162c699f000:162c69a07eb:eb242d99", Some("fake/")),
            // pkg/storage/stores/shipper/bloomshipper/resolver_test.go: TestResolver_ParseMetaKey
            ("bloom/table_1/tenant/metas/0000000000000000-000000000000ffff-abcd.json", Some("bloom/")),
            // pkg/storage/chunk/cache/memcached.go: HashKey, FNV-1a of "fake:{app=\"a\"}:60000:19000" in hexadecimal digits
            (&format!("results:{}", hashed("fake:{app=\"a\"}:60000:19000")), Some("results:")),
            // The chunks of tenants are the only keys without a namespace, so they get what the others leave.
            ("team-a/57f628c7f6d57aad/162c699f000:162c69a07eb:eb242d99", None),
        ],
    );
}

/// As in grafana/mimir at 36a560a2 (index), 0410261c (chunks and metadata) and 0d2e0e5e (results).
#[test]
fn the_shares_for_mimir_fit_its_keys() {
    // pkg/storage/tsdb/indexcache/remote_test.go: TestStringCacheKeys_Values, with ulid.MustNew(1, nil)
    let block = "00000000010000000000000000";
    let postings = format!("P2:tenant:{block}:Zm9vOmJhcg");
    let series = format!("S:tenant:{block}:12345");
    // pkg/storage/tsdb/indexcache/remote.go: seriesForPostingsCacheKey, expandedPostingsCacheKey
    let series_for_postings = format!("SP2:tenant:{block}:all:Zm9vOmJhcg");
    let expanded = format!("E2:tenant:{block}:sS8RcHcjtCf41YSwwEguene6pzoSXQJrnwJimQoqLKU:strategy");
    // pkg/frontend/querymiddleware/labels_query_cache.go and split_and_cache.go: cacheHashKey, with and without a prefix
    // dskit, cache/versioned.go: the keys of results begin with the version of their format
    let labels = format!("1@ln:{}", hashed("user-1:1688515200000"));
    hold(
        "Mimir",
        &[
            // pkg/storage/tsdb/bucketcache/caching_bucket.go: composeCachingKey. Names above 43 bytes are hashed: here the
            // BLAKE2b of "tenant/00000000010000000000000000/chunks/000001".
            ("subrange:9y1lBhCNjNLu1HAq4Bs7Euscm9biFkrmkZ27jUiE0uM:0:16000", Some("subrange:")),
            ("attrs:9y1lBhCNjNLu1HAq4Bs7Euscm9biFkrmkZ27jUiE0uM", None),
            ("content:tenant/bucket-index.json.gz", Some("content:")),
            ("ruler:content:rules/tenant/group", None),
            (&postings, Some("P2:")),
            (&series, Some("S")),
            (&series_for_postings, Some("S")),
            (&expanded, Some("E2:")),
            // pkg/storage/tsdb/indexcache/remote.go: labelNamesCacheKey, labelValuesCacheKey
            (&format!("LN:tenant:{block}:Zm9vOmJhcg"), Some("LN:")),
            (&format!("LV2:tenant:{block}:Zm9vOmJhcg"), Some("LV")),
            (&format!("LV3:tenant:{block}:Zm9vOmJhcg"), Some("LV")),
            (&labels, Some("1@")),
            (&format!("1@{}", hashed("user-1:up:60000:19000")), Some("1@")),
        ],
    );
}

/// As in grafana/tempo at 242244e9 (results) and 0150bc9b (blocks).
#[test]
fn the_shares_for_tempo_fit_its_keys() {
    hold(
        "Tempo",
        &[
            // modules/frontend/cache_keys_test.go: TestCacheKeyForJob
            ("sj:foo:42:00000000-0000-0000-0000-000000000123:1:2", Some("sj:")),
            // modules/frontend/cache_keys.go: queryRangeCacheKey
            ("qr:foo:42:00000000-0000-0000-0000-000000000123:1:2", Some("qr:")),
            // modules/frontend/cache_keys.go: cacheKeyPrefixSearchTag, cacheKeyPrefixSearchTagValues
            ("st:foo:42:00000000-0000-0000-0000-000000000123:1:2", Some("st:")),
            ("stv:foo:42:00000000-0000-0000-0000-000000000123:1:2", Some("stv:")),
            // tempodb/backend/cache/cache.go: key, and the key of a range of a file, for any role
            ("test:00000000-0000-0000-0000-000000000123:bloom-0", None),
            ("test:00000000-0000-0000-0000-000000000123:4096:65536", None),
            // The same through the ports with a prefix.
            ("blooms:test:00000000-0000-0000-0000-000000000123:bloom-0", Some("blooms:")),
            ("footers:test:00000000-0000-0000-0000-000000000123:4096:65536", Some("footers:")),
        ],
    );
}

/// As the store gateway of Thanos 0.43.0-dev has sent them.
#[test]
fn the_shares_for_thanos_fit_its_keys() {
    hold(
        "Thanos",
        &[
            ("subrange:01KDVDNA00ABYZR1S1G9JMY5HZ/chunks/000001:34368000:34384000", Some("subrange:")),
            ("attrs:01KDVDNA00ABYZR1S1G9JMY5HZ/chunks/000001", None),
            ("S:01KDVDNA00ABYZR1S1G9JMY5HZ:2200768", None),
            ("P:01KDVDNA00ABYZR1S1G9JMY5HZ:a7ec4rqI_TfGmN0LwUEHmMa1XkvmIehjyTbd39FmBks:dss", None),
            ("EP:01KDVDNA00ABYZR1S1G9JMY5HZ:cQVKI5an8AXZF-B-FA0dbj80yAo7RwdKm717xIPdXhQ:dss", None),
        ],
    );
}

/// The keys of all roles are alike, and the port that a role has puts a prefix before them.
#[test]
fn each_port_for_tempo_has_shares_for_its_prefix() {
    let example = example("Tempo");
    let listen: Vec<&str> = example["listen"].as_array().expect("a list").iter().filter_map(|at| at.as_str()).collect();
    let (code, shown, error) = capture(&mut memring(&["serve", "--check", "--listen", &listen.join(",")]));
    assert!(code == Some(0) && shown.contains(&listen.join(",")), "{shown}{error}");
    for (port, prefix) in listen.iter().filter_map(|at| at.split_once(':')?.1.split_once('/')) {
        assert!(CHART_FOR_TEMPO.contains(&format!("port: {port}, prefix: \"{prefix}\"")), "{port}");
    }
    let of_ports: Vec<&str> = listen.iter().filter_map(|at| Some(at.split_once('/')?.1)).collect();
    assert_eq!(of_ports, ["blooms:", "footers:"]);
    let key = "test:00000000-0000-0000-0000-000000000123:4096:65536";
    for prefix in of_ports {
        let whole = format!("{prefix}{key}");
        assert!(prefixes("Tempo").iter().filter(|other| whole.starts_with(*other)).eq([prefix]));
    }
}

#[test]
fn the_chart_s_values_for_tempo_have_the_shares_of_its_file() {
    for namespace in example("Tempo")["namespace"].as_array().expect("namespaces") {
        let share = |key: &str, value: &str| Some(format!("{value}: {}", namespace.get(key)?.as_str()?));
        let share = share("memory_min", "memoryMin").or_else(|| share("memory_max", "memoryMax")).expect("a share");
        let entry = format!("{{prefix: \"{}\", {share}}}", namespace["prefix"].as_str().expect("text"));
        assert!(CHART_FOR_TEMPO.contains(&entry), "{entry}");
    }
}

/// `HashKey` of Cortex and Loki, and Mimir's `cacheHashKey`: 64 bits of FNV-1a in hexadecimal digits.
fn hashed(key: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    format!("{:016x}", key.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}
