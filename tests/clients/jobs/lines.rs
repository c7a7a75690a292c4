//! `append --lines` at the end of a job's pipeline.

use super::{Process, expect_log, headwater, one_node, outlast_timers};
use headwater_harness::run;
use rustix::process::{Signal, kill_process};

#[test]
fn a_quiet_input_keeps_its_stream_open_until_it_ends() {
    run(async {
        let cluster = one_node().await?;
        let script = r#""$HW" create /log --close-after 3 && exec "$HW" append /log --lines --close"#;
        let mut writer = Process::shell(&cluster, script)?;
        writer.write("one\ntest 50 ... ").await?;
        expect_log(&cluster, "/log", "one\n", "open").await?;
        outlast_timers(&cluster).await?;
        expect_log(&cluster, "/log", "one\n", "open").await?;
        drop(writer.child.stdin.take());
        writer.exits(0).await?;
        expect_log(&cluster, "/log", "one\ntest 50 ... ", "completed").await?;

        headwater(&cluster, "create /empty", 0).await?;
        headwater(&cluster, "append /empty --lines --close --reason failed </dev/null", 0).await?;
        expect_log(&cluster, "/empty", "", "failed").await
    });
}

#[test]
fn a_signal_loses_no_input() {
    run(async {
        let cluster = one_node().await?;
        for (name, signal, flags, input_ends, state) in [
            ("/term", Signal::TERM, "", true, "open"),
            ("/hup", Signal::HUP, "--close", true, "stopped"),
            ("/int", Signal::INT, "--close", false, "stopped"),
        ] {
            headwater(&cluster, &format!("create {name}"), 0).await?;
            let mut writer = Process::start(&cluster, &format!("append {name} --lines {flags}"))?;
            writer.write("stored\n").await?;
            expect_log(&cluster, name, "stored\n", "open").await?;
            // The paused node stands for a slow store.
            cluster.node(1).pause()?;
            writer.write("pending\n").await?;
            kill_process(writer.pid, signal)?;
            writer.write("late\nunfinished").await?;
            if input_ends {
                drop(writer.child.stdin.take());
            }
            cluster.node(1).resume()?;
            writer.exits(-signal.as_raw()).await?;
            expect_log(&cluster, name, "stored\npending\nlate\nunfinished", state).await?;
        }
        Ok(())
    });
}

#[test]
fn a_second_signal_does_not_wait_for_the_server() {
    run(async {
        let cluster = one_node().await?;
        headwater(&cluster, "create /log", 0).await?;
        let mut writer = Process::start(&cluster, "append /log --lines")?;
        writer.write("one\n").await?;
        expect_log(&cluster, "/log", "one\n", "open").await?;
        cluster.node(1).kill().await?;
        writer.write("two\n").await?;
        writer.terminate_repeatedly().await?;
        writer.exits(-Signal::TERM.as_raw()).await?;
        writer.prints("second signal received; the last lines may not be stored").await
    });
}
