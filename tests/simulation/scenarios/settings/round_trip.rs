//! Random settings, made with the single commands, exported, and applied to a new cluster.

use super::{apply, export};
use crate::harness::operator::start;
use crate::harness::{Cluster, run};
use anyhow::{Result, ensure};
use headwater_harness::chaos::{self, Random};
use headwater_harness::is_long;
use serde_json::json;

const PREFIXES: &[&str] = &["/", "/a", "/a/", "/a/b/", "/ü/", "/%61%2F/", "/a.b/'c'/", "/each/"];
const TIMES: &[&str] = &["1s", "1500ms", "90m", "24h", "365d"];
const SIZES: &[&str] = &["1", "1000", "1KiB", "1.5GiB", "10GB", "18446744073709551615"];
const TEXTS: &[&str] = &["zone", "a.b", "a b", "\"", "'", "\\n", "ü", "\u{202e}", "bytes", "none", "#", "1"];
const CONFIGS: &[&str] = &[
    "# one line",
    "# two\n# lines\n",
    "\n# starts with an empty line, and ends with a quote'",
    "# Windows\r\n# lines\r\n",
    "# three ''' quotes\n#\tand \"\"\" \\ more\n",
];

fn pick<'a>(random: &mut Random, options: &[&'a str]) -> &'a str {
    options[random.below(options.len() as u64) as usize]
}

async fn change_at_random(cluster: &Cluster, random: &mut Random) -> Result<()> {
    let prefix = pick(random, PREFIXES);
    let time = pick(random, TIMES);
    let size = pick(random, SIZES);
    let number = (1 + random.below(9)).to_string();
    let node = 1 + random.below(2);

    let command = match random.below(9) {
        0 => {
            let limit = pick(random, &["--streams", "--live-readers", "--request-rate", "--byte-rate"]);
            vec!["quota", "set", prefix, limit, &number]
        }
        1 => vec!["quota", "set", prefix, "--each", "--bytes", size],
        2 => vec!["defaults", "set", prefix, pick(random, &["--ttl", "--retain-age", "--close-after"]), time],
        3 => vec!["defaults", "set", prefix, "--retain-bytes", size],
        4 => vec!["defaults", "set", prefix, pick(random, &["--open-on-create", "--forever"])],
        5 => vec!["erasure", "--deadline", pick(random, &["24h", "36h", "86400500ms", "365d"])],
        6 => {
            let cooldown = pick(random, &TIMES[..4]);
            vec![
                "rebalance",
                "--auto",
                pick(random, &["on", "off"]),
                "--budget",
                &number,
                "--cooldown",
                cooldown,
            ]
        }
        _ => {
            let labels = json!({ pick(random, TEXTS): pick(random, TEXTS), pick(random, TEXTS): "" });
            let change = json!({ "slots": 1 + random.below(5), "labels": labels });
            return cluster.api(1).set_node(node, &change).await.map(drop);
        }
    };
    cluster.command(1, &command).await.map(drop)
}

async fn deploy_at_random(cluster: &Cluster, random: &mut Random) -> Result<()> {
    cluster.write_operator_file("/git/config", pick(random, CONFIGS))?;
    let line = pick(
        random,
        &[
            "policy list",
            "policy activate native",
            "policy deploy builtin:rendezvous --name other",
            "policy deploy builtin:rules --config /git/config",
            "policy deploy builtin:rules --config /git/config --on-failure fallback",
            "policy deploy builtin:rules --config /git/config --on-failure fallback --rollback-after 7",
        ],
    );
    cluster.command(1, &Vec::from_iter(line.split(' '))).await.map(drop)
}

async fn random_export(seed: u64) -> Result<String> {
    let mut cluster = Cluster::new(seed);
    let mut random = Random::new(seed);
    start(&mut cluster, 2).await?;
    deploy_at_random(&cluster, &mut random).await?;
    for _ in 0..random.below(40) {
        change_at_random(&cluster, &mut random).await?;
    }
    export(&cluster).await
}

/// The second file must also replace the first.
async fn apply_to_new_cluster(seed: u64, files: &[String]) -> Result<()> {
    let mut cluster = Cluster::new(seed);
    start(&mut cluster, 2).await?;
    for (file, flags) in files.iter().zip(["", "--prune"]) {
        apply(&cluster, file, flags, 0, &[]).await?;
        assert_eq!(export(&cluster).await?, *file);

        let again = apply(&cluster, file, "--prune", 0, &[]).await?;
        ensure!(again.stdout == "the cluster matches the file\n", "{again:?}");
    }
    Ok(())
}

#[test]
fn an_export_that_is_applied_to_a_new_cluster_is_exported_again() {
    let seeds = (chaos::seed()..).take(if is_long() { 200 } else { 12 });
    let files = Vec::from_iter(seeds.map(|seed| run(random_export(seed)).unwrap()));
    for (seed, files) in (chaos::seed()..).zip(files.windows(2)) {
        println!("seed {seed}");
        run(apply_to_new_cluster(seed, files)).unwrap();
    }
}
