//! `headwater erasure`.

use crate::client::{AdminFlags, decode};
use crate::output::{out, print_json};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::erasure::{Erasure, ErasureRequest};
use headwater_node_env::Env;
use std::time::{Duration, UNIX_EPOCH};

const PATH: &str = "/admin/erasure";

#[derive(Args, Clone, Debug)]
pub(crate) struct ErasureArgs {
    /// Set the deadline, from 24h to 365d. A longer one copies less live data.
    #[arg(long, value_name = "TIME")]
    deadline: Option<String>,
    #[command(flatten)]
    admin: AdminFlags,
}

pub(crate) async fn run(ErasureArgs { deadline, admin }: ErasureArgs, env: Env) -> anyhow::Result<Exit> {
    let client = admin.client(env)?;
    let body = match deadline {
        Some(deadline) => {
            let mut request = ErasureRequest::default();
            request.deadline = deadline;
            client.submit(PATH, &request).await?
        }
        None => client.get(PATH).await?,
    };

    let erasure: Erasure = decode(&body)?;
    if admin.json {
        print_json(&body);
        return Ok(Exit::Done);
    }

    out!("deleted data is erased within {}", show_deadline(erasure.deadline_seconds));
    match erasure.erased_before_ms {
        Some(ms) => {
            let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms));
            out!("everything that was deleted before {time} is erased");
        }
        None => out!("no erasure has been recorded yet"),
    }
    Ok(Exit::Done)
}

/// Avoids the months of `humantime`, which are not whole days.
fn show_deadline(seconds: u64) -> String {
    match seconds / 86_400 {
        days @ 2.. if seconds.is_multiple_of(86_400) => format!("{days} days"),
        _ => format!("{} hours", seconds as f64 / 3_600.0),
    }
}
