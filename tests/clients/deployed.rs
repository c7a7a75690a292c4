//! The manual's backends and the commands as users run them: behind Traefik, whose server is replaced.

use crate::replies::check_both_clients;
use anyhow::{Context, Result};
use headwater_harness::{ports, run, tools};

async fn check(backend: &str) -> Result<()> {
    let traefik = tools::traefik()?;
    let traefik = traefik.to_str().context("invalid path")?;
    check_both_clients("replies/deployed.js", &[traefik, &ports::reserve().to_string(), backend]).await
}

#[test]
fn the_commands_keep_every_line() {
    run(check("commands"));
}

#[test]
fn fastapi_under_uvicorn_with_uvloop() {
    run(check("uvicorn"));
}

#[test]
fn django_under_gunicorn_with_threads() {
    run(check("gunicorn-threads"));
}

#[test]
fn the_guides_chat_with_opentelemetry() {
    run(check("hono"));
}

#[test]
#[ignore = "long"]
fn django_under_gunicorn_with_gevent() {
    run(check("gunicorn-gevent"));
}

#[test]
#[ignore = "long"]
fn a_celery_worker_with_threads() {
    run(check("celery-threads"));
}

#[test]
#[ignore = "long"]
fn a_celery_worker_with_processes() {
    run(check("celery-prefork"));
}

#[test]
#[ignore = "long"]
fn a_production_build_of_next_js_with_opentelemetry() {
    run(check("next"));
}
