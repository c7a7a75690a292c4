//! Reads certificates and keys from PEM files. Errors never quote a file, which may hold a key.

use anyhow::{Context, Result, anyhow, ensure};
use encoding_rs::UTF_8;
use headwater_node_env::Env;
use std::path::{Path, PathBuf};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The contents of a PEM file.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PemFile {
    path: PathBuf,
    text: String,
}

impl PemFile {
    /// Reads a file. Blocks.
    pub(crate) fn read(env: &Env, path: &Path) -> Result<PemFile> {
        let bytes = env.disk.read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let (text, ..) = UTF_8.decode(&bytes);

        // The parser would skip a section that is indented or that `cat` joined to the previous line.
        let text = text.replace("-----BEGIN ", "\n-----BEGIN ");
        let text = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
        Ok(PemFile { path: path.to_owned(), text })
    }

    /// The path, for messages.
    pub(crate) fn name(&self) -> std::path::Display<'_> {
        self.path.display()
    }

    /// All certificates, of which there is at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(self.text.as_bytes()).collect();
        let certificates = certificates.map_err(|_| self.malformed())?;
        ensure!(
            !certificates.is_empty(),
            "{} contains no certificate: expected PEM with `BEGIN CERTIFICATE`",
            self.name()
        );
        Ok(certificates)
    }

    /// The first private key.
    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>> {
        ensure!(
            !self.text.contains("BEGIN ENCRYPTED") && !self.text.contains("4,ENCRYPTED"),
            "the key in {} is encrypted: remove its passphrase with `openssl pkey`",
            self.name()
        );
        PrivateKeyDer::from_pem_slice(self.text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound => {
                anyhow!("{} contains no private key: expected PEM with `BEGIN PRIVATE KEY`", self.name())
            }
            _ => self.malformed(),
        })
    }

    fn malformed(&self) -> anyhow::Error {
        anyhow!("{} is not valid PEM: check that it is complete and has its line breaks", self.name())
    }
}
