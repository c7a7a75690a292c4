//! Slow links, DNS and TLS.

mod distance;
mod dns;
mod tls;
