//! Variables that an env file has left quoted or empty.

use super::{Container, TOKEN, expect_text};
use anyhow::ensure;
use headwater_harness::run;

#[test]
fn a_quoted_token_keeps_working_with_a_warning() {
    run(async {
        let quoted = format!("\"admin-{TOKEN}\"");
        let mut container = Container::new()?;
        container.set("HEADWATER_ADMIN_TOKEN", quoted);
        container.set("HEADWATER_CLUSTER_SECRET", "");
        container.set("HEADWATER_LOG_FORMAT", "json");
        let _node = container.start("").await?;

        let log = container.log();
        expect_text(&log, r#""message":"HEADWATER_ADMIN_TOKEN is enclosed in quotes"#)?;
        expect_text(&log, r#""message":"HEADWATER_CLUSTER_SECRET is set but empty"#)?;
        ensure!(!log.contains(TOKEN), "{log}");

        let nodes = container.wait_for("nodes").await?;
        expect_text(&nodes, "HEADWATER_ADMIN_TOKEN is enclosed in quotes")?;
        ensure!(!nodes.contains("empty"), "{nodes}");

        container.set("HEADWATER_URL", format!("127.0.0.1:{}", container.variables["PORT"]));
        container.set("HEADWATER_TOKEN", format!("'{TOKEN}'"));
        expect_text(&container.exec("read /a", 1).await?, "HEADWATER_TOKEN is enclosed in quotes")?;
        container.set("HEADWATER_TOKEN", "");
        expect_text(&container.exec("read /a", 1).await?, "HEADWATER_TOKEN is set but empty")
    });
}

#[test]
fn an_empty_log_filter_does_not_hide_its_warning() {
    run(async {
        let mut container = Container::new()?;
        container.set("HEADWATER_LOG", "");
        let _node = container.start("").await?;
        expect_text(&container.log(), "HEADWATER_LOG is set but empty")
    });
}

#[test]
fn messages_name_the_variable_and_hide_secrets() {
    const DUMP: &str = "serve --dump-config";
    const QUOTED: &str = " is enclosed in quotes";
    const EMPTY: &str = " is set but empty";
    run(async {
        for (line, name, value, code, expected) in [
            (DUMP, "HEADWATER_STORE", "", 2, EMPTY),
            (DUMP, "HEADWATER_AUTH", "", 2, EMPTY),
            (DUMP, "HEADWATER_SINGLE", "", 2, EMPTY),
            (DUMP, "HEADWATER_CONFIG", "", 2, EMPTY),
            (DUMP, "HEADWATER_APP_TOKEN", " ", 2, EMPTY),
            (DUMP, "HEADWATER_SLOTS", "2 # large", 2, "\n"),
            (DUMP, "PORT", "'8080'", 2, QUOTED),
            (DUMP, "HEADWATER_SINGLE", "\"true\"", 2, QUOTED),
            (DUMP, "HEADWATER_PUBLIC_ADMIN", "\"false\"", 2, QUOTED),
            (DUMP, "HEADWATER_PUBLIC_ADMIN", "false # off", 2, "\n"),
            ("doctor", "HEADWATER_JSON", "disabled", 2, "\n"),
            (DUMP, "HEADWATER_AUHT", "required", 2, "; did you mean HEADWATER_AUTH?"),
            (DUMP, "HEADWATER_CLUSTER_SECRET", "“SECRET”", 0, QUOTED),
            (DUMP, "AWS_SECRET_ACCESS_KEY", "'SECRET' # new", 0, QUOTED),
            (DUMP, "PGPASSWORD", "\"SECRET\"\r", 0, QUOTED),
            (DUMP, "HEADWATER_STORE", "\"postgres://user:SECRET@localhost/db\"", 1, QUOTED),
            (DUMP, "HEADWATER_STORE", "'password=SECRET host=localhost'", 1, QUOTED),
            ("doctor", "HEADWATER_ADMIN_URL", "", 1, EMPTY),
            ("doctor", "HEADWATER_ADMIN_TOKEN_FILE", "'SECRET'", 1, QUOTED),
            ("policy list", "HEADWATER_CA_FILE", "", 2, EMPTY),
        ] {
            let mut container = Container::new()?;
            container.set(name, value.replace("SECRET", TOKEN));
            expect_text(&container.exec(line, code).await?, &format!("{name}{expected}"))?;
        }
        Ok(())
    });
}

#[test]
fn a_valid_variable_is_not_blamed() {
    run(async {
        let mut container = Container::new()?;
        container.set("HEADWATER_SLOTS", "2");
        container.set("PGPASSWORD", "'a'b");
        container.set("UNRELATED", "'a'");
        container.set("https_proxy", "");
        let error = container.exec("serve --slots=many", 2).await?;
        ensure!(error.starts_with("error: invalid value"), "{error}");
        Ok(())
    });
}

#[test]
fn the_variables_of_a_user_stop_no_command() {
    run(async {
        let mut container = Container::new()?;
        container.set("HEADWATER_PROD_TOKEN", "mine");
        container.set("HEADWATER_API_TOKEN", "mine");
        container.set("HEADWATER_URL", format!("127.0.0.1:{}", container.variables["PORT"]));
        container.set("HEADWATER_TOKEN", TOKEN);
        let _node = container.start("").await?;

        container.exec("run /job -- /bin/true", 0).await?;
        container.exec("backup --to ./backup", 0).await?;
        expect_text(&container.exec("copy --help", 0).await?, "Usage")
    });
}
