//! The outages workload: rehearses random rules on a labelled cluster, kills a zone, and compares the streams that get
//! 503 with those that the rehearsal called stranded.

use crate::harness::{Cluster, sleep_ms, until};
use crate::workloads::chaos::{Options, Report, report_of, set_evict_after};
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::chaos::Random;
use headwater_node_metadata::{Command, Needs, Outcome};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::sleep;

const ZONES: [&str; 3] = ["a", "b", "c"];
const KINDS: [&str; 2] = ["gpu", "cpu"];
const DISKS: [&str; 2] = ["nvme", "hdd"];
/// Each has a rule. The second overrides the first.
const PREFIXES: [&str; 5] = ["/p/", "/p/deep/", "/q/", "/r/", "/s/"];
const NAMES: [&str; 4] = ["one/x", "one/y", "two/x", "three"];

/// Runs one seed.
pub fn simulate(seed: u64, options: Options) -> Report {
    report_of(seed, options, async |cluster| run(seed, cluster).await)
}

async fn run(seed: u64, mut cluster: Cluster) -> Result<()> {
    let mut random = Random::new(seed);
    start(seed, &mut cluster, &mut random).await;
    let mut streams = vec!["/free/1".to_owned(), "/free/2".to_owned()];
    for prefix in PREFIXES {
        streams.extend(NAMES.map(|name| format!("{prefix}{name}")));
    }
    for stream in &streams {
        cluster.create(1, stream).await;
        // The others have no owner when they are rehearsed.
        if random.below(3) > 0 {
            cluster.append(1, stream, "x").await;
        }
    }
    let config = rules(&mut random);
    let rehearsal = rehearse_and_activate(&cluster, &config).await?;
    let refused_before = refused(&cluster, 1, &streams).await?;

    let outage = choose_zone(&rehearsal, &mut random)?;
    let zone = outage["zone"].as_str().and_then(|zone| zone.chars().next()).context("no zone")?;
    ensure!(outage["loses_quorum"] == false, "{outage}");
    let lost = cluster.fail_zone(zone, random.below(2) == 0);
    ensure!(outage["nodes"] == json!(lost), "{outage}");
    let survivor = *cluster.zones.keys().find(|node| !lost.contains(node)).context("no survivor")?;
    until(|| {
        let view = cluster.parts(survivor).metadata.view();
        view.sessions().all(|live| !lost.contains(&live.session.node.0))
            && view.unrecovered().next().is_none()
    })
    .await;

    let refused_after = refused(&cluster, survivor, &streams).await?;
    let actual = BTreeSet::from_iter(refused_after.difference(&refused_before).copied());
    let examples = outage["examples"].as_array().context("no examples")?;
    let predicted = BTreeSet::from_iter(examples.iter().filter_map(|example| example["input"].as_str()));
    ensure!(actual == predicted, "zone {zone} stranded {actual:?}, and not {predicted:?}, under:\n{config}");
    ensure!(outage["stranded"] == actual.len(), "{outage}");
    println!("zone {zone} stranded {} of {} streams", actual.len(), streams.len());
    Ok(())
}

/// Starts four to six nodes in three zones, with a voter in each.
async fn start(seed: u64, cluster: &mut Cluster, random: &mut Random) {
    let mut zones = ZONES.concat();
    for _ in 0..=random.below(3) {
        zones += pick(random, &ZONES);
    }
    let labels = Vec::from_iter(
        zones.chars().map(|_| [("kind", pick(random, &KINDS)), ("disk", pick(random, &DISKS))]),
    );
    cluster.configure(move |config| {
        set_evict_after(seed, config, 1);
        config.storage.idle_close = Duration::from_secs(3600);
        for (key, value) in labels[config.node.node_id as usize - 1] {
            config.node.label.push(vec![(key.to_owned(), value.to_owned())]);
        }
    });
    cluster.start_in_zones(&zones).await;
    cluster.wait_for_spread().await;
    until(|| cluster.parts(1).metadata.view().choices().len() == zones.len()).await;
}

