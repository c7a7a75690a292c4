//! Commands that wait for streams to move: what they show meanwhile, and when they give up.

use super::client::AdminClient;
use super::cluster::show;
use super::out::out;
use super::table::{field, json, table};
use anyhow::{bail, ensure};
use headwater_env::Env;
use serde_json::{Value, json};
use std::time::Duration;

const LOOK: Duration = Duration::from_millis(200);
/// Streams that cannot move are waited for as long as this: the reason may pass.
const STUCK: Duration = Duration::from_secs(5);

/// Waits until a transfer is over, and tells what holds it up. Fails when the stream is elsewhere then, and when
/// its source cannot let go of it for a while.
pub async fn arrived(client: &AdminClient, env: &Env, path: &str, to: u64) -> anyhow::Result<Value> {
    let (mut last, mut since) = (None, env.clock.monotonic());
    loop {
        let stream = client.get(path).await?;
        if stream["transfer"].is_null() {
            ensure!(
                stream["owner"] == to,
                "the transfer did not end on node {to}: the stream is {} on node {}",
                field(&stream, "ownership"),
                field(&stream, "owner")
            );
            return Ok(stream);
        }
        let held = held_up(&stream);
        if held != last {
            held.iter().for_each(|why| eprintln!("{why}"));
            (last, since) = (held, env.clock.monotonic());
        }
        // A log is replayed in its own time.
        let stuck = stream["waits_for"].is_null() && env.clock.monotonic().saturating_sub(since) >= STUCK;
        if let Some(why) = last.as_ref().filter(|_| stuck) {
            let name = field(&stream, "name");
            bail!(
                "{why}. It is tried again and again; `headwater transfer {name} --cancel` takes the move back"
            );
        }
        env.clock.sleep(LOOK).await;
    }
}

/// Why a stream has not moved yet, if more than a moment is missing.
fn held_up(stream: &Value) -> Option<String> {
    let (name, transfer) = (field(stream, "name"), &stream["transfer"]);
    if let Some(session) = stream["waits_for"].as_str() {
        return Some(format!("{name} waits until the log of the ended session {session} is replayed"));
    }
    let why = transfer["held"].as_str()?;
    Some(format!("node {} cannot let go of {name} yet: {why}", field(transfer, "source")))
}

/// Waits until a node has no stream left, and tells how far it is. Fails when nothing has moved for a
/// while and what is left cannot.
pub async fn emptied(client: &AdminClient, env: &Env, id: u64) -> anyhow::Result<Value> {
    let mut last = None;
    let mut since = env.clock.monotonic();
    loop {
        let node = client.get(&format!("/admin/nodes/{id}")).await?;
        let drain = &node["drain"];
        ensure!(!drain.is_null(), "node {id} does not drain any more");
        if last.as_ref() != Some(drain) {
            last = Some(drain.clone());
            since = env.clock.monotonic();
            eprintln!("node {id}: {}", told(drain));
        }
        if drain["done"] == true {
            return Ok(node);
        }
        if is_held(drain) && env.clock.monotonic().saturating_sub(since) >= STUCK {
            bail!(
                "node {id} still drains and serves what it has; {}. `headwater undrain {id}` takes it back",
                told(drain)
            );
        }
        env.clock.sleep(LOOK).await;
    }
}

/// Whether streams stay for another reason than that a log is replayed, in its own time.
fn is_held(drain: &Value) -> bool {
    let held = drain["cannot_move"].as_array().into_iter().flatten();
    let held: u64 = held.filter_map(|held| held["streams"].as_u64()).sum();
    held > drain["recovering"].as_u64().unwrap_or(0)
}

/// The state of a drain in a line.
fn told(drain: &Value) -> String {
    let held = drain["cannot_move"].as_array().into_iter().flatten();
    let held: String = held
        .map(|held| format!("; {} cannot move: {}", field(held, "streams"), field(held, "reason")))
        .collect();
    format!(
        "{} moved, {} left, {} on the way{held}",
        field(drain, "moved"),
        field(drain, "left"),
        field(drain, "moving")
    )
}

