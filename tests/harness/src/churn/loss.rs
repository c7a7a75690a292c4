//! Checks a cluster that was restored without its last seconds.

use super::{Churn, Knowledge, Shared};
use crate::eventually;
use crate::http::Response;
use crate::node::held;
use anyhow::{Result, ensure};
use std::time::Duration;

impl Churn {
    /// Like [`Churn::verify`], but a stream that `is_named` may have lost its append, and any change may be lost
    /// within one `window` of time. No offset of a lost append may be issued again.
    pub async fn verify_with_loss(
        &mut self,
        base: &str,
        is_named: impl Fn(&str) -> bool,
        window: Duration,
    ) -> Result<()> {
        self.finish().await?;
        let (streams, mut unnamed, mut appends) = (held(&self.shared.streams).clone(), Vec::new(), 0);
        for (name, known) in &streams {
            let Some(content) = &known.content else { continue };
            let url = format!("{base}{name}");
            let response = self.shared.definite("GET", &url, "").await?;
            let found = if response.status == 404 { None } else { Some(response.expect(200)?.text()) };
            let kept = found.as_deref().unwrap_or_default();
            ensure!(known.sent.starts_with(kept), "{name} has bytes that were never written: {kept}");
            if found.is_none() && known.delete_sent {
                continue;
            }
            let is_short = kept.len() < content.len();
            let lost = [("PUT", found.is_none()), ("POST", is_short && !is_named(name)), ("DELETE", true)];
            let lost = lost
                .into_iter()
                .filter_map(|(method, is_lost)| known.changes.get(method).filter(|_| is_lost));
            unnamed.extend(lost.map(|change| (name, change)));
            if is_short {
                self.shared.check_offset(&url, known, kept).await?;
                appends += 1;
            }
        }
        let first = unnamed.iter().min_by_key(|(_, change)| change.acknowledged);
        let last = unnamed.iter().max_by_key(|(_, change)| change.sent);
        if let Some(((early, first), (late, last))) = first.zip(last) {
            let span = last.sent.saturating_duration_since(first.acknowledged);
            ensure!(span <= window, "lost and not named: changes of {early} and {late}, {span:?} apart");
        }
        println!("churn: {appends} streams lost bytes, {} lost changes were not named", unnamed.len());
        let violations = held(&self.shared.violations);
        ensure!(violations.is_empty(), "{}", violations.join("\n"));
        Ok(())
    }
}

impl Shared {
    /// Writes other bytes in place of a lost append. Its offset must not lead to them.
    async fn check_offset(&self, url: &str, known: &Knowledge, kept: &str) -> Result<()> {
        let Some(offset) = known.changes.get("POST").and_then(|change| change.offset.as_ref()) else {
            return Ok(());
        };
        self.definite("PUT", url, "").await?;
        self.definite("POST", url, &"?".repeat(known.sent.len() - kept.len())).await?.expect(204)?;
        let read = self.definite("GET", &format!("{url}?offset={offset}"), "").await?;
        ensure!(read.status.is_client_error(), "an offset was issued again: {}", read.describe());
        Ok(())
    }

    async fn definite(&self, method: &str, url: &str, body: &str) -> Result<Response> {
        eventually(&format!("{method} {url}"), || async {
            let request = self.client.request(method, url).content_type("text/plain");
            let response = request.body(body.to_owned()).follow().await?;
            ensure!(!response.status.is_server_error(), "{}", response.describe());
            Ok(response)
        })
        .await
    }
}
