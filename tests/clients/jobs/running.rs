//! The output, the ending and the environment of a command under `run`.

use super::{Process, expect_log, headwater, one_node, outlast_timers};
use anyhow::ensure;
use headwater_harness::{ports, run};
use std::fs;

#[test]
fn the_log_has_the_output_in_order_and_the_ending() {
    run(async {
        let cluster = one_node().await?;
        for (ending, status, state) in [
            ("true", 0, "completed"),
            ("exit 7", 7, "failed"),
            ("kill -KILL $$", 137, "failed"),
            ("kill -TERM $$", 143, "stopped"),
        ] {
            let name = format!("/{status}");
            let arguments = format!("run {name} -- sh -c 'echo out; echo err >&2; printf last; {ending}'");
            let job = headwater(&cluster, &arguments, status).await?;
            assert_eq!(job.stdout(), "out\nerr\nlast");
            assert_eq!(fs::read_to_string(&job.stderr)?, "");
            expect_log(&cluster, &name, "out\nerr\nlast", state).await?;
        }
        headwater(&cluster, "run /directory -- /", 126).await?;
        headwater(&cluster, "run /missing -- ./missing", 127).await?;
        let message = "headwater: cannot run ./missing: No such file or directory (os error 2)\n";
        expect_log(&cluster, "/missing", message, "failed").await
    });
}

#[test]
fn an_unfinished_line_appears_and_a_quiet_job_keeps_its_log() {
    run(async {
        let cluster = one_node().await?;
        let script = r#"printf "test 50 ... \342\202"; read line; printf "\254 $line""#;
        let mut job = Process::start(&cluster, &format!("run /log --close-after 3 -- sh -c '{script}'"))?;
        expect_log(&cluster, "/log", "test 50 ... ", "open").await?;
        outlast_timers(&cluster).await?;
        job.write("ok\n").await?;
        job.exits(0).await?;
        expect_log(&cluster, "/log", "test 50 ... € ok", "completed").await
    });
}

#[test]
fn binary_output_is_logged_unchanged_even_without_stdout() {
    run(async {
        let cluster = one_node().await?;
        let mut data: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        data.extend_from_slice(b"\xf0\x9f");
        fs::write(cluster.dir().join("binary"), &data)?;
        for (name, stdout) in
            [("/file", ">copy"), ("/pipe", "| true"), ("/full", ">/dev/full"), ("/closed", ">&-")]
        {
            headwater(&cluster, &format!("run {name} -- cat binary {stdout}"), 0).await?;
            expect_log(&cluster, name, &data, "completed").await?;
        }
        ensure!(fs::read(cluster.dir().join("copy"))? == data, "stdout differs");
        Ok(())
    });
}

#[test]
fn a_background_process_does_not_hold_up_the_end() {
    run(async {
        let cluster = one_node().await?;
        // `cat` runs until the test closes stdin.
        let job = headwater(&cluster, "run /log -- sh -c 'exec 3<&0; cat <&3 & echo done'", 0).await?;
        job.prints("left background processes").await?;
        expect_log(&cluster, "/log", "done\n", "completed").await
    });
}

#[test]
fn the_command_does_not_run_without_its_own_log() {
    run(async {
        let cluster = one_node().await?;
        headwater(&cluster, "create /other", 0).await?;
        headwater(&cluster, "run /ended -- true", 0).await?;
        let _running = Process::start(&cluster, "run /running -- cat")?;
        expect_log(&cluster, "/running", "", "open").await?;
        let unreachable = format!("http://127.0.0.1:{}/log", ports::reserve());
        for (name, cause) in [
            ("/other", "already exists"),
            ("/ended", "already exists"),
            ("/running", "already exists"),
            ("/a/../b", "invalid stream name"),
            (unreachable.as_str(), "cannot create the log"),
        ] {
            headwater(&cluster, &format!("run {name} -- touch started"), 1).await?.prints(cause).await?;
            ensure!(!cluster.dir().join("started").exists(), "the command ran for {name}");
        }
        expect_log(&cluster, "/running", "", "open").await
    });
}

#[test]
fn a_script_needs_no_interpreter_line() {
    run(async {
        let cluster = one_node().await?;
        // `install` writes the script, because a file that this process has open for writing cannot be executed.
        fs::write(cluster.dir().join("source"), r#"printf '[%s]' "$@"; exit 7"#)?;
        Process::shell(&cluster, "install source build.sh")?.exits(0).await?;
        for (name, program) in [("/relative", "./build.sh"), ("/searched", "build.sh")] {
            let script = format!(r#"PATH="$PWD:$PATH" "$HW" run {name} -- {program} 'a b' '$c'"#);
            Process::shell(&cluster, &script)?.exits(7).await?;
            expect_log(&cluster, name, "[a b][$c]", "failed").await?;
        }
        headwater(&cluster, "run /not-executable -- ./source", 126).await?;
        Ok(())
    });
}

#[test]
fn the_command_inherits_the_same_as_under_env() {
    run(async {
        let cluster = one_node().await?;
        let probes = [
            "grep -E '^(SigBlk|THP_enabled|Umask|NoNewPrivs)' /proc/self/status",
            // Signals 1 to 32. The next belongs to glibc, which takes it over in any program with threads.
            "sed -nE 's/^SigIgn:.*(.{8})$/\\1/p' /proc/self/status",
            "cat /proc/self/limits",
            "ls /proc/self/fd",
            "sh -c 'env | grep -v ^_= | sort'",
        ];
        for (number, probe) in probes.iter().enumerate() {
            let mut outputs = Vec::new();
            for starter in ["env".to_owned(), format!(r#""$HW" run /{number} --"#)] {
                let script = format!("ulimit -Sn 200; trap '' USR2; {starter} {probe} 7</dev/null");
                let mut process = Process::shell(&cluster, &script)?;
                process.exits(0).await?;
                outputs.push(process.stdout());
            }
            assert_eq!(outputs[0], outputs[1], "{probe}");
        }
        Ok(())
    });
}

#[test]
fn the_command_does_not_inherit_the_token() {
    run(async {
        let cluster = one_node().await?;
        let token = "t".repeat(32);
        fs::write(cluster.dir().join("token"), &token)?;
        for (arguments, variable, expected) in [
            ("/variable", token.as_str(), "unset unset\n"),
            ("/file --token-file token", token.as_str(), "unset unset\n"),
            ("/own --token-file token", "own", "own unset\n"),
        ] {
            let command = "sh -c 'echo ${HEADWATER_TOKEN-unset} ${COPY-unset}'";
            let script =
                format!(r#"HEADWATER_TOKEN={variable} COPY={token} "$HW" run {arguments} -- {command}"#);
            let mut job = Process::shell(&cluster, &script)?;
            job.exits(0).await?;
            assert_eq!(job.stdout(), expected);
        }
        Ok(())
    });
}
