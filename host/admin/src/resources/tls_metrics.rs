//! The metrics of the node's TLS certificates.

use super::metrics::Text;
use headwater_node_tls::{Certificate, CertificateStatus};
use std::sync::Arc;

type Value = fn(&CertificateStatus) -> u64;

const FAMILIES: [(&str, &str, Value); 5] = [
    ("expiry_timestamp_seconds", "When the certificate in use expires.", |it| it.expires),
    ("reload_failing", "1 while the files are unusable and an earlier version is in use.", |it| {
        it.reload_failing.into()
    }),
    ("reloads_total", "Times that changed files were loaded.", |it| it.reloads),
    ("handshake_failures_total", "Failed TLS handshakes.", |it| it.handshake_failures),
    ("plaintext_connections_total", "Incoming connections without TLS.", |it| it.plaintext_connections),
];

pub(super) fn write(text: &mut Text, certificates: &[Arc<Certificate>]) {
    if certificates.is_empty() {
        return;
    }
    let statuses = certificates.iter().map(|certificate| certificate.status());
    let statuses: Vec<_> = statuses.map(|status| (format!("role=\"{}\"", status.role), status)).collect();
    for (name, help, value) in FAMILIES {
        let series: Vec<_> =
            statuses.iter().map(|(labels, status)| (labels.as_str(), value(status))).collect();
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        text.family(&format!("headwater_tls_{name}"), help, kind, &series);
    }
}
