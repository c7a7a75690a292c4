//! Compaction, restarts, crashes, damaged files, failing disks.

use super::harness::*;
use headwater_node_env::sim::World;
use headwater_node_raft::*;
use std::path::PathBuf;
use std::time::Duration;

fn small(settings: &mut Settings) {
    settings.snapshot_every = 100;
    settings.keep_entries = 10;
}

async fn fill(node: &Node, prefix: &str, count: usize) {
    for i in 0..count {
        node.create_stream(&format!("/{prefix}/{i}")).await;
    }
}

/// Cases: RFT-01.
#[test]
fn members_restart_after_compaction() {
    run(async {
        let world = World::new(101);
        let (mut nodes, setup) = three(&world, small).await;
        fill(&nodes[0], "a", 400).await;
        until(|| nodes.iter().all(|node| node.metadata.status().purged.is_some())).await;
        assert!(nodes[0].metadata.status().counters.snapshots_built > 0);
        // One at a time.
        for name in ["n1", "n2", "n3"] {
            let applied = nodes[0].metadata.status().applied;
            world.crash(name);
            let node = nodes.remove(0);
            assert_eq!(node.name, name);
            drop(node);
            let back = start(&world, name, &setup).await;
            assert!(back.metadata.status().applied >= applied);
            fill(&back, name, 20).await;
            nodes.push(back);
        }
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        // All at once, twice.
        for round in 0..2 {
            let (total, applied) = (nodes[0].metadata.view().totals(), nodes[0].metadata.status().applied);
            for name in ["n1", "n2", "n3"] {
                world.crash(name);
            }
            nodes.clear();
            let (a, b, c) = tokio::join!(
                start(&world, "n1", &setup),
                start(&world, "n2", &setup),
                start(&world, "n3", &setup)
            );
            nodes = vec![a, b, c];
            assert_eq!(nodes[0].metadata.view().totals(), total);
            assert!(nodes[0].metadata.status().applied >= applied);
            fill(&nodes[round], &format!("r{round}"), 150).await;
            assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        }
    });
}

/// Cases: RFT-01.
#[test]
fn log_is_compacted_by_size() {
    run(async {
        let world = World::new(112);
        let (nodes, setup) = three(&world, |settings| settings.snapshot_bytes = 100_000).await;
        let long = "x".repeat(4_000);
        fill(&nodes[0], &long, 100).await;
        until(|| nodes.iter().all(|node| node.metadata.status().purged > Some(50))).await;
        let built = nodes[0].metadata.status().counters.snapshots_built;
        assert!((2..=10).contains(&built), "{built} snapshots of 400 KB");
        world.crash("n3");
        let back = start(&world, "n3", &setup).await;
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
    });
}

/// Cases: RFT-01.
#[test]
fn member_restored_behind_the_purge_point_catches_up() {
    run(async {
        let world = World::new(102);
        let (mut nodes, setup) = three(&world, small).await;
        fill(&nodes[0], "a", 30).await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        let image = world.disk("n3").image();
        fill(&nodes[0], "b", 300).await;
        world.kill("n3");
        nodes.pop();
        world.disk("n3").restore(image);
        let back = start(&world, "n3", &setup).await;
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
        fill(&back, "c", 5).await;
    });
}

/// Cases: RFT-11.
#[test]
fn idle_cluster_sends_a_lagging_member_a_snapshot() {
    run(async {
        let world = World::new(103);
        let (mut nodes, setup) = three(&world, small).await;
        world.kill("n3");
        nodes.pop();
        fill(&nodes[0], "a", 400).await;
        until(|| nodes.iter().all(|node| node.metadata.status().purged > Some(300))).await;
        let last = nodes[0].metadata.status().applied;
        // The cluster is idle from here on.
        let bare = start_bare(&world, "n3", &setup).await.unwrap().0;
        until(|| bare.status().applied >= last).await;
        let counters = bare.status().counters;
        assert_eq!(counters.snapshots_installed, 1);
        assert!(counters.snapshot_chunks_received > 0);
        // A new member, too.
        let fresh = start_bare(&world, "n4", &setup).await.unwrap().0;
        until(|| fresh.status().applied >= last).await;
        assert_eq!(fresh.view().digests(), bare.view().digests());
        assert!(world.disk("n3").files().iter().all(|path| path.extension().is_none_or(|e| e != "tmp")));
    });
}

