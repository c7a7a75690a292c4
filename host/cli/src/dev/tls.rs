//! The CA and certificate of `headwater dev --tls`.
//!
//! The CA's key is never stored, so a browser or system that trusts the CA trusts only this one certificate.

use anyhow::{Context, Result};
use headwater_node_env::Env;
use headwater_node_tls::{Certificate, Files, Role};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Apple's systems reject certificates that last much longer.
const LIFETIME: Duration = DAY.saturating_mul(365);
const RENEW_BEFORE: Duration = DAY.saturating_mul(30);

/// The files that all nodes of a local cluster share.
pub(crate) struct DevCertificates {
    pub ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl DevCertificates {
    /// Reuses the files in `dir`, or replaces them if they are unusable or expire soon.
    pub(crate) fn prepare(env: &Env, dir: &Path) -> Result<DevCertificates> {
        let files = DevCertificates {
            ca: dir.join("ca.pem"),
            cert: dir.join("node.pem"),
            key: dir.join("node-key.pem"),
        };
        let now = Duration::from_millis(env.now_ms());
        let role = Role::Peer { ca: files.ca.clone(), address: Some("127.0.0.1:0".to_owned()) };
        let existing =
            Certificate::load(env, Files { cert: files.cert.clone(), key: files.key.clone(), role });
        if existing.is_ok_and(|certificate| certificate.status().expires > (now + RENEW_BEFORE).as_secs()) {
            return Ok(files);
        }
        if env.disk.read(&files.ca).is_ok() {
            note!("replacing the certificates in {}; clients must trust the new ca.pem", dir.display());
        }
        files
            .generate(env, dir, now)
            .with_context(|| format!("cannot create certificates in {}", dir.display()))?;
        Ok(files)
    }

    /// The `serve` flags that use these files on all listeners.
    pub(crate) fn flags(&self) -> [(&'static str, &Path); 5] {
        [
            ("--tls-cert", self.cert.as_path()),
            ("--tls-key", self.key.as_path()),
            ("--peer-tls-cert", self.cert.as_path()),
            ("--peer-tls-key", self.key.as_path()),
            ("--peer-tls-ca", self.ca.as_path()),
        ]
    }

    fn generate(&self, env: &Env, dir: &Path, now: Duration) -> Result<()> {
        let params = |name: String, hosts: &[&str]| {
            let mut params =
                CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>())?;
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_before = date_time_ymd(1970, 1, 1) + now - DAY;
            params.not_after = params.not_before + DAY + LIFETIME;
            anyhow::Ok(params)
        };
        // A trust store may hold the CAs of several clusters, and finds them by name.
        let mut ca = params(format!("Headwater development CA {:016x}", env.entropy.u64()), &[])?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;

        let mut node = params("localhost".to_owned(), &["localhost", "127.0.0.1", "::1"])?;
        node.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        node.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;

        env.disk.create_dir_all(dir)?;
        env.disk.write_secret(&self.key, key.serialize_pem().as_bytes())?;
        env.disk.write_atomic(&self.cert, node.signed_by(&key, &ca)?.pem().as_bytes())?;
        Ok(env.disk.write_atomic(&self.ca, ca.pem().as_bytes())?)
    }
}
