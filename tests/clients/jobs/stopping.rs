//! Stopping a command under `run`: signals, a terminal, and a close from elsewhere.

use super::{Process, expect_log, headwater, one_node};
use anyhow::ensure;
use headwater_harness::run;
use rustix::process::{Signal, kill_process, kill_process_group};
use std::fs;
use std::path::Path;

const PYTHON: &str = "python3";
/// Repeats a line of its input. Then prints each signal, until none has come for half a second.
const PRINT_SIGNALS: &str = "
import signal
handled = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1}
signal.pthread_sigmask(signal.SIG_BLOCK, handled)
print('read', input(), flush=True)
received = signal.sigtimedwait(handled, 60)
while received:
    print('signal', received.si_signo, flush=True)
    received = signal.sigtimedwait(handled, 0.5)
";

#[test]
fn the_command_gets_each_signal_once() {
    run(async {
        let cluster = one_node().await?;
        fs::write(cluster.dir().join("job.py"), PRINT_SIGNALS)?;
        for (name, signal, to_group, wrapper, status, state) in [
            ("/int", Signal::INT, false, "", 0, "stopped"),
            ("/group", Signal::TERM, true, "", 0, "stopped"),
            ("/session", Signal::HUP, true, "setsid", 0, "stopped"),
            ("/child", Signal::TERM, false, r#"sh -c '"$@"; echo continued' sh"#, 143, "stopped"),
            ("/user", Signal::USR1, false, "", 0, "completed"),
        ] {
            let mut job = Process::start(&cluster, &format!("run {name} -- {wrapper} {PYTHON} job.py"))?;
            job.write("input\n").await?;
            job.prints("read input").await?;
            if to_group {
                kill_process_group(job.pid, signal)?;
            } else {
                kill_process(job.pid, signal)?;
            }
            job.exits(status).await?;
            expect_log(&cluster, name, format!("read input\nsignal {}\n", signal.as_raw()), state).await?;
        }
        Ok(())
    });
}

#[test]
fn the_command_reads_the_terminal_and_gets_one_ctrl_c() {
    run(async {
        let cluster = one_node().await?;
        fs::write(cluster.dir().join("job.py"), PRINT_SIGNALS)?;
        let in_terminal = format!("{PYTHON} -c 'import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) != 0)'");
        let script = format!(r#"{in_terminal} "$HW" run /log -- sh -c 'exec {PYTHON} job.py </dev/tty'"#);
        let mut terminal = Process::shell(&cluster, &script)?;
        terminal.write("typed\n").await?;
        terminal.prints("read typed").await?;
        terminal.write("\x03").await?;
        terminal.exits(0).await?;
        expect_log(&cluster, "/log", "read typed\nsignal 2\n", "stopped").await
    });
}

#[test]
fn ctrl_c_also_ends_the_calling_script() {
    run(async {
        let cluster = one_node().await?;
        let mut script = Process::shell(&cluster, r#"exec bash -c '"$HW" run /log -- cat; echo next'"#)?;
        script.write("one\n").await?;
        script.prints("one\n").await?;
        kill_process_group(script.pid, Signal::INT)?;
        script.exits(-Signal::INT.as_raw()).await?;
        assert_eq!(script.stdout(), "one\n");
        expect_log(&cluster, "/log", "one\n", "stopped").await
    });
}

#[test]
fn nohup_protects_the_command() {
    run(async {
        let cluster = one_node().await?;
        let script = r#"exec nohup "$HW" run /log -- sh -c 'kill -HUP 0; echo alive'"#;
        Process::shell(&cluster, script)?.exits(0).await?;
        expect_log(&cluster, "/log", "alive\n", "completed").await
    });
}

#[test]
fn a_second_signal_kills_the_command() {
    run(async {
        let cluster = one_node().await?;
        let mut job = Process::start(&cluster, r#"run /log -- sh -c 'trap "" TERM; echo ready; cat'"#)?;
        job.prints("ready\n").await?;
        job.terminate_repeatedly().await?;
        job.exits(137).await
    });
}

#[test]
fn the_log_of_a_killed_run_is_abandoned() {
    run(async {
        let cluster = one_node().await?;
        let mut job = Process::start(&cluster, "run /log --close-after 3 -- cat")?;
        job.write("one\n").await?;
        expect_log(&cluster, "/log", "one\n", "open").await?;
        job.child.kill().await?;
        expect_log(&cluster, "/log", "one\n", "abandoned").await
    });
}

#[test]
fn a_close_ends_the_command_and_all_its_descendants() {
    run(async {
        let cluster = one_node().await?;
        // The second process is an orphan in another session, and ignores SIGTERM.
        let script = r#"sleep 100 & echo $!; (trap "" TERM; setsid sleep 100 & echo $!); echo ready; wait"#;
        for (name, flags) in [("/stopped", "--reason stopped"), ("/closed", "")] {
            let mut job =
                Process::start(&cluster, &format!("run {name} --kill-after 1s -- sh -c '{script}'"))?;
            job.prints("ready\n").await?;
            headwater(&cluster, &format!("close {name} {flags}"), 0).await?;
            job.exits(143).await?;
            for pid in job.stdout().lines().take(2) {
                ensure!(!Path::new("/proc").join(pid).exists(), "process {pid} still runs");
            }
        }
        Ok(())
    });
}

#[test]
fn a_blocked_stdout_does_not_prevent_a_stop() {
    run(async {
        let cluster = one_node().await?;
        // Nobody reads the FIFO, which holds less than the output.
        let script = r#"mkfifo fifo; exec "$HW" run /log -- sh -c 'head -c 70000 /dev/zero; echo ready >&3; cat' 3>&1 1<>fifo"#;
        let mut job = Process::shell(&cluster, script)?;
        job.prints("ready\n").await?;
        kill_process(job.pid, Signal::TERM)?;
        job.exits(143).await?;
        expect_log(&cluster, "/log", vec![0_u8; 70_000], "stopped").await
    });
}