/// Shows the moves of a balancing and, unless it is a dry run, waits until they are made.
pub async fn rebalance(client: &AdminClient, env: &Env, dry_run: bool, as_json: bool) -> anyhow::Result<()> {
    let plan = client.post("/admin/rebalance", &json!({ "dry_run": dry_run })).await?;
    if dry_run && as_json {
        json(&plan);
        return Ok(());
    }
    if !as_json {
        let moves = plan["moves"].as_array().into_iter().flatten();
        let rows: Vec<_> =
            moves.map(|it| ["stream", "from", "to"].map(|key| field(it, key)).to_vec()).collect();
        if !rows.is_empty() {
            table(&["STREAM", "FROM", "TO"], &rows);
        }
        out!("{} moves", field(&plan, "planned"));
    }
    if dry_run {
        return Ok(());
    }
    let mut last = Value::Null;
    loop {
        let progress = client.get("/admin/rebalance").await?;
        // Only the node that was asked knows of it.
        ensure!(
            progress["planned"] == plan["planned"],
            "another node answers now, or this one balances anew: name one node with --admin"
        );
        if progress != last {
            eprintln!("{} of {} moved", field(&progress, "done"), field(&progress, "planned"));
        }
        if progress["running"] == false {
            show(&progress, as_json);
            ensure!(
                progress["done"] == progress["planned"],
                "not every stream moved: {}; the same command goes on from here",
                progress["failed"]
            );
            return Ok(());
        }
        last = progress;
        env.clock.sleep(LOOK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::super::client::AdminArgs;
    use super::*;
    use headwater_env::sim::World;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[test]
    fn who_waits_for_a_transfer_is_told_why() {
        let stream = |waits_for: Value, held: Value| {
            let transfer = json!({ "source": 2, "target": 3, "held": held });
            held_up(&json!({ "name": "/a", "transfer": transfer, "waits_for": waits_for }))
        };
        assert_eq!(stream(Value::Null, Value::Null), None);
        let held = stream(Value::Null, "the store does not answer".into()).expect("a reason");
        assert_eq!(held, "node 2 cannot let go of /a yet: the store does not answer");
        assert!(stream("2@17".into(), Value::Null).expect("a reason").contains("2@17"));
    }

    /// One name may stand for several nodes.
    #[tokio::test(start_paused = true)]
    async fn what_another_node_says_is_not_the_end_of_a_balancing() {
        let world = World::new(1);
        let nodes = world.env("nodes").net.bind(SocketAddr::from(([0, 0, 0, 0], 4537))).await.unwrap();
        let args = AdminArgs { url: "http://nodes:4537".to_owned(), token_file: None, json: true };
        let env = world.env("operator");
        let client = AdminClient::new(env.clone(), &args).unwrap();
        let answering = async {
            for answer in [
                json!({ "planned": 2, "moves": [], "dry_run": false }),
                json!({ "running": false, "planned": 0, "done": 0, "failed": {} }),
            ] {
                let (mut connection, _) = nodes.accept().await.unwrap();
                connection.read_exact(&mut [0; 4]).await.unwrap();
                let body = answer.to_string();
                let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
                connection.write_all((head + &body).as_bytes()).await.unwrap();
            }
        };
        let (balanced, ()) = tokio::join!(rebalance(&client, &env, false, true), answering);
        let why = balanced.unwrap_err().to_string();
        assert!(why.contains("another node answers"), "{why}");
    }

    #[test]
    fn who_waits_for_a_drain_gives_up_for_no_log_that_is_replayed() {
        let drain = |recovering: u64, held: &[u64]| {
            let held: Vec<_> =
                held.iter().map(|streams| json!({ "reason": "it", "streams": streams })).collect();
            is_held(&json!({ "recovering": recovering, "cannot_move": held }))
        };
        assert!(!drain(0, &[]));
        assert!(!drain(5, &[5]));
        assert!(drain(0, &[1]));
        assert!(drain(5, &[1, 5]));
    }
}
