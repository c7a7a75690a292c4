//! Damages the engine of one node under load.

use super::{NODES, Simulation};
use crate::harness::{machine, sleep_ms, url};
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

impl Simulation {
    /// Returns the names of idle streams, each of which contains its name.
    pub(super) async fn damage_metadata(&mut self) -> Result<Vec<String>> {
        let node = self.choose(&NODES);
        self.damage_visibly(node).await?;
        self.lose_writes(node).await
    }

    /// Gives a running node read errors or flipped bits, which may stop it, and then restarts it.
    async fn damage_visibly(&mut self, node: u64) -> Result<()> {
        let has_read_errors = self.random.below(2) == 0;
        println!("seed {}: damaged metadata node={node} read_errors={has_read_errors}", self.seed);
        match has_read_errors {
            true => self.cluster.world.disk(&machine(node)).fail_reads("snapshots"),
            false => self.flip_bits(node),
        }
        sleep_ms(500 + self.random.below(2_000)).await;
        self.cluster.power_cut(node);
        if !has_read_errors {
            // The start must find the damage, or the node could stop during the final checks.
            self.flip_bits(node);
        }
        self.restart(&[node]).await?;
        self.cluster.wait_until_serving(node).await;
        Ok(())
    }

    fn engines(&self, node: u64) -> Vec<PathBuf> {
        let mut files = self.cluster.world.disk(&machine(node)).files();
        files.retain(|path| {
            path.starts_with("/data/snapshots") && path.extension().is_some_and(|it| it == "redb")
        });
        files
    }

    /// Flips a bit in each page of the node's engine.
    fn flip_bits(&mut self, node: u64) {
        let disk = self.cluster.world.disk(&machine(node));
        for path in self.engines(node) {
            disk.damage(&path, |bytes| {
                for page in bytes.as_chunks_mut::<4_096>().0 {
                    page[self.random.below(4_096) as usize] ^= 1 << self.random.below(8);
                }
            });
        }
    }

    /// Loses some writes of the engine, and restarts the node whenever it stops.
    async fn lose_writes(&mut self, node: u64) -> Result<Vec<String>> {
        let (mut created, other) = (Vec::new(), 1 + node % 3);
        // Only a page that is being reused has old contents with a valid checksum.
        for batch in 0..3 {
            created.extend(self.create_batch(other, batch).await);
        }
        let one_in = 4 << self.random.below(4);
        // The engine writes a page and then its checksum.
        let is_lost = Vec::from_iter((0..100).flat_map(|_| [self.random.below(one_in) == 0; 2]));
        let engine = self.engines(node).pop().context("no engine")?;
        self.cluster.world.disk(&machine(node)).lose_writes(&engine.to_string_lossy(), is_lost);
        let mut stops = 0;
        for batch in 3..6 {
            created.extend(self.create_batch(other, batch).await);
            // A new process does not know what its pages should contain.
            if batch == 3 && self.seed.is_multiple_of(3) {
                self.cluster.discard(node);
            }
            stops += u32::from(self.restart_if_stopped(node).await?);
        }
        // Whatever is still undetected must not stop the node during the final checks.
        self.cluster.world.disk(&machine(node)).lose_writes("", []);
        let view = self.cluster.parts(node).metadata.view();
        let is_intact = catch_unwind(AssertUnwindSafe(move || view.verify_rows())).is_ok();
        println!("seed {}: lost writes node={node} stops={stops} intact={is_intact}", self.seed);
        self.cluster.discard(node);
        self.restart(&[node]).await?;
        self.cluster.wait_until_serving(node).await;
        Ok(created)
    }

    /// Creates enough streams for a flush, each with an object of its own. Returns those that were acknowledged.
    async fn create_batch(&self, node: u64, batch: u32) -> Vec<String> {
        let create = async |number| {
            let name = format!("/ballast/{number}/{batch}");
            let request = self.client.put(url(node, &name)).body(name.clone());
            request.send().await.is_ok_and(|response| response.status == 201).then_some(name)
        };
        let created = join_all((0..8).map(create)).await;
        sleep_ms(600).await;
        created.into_iter().flatten().collect()
    }

    async fn restart_if_stopped(&mut self, node: u64) -> Result<bool> {
        if self.cluster.running().contains(&node) {
            return Ok(false);
        }
        self.cluster.discard(node);
        self.restart(&[node]).await?;
        Ok(true)
    }

    pub(super) async fn expect_intact(&self, streams: &[String]) -> Result<()> {
        for (name, node) in streams.iter().zip(NODES.into_iter().cycle()) {
            ensure!(self.cluster.read(node, name).await == *name, "{name} has changed");
        }
        Ok(())
    }
}