fn pick(random: &mut Random, values: &[&'static str]) -> &'static str {
    values[random.below(values.len() as u64) as usize]
}

fn rules(random: &mut Random) -> String {
    let mut lines = Vec::new();
    let mut outer_form = None;
    for prefix in PREFIXES {
        lines.push(format!("[[place]]\nprefix = '{prefix}'"));
        for key in ["require", "exclude", "prefer"] {
            if random.below(2) == 0 {
                let mut form = random.below(4);
                // A rule is invalid if it omits a label that the rule which it overrides requires.
                match (key, prefix) {
                    ("require", "/p/") => outer_form = Some(form),
                    ("require", "/p/deep/") => form = outer_form.unwrap_or(form),
                    _ => {}
                }
                lines.push(format!("{key} = {}", selector(form, random)));
            } else if key == "require" {
                lines.push("require = {}".to_owned());
            }
        }
        if random.below(4) == 0 {
            let disk = pick(random, &DISKS);
            lines.push(format!("share = {{ percent = 50, labels = {{ disk = '{disk}' }} }}"));
        }
        lines.push(
            pick(random, &["", "together = true", "nodes-per-tenant = 1", "follow-writers = true"])
                .to_owned(),
        );
    }
    lines.join("\n")
}

/// `form` decides which labels the selector names.
fn selector(form: u64, random: &mut Random) -> String {
    let zone = random.below(3) as usize;
    match form {
        0 => format!("{{ zone = '{}' }}", ZONES[zone]),
        1 => format!("{{ zone = ['{}', '{}'] }}", ZONES[zone], ZONES[(zone + 1) % 3]),
        2 => format!("{{ kind = '{}' }}", pick(random, &KINDS)),
        _ => format!("{{ kind = '{}', disk = '{}' }}", pick(random, &KINDS), pick(random, &DISKS)),
    }
}

/// Returns the rehearsal, after a rebalance has put the rules into effect.
async fn rehearse_and_activate(cluster: &Cluster, config: &str) -> Result<Value> {
    let put = Command::PutPolicy {
        name: "rules".into(),
        version: "1".into(),
        needs: Needs { labels: true, load: false },
        component: headwater_node_policy::shipped::get("rules").context("no rules")?.into(),
    };
    ensure!(matches!(cluster.parts(1).metadata.propose(put).await, Ok(Outcome::Applied(_))));
    let rehearsal = post(cluster, "/admin/policies/rules/rehearse", json!({ "config": config })).await?;
    post(cluster, "/admin/policies/activate", json!({ "digest": "rules", "config": config, "check": false }))
        .await?;
    post(cluster, "/admin/rebalance", json!({})).await?;
    sleep(Duration::from_secs(1)).await;
    until(|| cluster.parts(1).metadata.view().transfer_count() == 0).await;
    Ok(rehearsal)
}

async fn post(cluster: &Cluster, path: &str, body: Value) -> Result<Value> {
    let response = cluster.admin(1, Method::POST, path, &body.to_string()).await;
    ensure!(response.status.is_success(), "{path} with {body}: {response:?}");
    Ok(response.json())
}

/// Mostly the zone that strands most streams. The others show that none is missed.
fn choose_zone<'a>(rehearsal: &'a Value, random: &mut Random) -> Result<&'a Value> {
    let outages = rehearsal["outages"].as_array().context("no outages")?;
    let mut zones = Vec::from_iter(outages.iter().filter(|outage| outage["zone"].is_string()));
    ensure!(zones.len() == ZONES.len(), "{rehearsal}");
    zones.sort_by_key(|outage| outage["stranded"].as_u64());
    Ok(zones[random.below(6).min(2) as usize])
}

/// Appends to every stream, and returns those that get 503 because they have no node.
async fn refused<'a>(cluster: &Cluster, node: u64, streams: &'a [String]) -> Result<BTreeSet<&'a str>> {
    let mut refused = BTreeSet::new();
    for stream in streams {
        if is_refused(cluster, node, stream).await? {
            refused.insert(stream.as_str());
        }
    }
    Ok(refused)
}

async fn is_refused(cluster: &Cluster, node: u64, stream: &str) -> Result<bool> {
    for _ in 0..100 {
        let response = cluster.follow(node, Method::POST, stream, "x").await;
        match response.status.as_u16() {
            204 => return Ok(false),
            503 if String::from_utf8_lossy(&response.body).contains("no-candidate") => return Ok(true),
            503 => sleep_ms(200).await,
            _ => bail!("{stream}: {response:?}"),
        }
    }
    bail!("{stream} is neither served nor refused")
}