#[test]
fn a_member_without_room_for_a_snapshot_names_the_space_that_it_needs() {
    run(async {
        let world = World::new(113);
        let (mut nodes, setup) = three(&world, small).await;
        world.kill("n3");
        nodes.pop();
        fill(&nodes[0], &"x".repeat(1_000), 400).await;
        until(|| nodes.iter().all(|node| node.metadata.status().purged > Some(300))).await;
        // The snapshot has about 1 MB, so the first limit stops its transfer and the second its installation.
        let mut needed_mib = 0;
        for free in [200_000, 1_200_000] {
            world.disk("n3").set_free_space(Some(free));
            let bare = start_bare(&world, "n3", &setup).await.unwrap().0;
            let fatal = bare.fatal().wait_for(Option::is_some).await.unwrap().clone().unwrap().to_string();
            let (_, rest) = fatal.split_once("needs at least ").expect(&fatal);
            needed_mib = rest.split(' ').next().unwrap().parse().unwrap();
            world.kill("n3");
            world.disk("n3").delete("/data/snapshots/receiving.tmp".as_ref());
        }
        world.disk("n3").set_free_space(Some(needed_mib << 20));
        let back = start(&world, "n3", &setup).await;
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
    });
}

/// Fail points are global to the process, so the node has its own id.
///
/// Cases: RFT-11.
#[test]
fn reset_during_install_leaves_the_snapshot_intact() {
    run(async {
        let world = World::new(109);
        let (nodes, setup) = three(&world, small).await;
        fill(&nodes[0], "a", 400).await;
        let last = nodes[0].metadata.status().applied;
        let point = "raft.snapshot.install.61";
        assert!(headwater_node_env::faults::set(point, "sleep:2000*1"));
        // The leader has time to retry, but not to send the whole file.
        for node in &nodes {
            world.delay(&node.name, "n61", Duration::from_millis(100));
            world.delay("n61", &node.name, Duration::from_millis(100));
        }
        let breaking = async {
            until(|| headwater_node_env::faults::hits().contains_key(point)).await;
            for _ in 0..5 {
                nodes.iter().for_each(|node| world.reset(&node.name, "n61"));
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        };
        let (started, ()) = tokio::join!(start_bare(&world, "n61", &setup), breaking);
        let (fresh, ..) = started.unwrap();
        until(|| fresh.status().applied >= last).await;
        assert_eq!(fresh.status().counters.snapshots_installed, 1);
        // The snapshot on disk is intact.
        world.kill("n61");
        let (back, ..) = start_bare(&world, "n61", &setup).await.unwrap();
        until(|| back.status().applied >= last).await;
        assert_eq!(back.view().totals(), nodes[0].metadata.view().totals());
    });
}

/// Fail points are global to the process, so the node has its own id.
///
/// Cases: RFT-11.
#[test]
fn snapshot_catch_up_completes_under_load() {
    run(async {
        let world = World::new(110);
        let (nodes, setup) = three(&world, |settings| {
            settings.snapshot_every = 10;
            settings.keep_entries = 2;
        })
        .await;
        fill(&nodes[0], "a", 50).await;
        // The leader builds many snapshots during one install, which blocks the receiver's Raft.
        assert!(headwater_node_env::faults::set("raft.snapshot.install.44", "sleep:6000"));
        let joined = start_bare(&world, "n44", &setup);
        let (bare, ()) = tokio::join!(joined, async {
            for i in 0..400 {
                nodes[0].create_stream(&format!("/busy/{i}")).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
        let (bare, ..) = bare.unwrap();
        until(|| bare.status().applied == nodes[0].metadata.status().applied).await;
        // The leader may only learn of the member's progress after the first snapshot.
        let installed = bare.status().counters.snapshots_installed;
        assert!((1..=2).contains(&installed), "{installed} snapshots");
        assert!(nodes[0].metadata.status().purged > Some(400), "compaction must resume");
        assert!(headwater_node_env::faults::set("raft.snapshot.install.44", "off"));
    });
}

/// Cases: RFT-11.
#[test]
fn slow_first_snapshot_does_not_fail_the_join() {
    run(async {
        let world = World::new(111);
        let (nodes, setup) = three(&world, small).await;
        fill(&nodes[0], "a", 300).await;
        until(|| nodes.iter().all(|node| node.metadata.status().purged.is_some())).await;
        let change = |settings: &mut Settings| {
            small(settings);
            settings.join_deadline = Duration::from_secs(5);
        };
        world.disk("n4").set_slow(Duration::from_secs(4));
        let fourth = start(&world, "n4", &Setup { change, ..setup }).await;
        assert_eq!(fourth.metadata.status().counters.snapshots_installed, 1);
        assert_converged(&[&nodes[0], &fourth]).await;
    });
}

fn snapshot_file(world: &World, name: &str) -> PathBuf {
    let files = world.disk(name).files();
    files.into_iter().find(|path| path.extension().is_some_and(|e| e == "snap")).expect("a snapshot")
}

/// Cases: RFT-03.
#[test]
fn damaged_files_are_named_and_wiping_recovers() {
    run(async {
        let world = World::new(104);
        let (mut nodes, setup) = three(&world, small).await;
        fill(&nodes[0], "a", 300).await;
        until(|| nodes[1].metadata.status().purged.is_some()).await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        let second = nodes.remove(1);
        second.metadata.shutdown().await;
        drop(second);
        let good = world.disk("n2").image();
        let other = world.disk(&nodes[0].name).image();
        let snapshot = snapshot_file(&world, "n2");
        let (log, identity) = (file("raft.redb"), file("identity"));
        type Damage = Box<dyn Fn(&mut Vec<u8>)>;
        let middle = |bytes: &mut Vec<u8>| {
            let at = bytes.len() / 2;
            bytes[at] ^= 1;
        };
        let mut cases: Vec<(&str, PathBuf, Damage)> = Vec::new();
        for path in [&log, &snapshot, &identity] {
            for cut in [1, 7, 100] {
                let damage = move |bytes: &mut Vec<u8>| bytes.truncate(bytes.len().saturating_sub(cut));
                cases.push(("cut", path.clone(), Box::new(damage)));
            }
            cases.push(("empty", path.clone(), Box::new(|bytes: &mut Vec<u8>| bytes.clear())));
        }
        for path in [&snapshot, &identity] {
            cases.push(("flip", path.clone(), Box::new(middle)));
        }
        let zero = |bytes: &mut Vec<u8>| {
            let from = bytes.len().saturating_sub(4096);
            bytes[from..].fill(0);
        };
        cases.push(("zero", snapshot.clone(), Box::new(zero)));
        let theirs = other[&log].clone();
        cases.push(("foreign", log.clone(), Box::new(move |bytes| *bytes = theirs.clone())));
        let theirs = other[&identity].clone();
        cases.push(("foreign", identity.clone(), Box::new(move |bytes| *bytes = theirs.clone())));
        for (what, path, damage) in cases {
            world.disk("n2").restore(good.clone());
            world.disk("n2").damage(&path, damage);
            let error = start_bare(&world, "n2", &setup).await.err();
            let error =
                error.unwrap_or_else(|| panic!("{what} {}: the member started", path.display())).to_string();
            assert!(
                error.contains(path.file_name().unwrap().to_str().unwrap()) || what == "foreign",
                "{error}"
            );
        }
        // The file is missing, or replaced by a directory.
        for path in [&log, &snapshot, &identity] {
            world.disk("n2").restore(good.clone());
            world.disk("n2").delete(path);
            let error = start_bare(&world, "n2", &setup).await.err().expect("the member started").to_string();
            assert!(error.contains("/data"), "{error}");
            world.disk("n2").restore(good.clone());
            world.disk("n2").make_dir(path);
            let started = start_bare(&world, "n2", &setup).await;
            assert!(started.is_err(), "{} is a directory", path.display());
            world.disk("n2").remove_dir(path);
        }
        // The remedy: an empty directory, a new member.
        world.disk("n2").wipe();
        let back = start(&world, "n2", &setup).await;
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
    });
}

/// Gives a snapshot an unknown format version, with valid checksums.
#[allow(clippy::ptr_arg, reason = "files are damaged as vectors")]
fn set_unknown_version(bytes: &mut Vec<u8>) {
    let varint = |mut number: u32| {
        let mut bytes = Vec::new();
        while number > 127 {
            bytes.push(number as u8 | 128);
            number >>= 7;
        }
        bytes.push(number as u8);
        bytes
    };
    // Layout: magic, header length, header checksum, header, state. The header ends with the state's
    // checksum. The state's version follows its own magic.
    let state = 16 + u32::from_le_bytes(bytes[8..12].try_into().unwrap()) as usize;
    let old = varint(crc_fast::crc32_iscsi(&bytes[state..]));
    assert!(bytes[..state].ends_with(&old));
    let fits = (100..=255).any(|version| {
        bytes[state + 8] = version;
        let new = varint(crc_fast::crc32_iscsi(&bytes[state..]));
        let fits = new.len() == old.len();
        if fits {
            bytes[state - new.len()..state].copy_from_slice(&new);
        }
        fits
    });
    assert!(fits);
    let head = crc_fast::crc32_iscsi(&bytes[16..state]);
    bytes[12..16].copy_from_slice(&head.to_le_bytes());
}

/// After an upgrade or a rollback, the directory may be the only record of the store's contents.
///
/// Cases: RFT-03.
#[test]
fn files_of_another_version_are_kept() {
    run(async {
        // The second half alters what the others send, which is their snapshot file only below version 18.
        assert!(headwater_node_env::faults::set("raft.bootstrap.v15", "error"));
        let world = World::new(110);
        let (mut nodes, setup) = three(&world, small).await;
        fill(&nodes[0], "a", 150).await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        until(|| world.disk("n2").files().iter().any(|path| path.extension().is_some_and(|e| e == "snap")))
            .await;
        let second = nodes.remove(1);
        second.metadata.shutdown().await;
        let last = second.metadata.status().last_log;
        drop(second);
        let good = world.disk("n2").image();
        let snapshot = snapshot_file(&world, "n2");
        let older = |bytes: &mut Vec<u8>| bytes[7] = b'0';
        for (path, change) in
            [(&snapshot, set_unknown_version as fn(&mut Vec<u8>)), (&file("identity"), older)]
        {
            world.disk("n2").damage(path, change);
            let error = start_bare(&world, "n2", &setup).await.err().expect("the member started").to_string();
            for words in ["this program reads version", "start the version of headwater that wrote it"] {
                assert!(error.contains(words), "{error}");
            }
            assert!(!error.contains("an empty --data directory"), "{error}");
            world.disk("n2").restore(good.clone());
        }
        // The others purge past its log, and their snapshots get an unknown version.
        fill(&nodes[0], "b", 300).await;
        until(|| nodes.iter().all(|node| node.metadata.status().purged > Some(last))).await;
        assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
        for name in ["n1", "n3"] {
            world.disk(name).damage(&snapshot_file(&world, name), set_unknown_version);
        }
        let bare = start_bare(&world, "n2", &setup).await.unwrap().0;
        let version =
            |fatal: &Option<Fatal>| matches!(fatal, Some(Fatal::Version(why)) if why.contains("version"));
        until(|| version(&bare.fatal().borrow())).await;
        bare.shutdown().await;
        assert!(world.disk("n2").image()[&snapshot] == good[&snapshot], "the local snapshot was replaced");
        // A new member reports the same error.
        let joins = start_bare(&world, "n4", &setup).await.unwrap().0;
        until(|| version(&joins.fatal().borrow())).await;
    });
}

/// Flips bits throughout the log of a stopped member. It must either fail with an error that names the file,
/// or start with the same state.
async fn check_bit_flips(seed: u64, crashed: bool) {
    let world = World::new(seed);
    let (mut nodes, setup) = three(&world, small).await;
    fill(&nodes[0], "a", 130).await;
    assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
    let digests = nodes[0].digests();
    let second = nodes.remove(1);
    match crashed {
        true => world.crash("n2"),
        false => second.metadata.shutdown().await,
    }
    drop(second);
    let good = world.disk("n2").image();
    let log = file("raft.redb");
    let len = good[&log].len();
    let mut refused = 0;
    for step in 0..24 {
        world.disk("n2").restore(good.clone());
        world.disk("n2").damage(&log, |bytes| bytes[len * step / 24 + 13] ^= 0x40);
        match start_bare(&world, "n2", &setup).await {
            Err(error) => {
                assert!(error.to_string().contains("raft.redb"), "{error}");
                refused += 1;
            }
            // The byte is unused, or the last flush is lost as in a torn write.
            Ok((metadata, _, _)) => {
                until(|| metadata.view().digests() == digests).await;
                metadata.shutdown().await;
            }
        }
    }
    assert!(refused > 0);
}

/// Cases: RFT-03.
#[test]
fn bit_flip_in_a_closed_log_corrupts_no_state() {
    run(async {
        check_bit_flips(105, false).await;
    });
}

/// Cases: RFT-03.
#[test]
fn bit_flip_in_a_crashed_log_corrupts_no_state() {
    run(async {
        check_bit_flips(107, true).await;
    });
}

/// Cases: RFT-14.
#[test]
fn failed_flush_stops_the_member_and_loses_nothing() {
    run(async {
        let world = World::new(106);
        let (mut nodes, setup) = three(&world, |_| {}).await;
        let at = leader(&nodes);
        let name = nodes[at].name.clone();
        fill(&nodes[at], "a", 5).await;
        world.disk(&name).fail_sync("raft.redb", 2);
        let mut created = Vec::new();
        for i in 0..10 {
            let stream = format!("/x/{i}");
            if nodes[at].metadata.propose(create(&stream)).await.is_ok() {
                created.push(stream);
            }
        }
        assert!(created.len() < 10);
        let fatal = nodes[at].metadata.fatal().borrow().clone();
        assert!(matches!(fatal, Some(Fatal::Disk(_))), "{fatal:?}");
        world.crash(&name);
        let dead = nodes.remove(at);
        drop(dead);
        until(|| nodes.iter().any(Node::is_leader)).await;
        let back = start(&world, &name, &setup).await;
        for stream in created {
            assert!(nodes[0].metadata.view().stream_by_name(&stream).is_some(), "{stream} is lost");
        }
        assert_converged(&[&nodes[0], &nodes[1], &back]).await;
    });
}

/// Fails the flush of the snapshot file, or of its directory after the rename.
///
/// Cases: RFT-14.
#[test]
fn unflushed_snapshot_is_not_used() {
    run(async {
        for flush in [0, 1] {
            let world = World::new(108 + flush);
            let (mut nodes, setup) = three(&world, small).await;
            let at = leader(&nodes);
            let name = nodes[at].name.clone();
            world.disk(&name).fail_sync("snapshot", flush);
            let mut created = Vec::new();
            for i in 0..250 {
                let stream = format!("/x/{i}");
                if nodes[at].metadata.propose(create(&stream)).await.is_ok() {
                    created.push(stream);
                }
            }
            let fatal = nodes[at].metadata.fatal().borrow().clone();
            let message = fatal.as_ref().map(ToString::to_string).unwrap_or_default();
            assert!(message.contains("the flush failed"), "flush {flush}: {fatal:?}");
            world.crash(&name);
            drop(nodes.remove(at));
            until(|| nodes.iter().any(Node::is_leader)).await;
            let back = start(&world, &name, &setup).await;
            assert_converged(&[&nodes[0], &nodes[1], &back]).await;
            for stream in created {
                assert!(back.metadata.view().stream_by_name(&stream).is_some(), "{stream} is lost");
            }
        }
    });
}

#[test]
fn crashes_under_load_lose_no_acknowledged_entry() {
    run(async {
        for seed in 0..headwater_harness::scale("HEADWATER_SEEDS", 1, 4) {
            let world = World::new(200 + seed);
            let (mut nodes, setup) = three(&world, small).await;
            let mut acknowledged = Vec::new();
            for round in 0..6 {
                let names: Vec<String> = (0..40).map(|i| format!("/{round}/{i}")).collect();
                let proposer = &nodes[round % 3];
                let load = futures_util::future::join_all(
                    names.iter().map(|name| proposer.metadata.propose(create(name))),
                );
                let victim = ["n1", "n2", "n3"][(round + usize::try_from(seed).unwrap()) % 3];
                let cut = async {
                    tokio::time::sleep(std::time::Duration::from_micros(300 * (round as u64 + 1))).await;
                    world.crash(victim);
                };
                let (outcomes, ()) = tokio::join!(load, cut);
                acknowledged.extend(
                    names
                        .into_iter()
                        .zip(outcomes)
                        .filter(|(_, outcome)| outcome.is_ok())
                        .map(|(name, _)| name),
                );
                let at = nodes.iter().position(|node| node.name == victim).unwrap();
                nodes[at] = start(&world, victim, &setup).await;
            }
            assert_converged(&nodes.iter().collect::<Vec<_>>()).await;
            for name in &acknowledged {
                assert!(
                    nodes[0].metadata.view().stream_by_name(name).is_some(),
                    "seed {seed}: {name} is lost"
                );
            }
        }
    });
}

/// Cases: RFT-01.
#[test]
fn member_restarts_after_a_power_cut_at_any_flush() {
    run(async {
        fn tiny(settings: &mut Settings) {
            settings.snapshot_every = 12;
            settings.keep_entries = 3;
        }
        for at in (0..30).step_by(2) {
            let world = World::new(300 + at);
            let (mut nodes, setup) = three(&world, tiny).await;
            let part = if at % 3 == 0 { "building.tmp" } else { "raft.redb" };
            world.disk("n2").fail_sync(part, at / if at % 3 == 0 { 9 } else { 1 });
            fill(&nodes[0], "a", 50).await;
            until(|| nodes[1].metadata.fatal().borrow().is_some()).await;
            world.crash("n2");
            nodes.remove(1);
            let back = start(&world, "n2", &setup).await;
            fill(&back, "b", 20).await;
            assert_converged(&[&nodes[0], &nodes[1], &back]).await;
        }
    });
}
