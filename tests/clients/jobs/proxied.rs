//! The commands behind a proxy that loses a response, or has no route to the node for a while.

use super::proxy::{Loss, Proxy};
use super::{Process, expect_log, headwater, one_node};
use headwater_harness::run;
use std::ops::Range;
use std::time::Duration;

const LOSSES: [Loss; 3] = [Loss::Disconnect, Loss::BadGateway, Loss::Silence];

#[test]
fn a_job_runs_once_if_the_response_to_its_create_is_lost() {
    run(async {
        let cluster = one_node().await?;
        let proxy = Proxy::start(&cluster.node(1).base()).await?;
        for loss in LOSSES {
            proxy.lose_next_create(loss);
            let name = format!("/{loss:?}");
            let arguments = format!("run {name} --url {} --close-after 12 -- echo ran", proxy.url);
            assert_eq!(headwater(&cluster, &arguments, 0).await?.stdout(), "ran\n");
            proxy.has_affected(&format!("PUT {name} "), 1).await?;
            expect_log(&cluster, &name, "ran\n", "completed").await?;
        }
        Ok(())
    });
}

#[test]
fn a_lost_response_does_not_give_away_the_log_of_a_silent_job() {
    run(async {
        let cluster = one_node().await?;
        let proxy = Proxy::start(&cluster.node(1).base()).await?;
        let run_on_log = format!("run /log --url {} --close-after 12", proxy.url);
        proxy.lose_next_create(Loss::Disconnect);
        let mut owner = Process::start(&cluster, &format!("{run_on_log} -- cat"))?;
        expect_log(&cluster, "/log", "", "open").await?;

        for loss in LOSSES {
            proxy.lose_next_create(loss);
            let second = headwater(&cluster, &format!("{run_on_log} -- echo ran"), 1).await?;
            second.prints("already exists; choose another name").await?;
            assert_eq!(second.stdout(), "");
        }

        owner.write("own\n").await?;
        drop(owner.child.stdin.take());
        owner.exits(0).await?;
        expect_log(&cluster, "/log", "own\n", "completed").await
    });
}

#[test]
fn one_of_two_jobs_starts_if_both_lose_the_response_to_their_create() {
    run(async {
        let cluster = one_node().await?;
        let late = Proxy::start(&cluster.node(1).base()).await?;
        let early = Proxy::start(&cluster.node(1).base()).await?;

        // The create of one job fails before it reaches the node, and its retry comes after the other's.
        late.hold_creates();
        let mut loser = Process::start(&cluster, &format!("run /log --url {} -- echo ran", late.url))?;
        late.has_affected("PUT /log ", 1).await?;
        early.lose_next_create(Loss::BadGateway);
        let mut owner = Process::start(&cluster, &format!("run /log --url {} -- cat", early.url))?;
        expect_log(&cluster, "/log", "", "open").await?;
        late.fail_held_creates();

        loser.exits(1).await?;
        loser.prints("already exists; choose another name").await?;
        assert_eq!(loser.stdout(), "");

        owner.write("own\n").await?;
        drop(owner.child.stdin.take());
        owner.exits(0).await?;
        expect_log(&cluster, "/log", "own\n", "completed").await
    });
}

#[test]
fn the_404_of_a_proxy_loses_no_line() {
    run(async {
        let cluster = one_node().await?;
        let proxy = Proxy::start(&cluster.node(1).base()).await?;
        for name in ["/lines", "/tail"] {
            headwater(&cluster, &format!("create {name} --content-type text/plain"), 0).await?;
        }
        let start = |arguments: &str| {
            Process::shell(
                &cluster,
                &format!(r#"export HEADWATER_URL={}; exec "$HW" {arguments}"#, proxy.url),
            )
        };
        let mut reader = start("tail /tail --offset -1 --exit-status")?;
        // The last writer bypasses the proxy, and so ends the wait of the reader.
        let mut writers = [
            ("/run", start("run /run -- cat")?),
            ("/lines", start("append /lines --lines --close")?),
            ("/tail", Process::start(&cluster, "append /tail --lines --close")?),
        ];

        for (name, writer) in &mut writers {
            writer.write(&lines(0..3)).await?;
            expect_log(&cluster, name, lines(0..3), "open").await?;
        }
        reader.prints(&lines(0..3)).await?;

        proxy.set_route(false);
        for (_, writer) in &mut writers {
            writer.write(&lines(3..20)).await?;
        }
        for request in ["POST /run ", "POST /run/__ds/renew ", "POST /lines ", "GET /tail?"] {
            proxy.has_affected(request, 3).await?;
        }
        proxy.set_route(true);

        for (name, writer) in &mut writers {
            writer.write(&lines(20..30)).await?;
            drop(writer.child.stdin.take());
            writer.exits(0).await?;
            expect_log(&cluster, name, lines(0..30), "completed").await?;
        }
        reader.exits(0).await?;
        assert_eq!(reader.stdout(), lines(0..30));
        Ok(())
    });
}

#[test]
#[ignore = "long"]
fn the_close_of_lines_outlasts_the_retries_of_a_command() {
    run(async {
        let cluster = one_node().await?;
        let proxy = Proxy::start(&cluster.node(1).base()).await?;
        headwater(&cluster, "create /lines", 0).await?;
        let mut writer =
            Process::start(&cluster, &format!("append /lines --lines --close --url {}", proxy.url))?;
        writer.write("one\n").await?;
        expect_log(&cluster, "/lines", "one\n", "open").await?;

        proxy.set_route(false);
        drop(writer.child.stdin.take());
        proxy.has_affected("POST /lines ", 1).await?;
        // Other commands retry for 30 s.
        tokio::time::sleep(Duration::from_secs(35)).await;
        proxy.set_route(true);

        writer.exits(0).await?;
        expect_log(&cluster, "/lines", "one\n", "completed").await
    });
}

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|number| format!("line {number}\n")).collect()
}
