//! Takes the upgrade steps of the changelog in a recorded step, as a user of that release would.

use crate::fixtures::Release;
use crate::transcript::Step;

pub fn follow(release: Release, step: &mut Step) {
    if release.predates_0_2() {
        follow_0_2(step);
    }
}

fn follow_0_2(step: &mut Step) {
    // This was the default.
    if step.expect["json"]["auth"] == "none" {
        step.env.insert("HEADWATER_AUTH".to_owned(), "none".to_owned());
    }
    if step.cli.starts_with("policy deploy ")
        && step.expect["json"]["active"]["settings"]["on_failure"] == "fallback"
    {
        step.cli += " --on-failure fallback";
    }

    // A failed rehearsal did not stop a script, and did not fail a dry run.
    let is_unchecked = step.cli.starts_with("policy activate ") && !step.cli.contains(" --check");
    if is_unchecked && step.cli.contains(" --config policy.conf ") {
        step.cli += " --force";
    } else if is_unchecked && step.expect["json"]["passed"] == false {
        step.expect["code"] = 1.into();
    }

    // Clients got the message of a panic.
    if let Some(detail) = step.expect.pointer_mut("/body/detail")
        && detail.as_str().is_some_and(|text| text.contains("refused the stream: the policy failed"))
    {
        *detail = "the placement policy failed".into();
    }

    // A rehearsal now also warns of the requests that it makes up.
    if step.http.ends_with("/rehearse")
        && let Some(body) = step.expect["body"].as_object_mut()
    {
        body.remove("warnings");
    }

    if let Some(rules) = step.body.as_str().filter(|_| step.file == "rules.toml") {
        step.body = rules.replace(r#"operations = ["read"]"#, r#"operations = ["read", "tail"]"#).into();
    }
}
