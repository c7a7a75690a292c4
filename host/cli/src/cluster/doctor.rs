//! `headwater doctor`, and the problems at the top of `headwater cluster`.

use crate::client::{AdminClient, AdminFlags, decode};
use crate::output::format::{plural, sanitize};
use crate::output::{out, print_json};
use crate::rehearsal::survival;
use anyhow::Context;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::diagnosis::{ClusterProblem, Severity};
use headwater_node_admin_api::outages::Survive;
use headwater_node_env::Env;
use serde_json::json;
use std::time::Duration;

const PATH: &str = "/admin/problems";
/// A working node responds within 2 s, whatever the state of the others.
const TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) async fn run(admin: AdminFlags, survive: Option<Survive>, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env.clone())?.timeout(TIMEOUT);
    let mut body = client
        .get(PATH)
        .await
        .context("cannot get a diagnosis from this node; try another one with --admin")?;
    if let Some(survive) = survive
        && let Some(listed) = body.as_array_mut()
    {
        let found = survival::problems(&admin.client(env.clone())?, &env, survive).await;
        listed.extend(found.iter().map(|problem| json!(problem)));
    }
    let problems: Vec<ClusterProblem> = decode(&body)?;
    if admin.json {
        print_json(&body);
    } else if problems.is_empty() {
        out!("no problems found");
    } else {
        out!("{}\n{}", render(&problems), summary(&problems));
    }
    Ok(if problems.iter().any(is_error) { Exit::Error } else { Exit::Done })
}

pub(crate) async fn problems(client: &AdminClient) -> anyhow::Result<Vec<ClusterProblem>> {
    decode(&client.get(PATH).await?)
}

fn is_error(problem: &ClusterProblem) -> bool {
    problem.severity == Severity::Error
}

/// `2 errors, 1 warning`.
pub(crate) fn summary(problems: &[ClusterProblem]) -> String {
    let errors = problems.iter().filter(|problem| is_error(problem)).count();
    let counts = [(errors, "error"), (problems.len() - errors, "warning")].into_iter().filter(|it| it.0 > 0);
    counts.map(|(count, noun)| plural(count as u64, noun)).collect::<Vec<_>>().join(", ")
}

/// Two lines for each problem, aligned with the values of `headwater cluster`.
pub(crate) fn render(problems: &[ClusterProblem]) -> String {
    let lines =
        problems.iter().flat_map(|ClusterProblem { severity, code, message, remedy, stale, .. }| {
            let stale = if *stale { " (stale)" } else { "" };
            [format!("{severity:<9} {code}{stale}: {message}"), format!("          remedy: {remedy}")]
        });
    lines.map(|line| sanitize(&line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockServer;

    #[tokio::test(start_paused = true)]
    async fn problems_are_rendered_as_inert_text() {
        let server = MockServer::start().await;
        let client = server.admin_client();
        let problem = |severity, stale| {
            json!({
                "code": "code", "severity": severity, "node": null, "message": "a\u{1b}[2J\nb", "remedy": "c\r",
                "stale": stale,
            })
        };
        let body = json!([problem("error", false), problem("notice", true)]);
        let problems = tokio::join!(problems(&client), server.respond_json(&body)).0.unwrap();
        assert_eq!(
            render(&problems).replace('\u{fffd}', "?"),
            "error     code: a?[2J?b\n          remedy: c?\nnotice    code (stale): a?[2J?b\n          remedy: c?\n"
        );
        assert_eq!([summary(&problems), summary(&problems[..1])], ["1 error, 1 warning", "1 error"]);
    }
}
