//! Several pipelines apply random files at once, while leaders are killed.

use crate::harness::operator::{add_latency, placed_stream, start};
use crate::harness::{Cluster, NODES, machine, sleep_ms};
use crate::scenarios::scenario;
use anyhow::{Result, ensure};
use futures_util::future::join_all;
use headwater_harness::chaos::{self, Random};
use headwater_node_metadata::{Node, View};
use std::cell::RefCell;
use std::collections::BTreeMap;

const FILES: u64 = 8;
const PIPELINES: usize = 3;
const ROUNDS: u64 = 12;

/// What a file says, and what a cluster has.
#[derive(Clone, Debug, PartialEq)]
struct Placement {
    config: String,
    /// The slots and labels of each node.
    nodes: Vec<(u32, BTreeMap<String, String>)>,
}

impl Placement {
    /// Some files share their policy, so that they differ only in nodes. One node has the label that it requires.
    fn random(random: &mut Random) -> Placement {
        let key = format!("pool{}", random.below(3));
        let member = 1 + random.below(3);
        let nodes = NODES.iter().map(|node| {
            let value = if *node == member { "in" } else { "out" };
            (1 + random.below(3) as u32, BTreeMap::from([(key.clone(), value.to_owned())]))
        });
        Placement {
            nodes: nodes.collect(),
            config: format!("place = [{{ prefix = '/a/', require.{key} = 'in' }}]"),
        }
    }

    fn of(view: &View) -> Placement {
        let settings = |node: &Node| (node.slots, BTreeMap::clone(&node.labels));
        Placement {
            config: view.policy_settings().config.text().to_owned(),
            nodes: view.nodes().map(settings).collect(),
        }
    }

    fn file(&self) -> String {
        let mut text = format!("[policy]\nname = 'rules'\nconfig = \"{}\"\n", self.config);
        for (node, (slots, labels)) in NODES.iter().zip(&self.nodes) {
            text += &format!("[nodes.{node}]\nslots = {slots}\n");
            text.extend(labels.iter().map(|(key, value)| format!("labels.{key} = '{value}'\n")));
        }
        text
    }
}

/// The states that the nodes have published, by log index.
#[derive(Default)]
struct Published(RefCell<BTreeMap<u64, Placement>>);

impl Published {
    /// Never returns.
    async fn watch(&self, cluster: &Cluster) {
        let record = |view: &View| {
            let placement = Placement::of(view);
            let earlier = self.0.borrow_mut().insert(view.index(), placement.clone());
            assert!(earlier.is_none_or(|earlier| earlier == placement), "nodes disagree at {}", view.index());
            false
        };
        join_all(NODES.iter().map(|node| cluster.parts(*node).metadata.wait_for(record))).await;
    }

    fn last_index(&self) -> u64 {
        self.0.borrow().keys().next_back().copied().unwrap_or_default()
    }

    fn has_since(&self, index: u64, placement: &Placement) -> bool {
        self.0.borrow().range(index..).any(|(_, published)| published == placement)
    }
}

/// Returns whether the command succeeded.
async fn apply(cluster: &Cluster, node: u64, file: u64) -> Result<bool> {
    let path = format!("/git/{file}.toml");
    Ok(cluster.try_command(node, &["apply", &path, "--prune", "--allow-looser"]).await?.code == 0)
}

/// Returns how many commands succeeded. With `victim`, that node dies meanwhile.
async fn race(
    cluster: &Cluster,
    files: &[Placement],
    published: &Published,
    victim: Option<u64>,
    random: &mut Random,
) -> Result<usize> {
    let runs = [(); PIPELINES].map(|()| (1 + random.below(3), random.below(FILES), 1 + random.below(40)));
    let pipelines = runs.map(|(node, file, delay_ms)| async move {
        sleep_ms(delay_ms).await;
        let start = published.last_index();
        let has_succeeded = apply(cluster, node, file).await?;
        ensure!(
            !has_succeeded || published.has_since(start, &files[file as usize]),
            "file {file} was reported as applied, but the cluster never had it"
        );
        Ok(has_succeeded)
    });

    let lifetime_ms = random.below(150);
    let kill = async {
        let Some(victim) = victim else { return };
        sleep_ms(lifetime_ms).await;
        cluster.pause(victim);
        cluster.world.kill(&machine(victim));
    };

    let (results, ()) = tokio::select! {
        biased;
        () = published.watch(cluster) => unreachable!(),
        results = async { tokio::join!(biased; join_all(pipelines), kill) } => results,
    };
    results.into_iter().map(|result| result.map(usize::from)).sum()
}

#[test]
fn every_published_state_is_that_of_one_file() {
    scenario(async |cluster| {
        let mut random = Random::new(chaos::seed());
        add_latency(cluster, 3);
        start(cluster, 3).await?;
        cluster.api(1).post("/admin/shipped-policies/rules", &serde_json::json!({})).await?.expect(201)?;

        let files = Vec::from_iter((0..FILES).map(|_| Placement::random(&mut random)));
        for (number, placement) in files.iter().enumerate() {
            cluster.write_operator_file(&format!("/git/{number}.toml"), placement.file())?;
        }
        ensure!(apply(cluster, 1, 0).await?);

        let published = Published::default();
        let mut successes = 0;
        for round in 0..ROUNDS {
            placed_stream(cluster, 1, &format!("/a/{round}")).await?;
            cluster.assert_converged().await;

            let leader = cluster.wait_for_leader().await;
            let victim = (round % 3 > 0).then_some(leader);
            successes += race(cluster, &files, &published, victim, &mut random).await?;
            if let Some(victim) = victim {
                cluster.kill(victim);
                cluster.start(victim).await;
                cluster.wait_until_placeable(victim).await?;
            }
        }

        let states = Vec::from_iter(published.0.take().into_values());
        for state in &states {
            ensure!(files.contains(state), "no file has {state:?}");
        }

        let changes = states.array_windows().filter(|[before, after]| before != after).count();
        println!("{successes} of {} commands succeeded, with {changes} changes", PIPELINES as u64 * ROUNDS);
        ensure!(successes > 0 && changes > 1);
        Ok(())
    });
}
