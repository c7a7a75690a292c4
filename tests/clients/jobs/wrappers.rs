//! Stopping a program that runs below a wrapper, or has workers.

use super::{Process, headwater, one_node};
use anyhow::Result;
use headwater_harness::{Cluster, run};
use rustix::process::{Signal, kill_process};
use std::fs;

/// Drains for half a second after SIGTERM, and then ends its worker, which a signal would kill.
const SERVER: &str = "
import signal, subprocess
worker = subprocess.Popen(['cat'], stdin=subprocess.PIPE)
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
print('ready', flush=True)
signal.sigwait({signal.SIGTERM})
again = signal.sigtimedwait({signal.SIGTERM}, 0.5)
worker.communicate()
print('twice' if again else 'once', worker.returncode, 'drained', flush=True)
";
const PACKAGE: &str =
    r#"{"scripts": {"exec": "exec python3 server.py", "shell": "python3 server.py; true"}}"#;
const NPM_RUN: &str = "npm run --silent --no-update-notifier";

#[derive(Clone, Copy, Debug)]
enum Request {
    Terminate,
    Cancel,
}

async fn stop(cluster: &Cluster, name: &str, job: &Process, request: Request) -> Result<()> {
    job.prints("ready\n").await?;
    match request {
        Request::Terminate => kill_process(job.pid, Signal::TERM)?,
        Request::Cancel => drop(headwater(cluster, &format!("close {name} --reason stopped"), 0).await?),
    }
    Ok(())
}

#[test]
fn a_server_gets_one_signal_and_drains_its_workers() {
    run(async {
        let cluster = one_node().await?;
        fs::write(cluster.dir().join("server.py"), SERVER)?;
        fs::write(cluster.dir().join("package.json"), PACKAGE)?;
        fs::write(
            cluster.dir().join("entrypoint.sh"),
            "trap 'kill $!' TERM; python3 server.py & wait; wait",
        )?;
        for (name, command, request) in [
            ("/plain", "python3 server.py".to_owned(), Request::Terminate),
            ("/entrypoint", "sh entrypoint.sh".to_owned(), Request::Terminate),
            ("/cancelled", "sh entrypoint.sh".to_owned(), Request::Cancel),
            ("/npm", format!("{NPM_RUN} shell"), Request::Terminate),
            ("/nested", format!("sh -c '{NPM_RUN} exec; true'"), Request::Cancel),
        ] {
            let job = Process::start(&cluster, &format!("run {name} --kill-after 1h -- {command}"))?;
            stop(&cluster, name, &job, request).await?;
            job.prints("drained\n").await?;
            assert_eq!(job.stdout(), "ready\nonce 0 drained\n", "{name}");
        }
        Ok(())
    });
}

#[test]
fn a_program_is_signalled_although_its_shell_keeps_waiting() {
    run(async {
        let cluster = one_node().await?;
        let script = r#"trap true TERM; echo ready; sleep 100; echo "status $?""#;
        // Only a cancel limits the time of the command itself.
        for (request, kill_after) in [(Request::Terminate, "1s"), (Request::Cancel, "6s")] {
            let name = format!("/{request:?}");
            let arguments = format!("run {name} --kill-after {kill_after} -- sh -c '{script}'");
            let mut job = Process::start(&cluster, &arguments)?;
            stop(&cluster, &name, &job, request).await?;
            job.exits(0).await?;
            job.prints("status 143\n").await?;
        }
        Ok(())
    });
}

#[test]
fn a_cleanup_outlasts_the_signal_to_older_processes() {
    run(async {
        let cluster = one_node().await?;
        // The first cleanup continues when the signal has ended the older process. The second is an orphan.
        for (name, kill_after, cleanup) in [
            ("waiting", "6s", "(cat waiting; sleep 0.2; echo uploaded)"),
            ("orphan", "1h", "(sleep 0.5; echo uploaded) &"),
        ] {
            let script = format!(
                "mkfifo {name}\ntrap '{cleanup}\nexit 0' TERM\nsleep 100 >{name} &\necho ready\nwait"
            );
            fs::write(cluster.dir().join("job.sh"), script)?;
            let mut job =
                Process::start(&cluster, &format!("run /{name} --kill-after {kill_after} -- sh job.sh"))?;
            stop(&cluster, name, &job, Request::Terminate).await?;
            job.exits(0).await?;
            job.prints("uploaded\n").await?;
        }
        Ok(())
    });
}
