//! Metrics of the node's TLS certificates.

use super::Scrape;
use headwater_node_tls::{Certificate, CertificateStatus};
use std::sync::Arc;

type Value = fn(&CertificateStatus) -> u64;

const FAMILIES: [(&str, &str, Value); 5] = [
    ("expiry_timestamp_seconds", "When the certificate in use expires.", |it| it.expires),
    (
        "reload_failing",
        "1 while the certificate files are unusable and an earlier version is in use.",
        |it| it.reload_failing.into(),
    ),
    ("reloads_total", "Times that changed certificate files were loaded.", |it| it.reloads),
    ("handshake_failures_total", "Failed TLS handshakes.", |it| it.handshake_failures),
    ("plaintext_connections_total", "Incoming connections without TLS.", |it| it.plaintext_connections),
];

pub(crate) fn collect(scrape: &mut Scrape, certificates: &[Arc<Certificate>]) {
    let statuses: Vec<_> = certificates.iter().map(|certificate| certificate.status()).collect();
    for (name, help, value) in FAMILIES {
        let name = format!("headwater_tls_{name}");
        let mut series =
            if name.ends_with("_total") { scrape.counter(&name, help) } else { scrape.gauge(&name, help) };
        for status in &statuses {
            series.add(&[("role", status.role)], value(status));
        }
    }
}
