//! Verifies a server's certificate, and explains why a handshake failed.

use crate::{Error, ErrorKind};
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{self, CertificateError, DigitallySignedStruct, SignatureScheme};

/// Accepts a chain to a trusted CA or, as curl does, a certificate that is itself trusted.
///
/// `openssl req -x509` marks its certificates as CAs, and webpki rejects a server that presents one.
#[derive(Debug)]
pub struct Verifier {
    pub chains: Arc<dyn ServerCertVerifier>,
    pub trusted: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.chains.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // webpki reports either error only for a certificate within its validity period.
            Err(rustls::Error::InvalidCertificate(error))
                if (error == CertificateError::UnknownIssuer || is_ca(&error))
                    && self.trusted.iter().any(|trusted| trusted.as_ref() == certificate.as_ref()) =>
            {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

fn webpki_error(error: &CertificateError) -> Option<&webpki::Error> {
    if let CertificateError::Other(other) = error { other.0.downcast_ref() } else { None }
}

fn is_ca(error: &CertificateError) -> bool {
    matches!(webpki_error(error), Some(webpki::Error::CaUsedAsEndEntity))
}

/// The cause of a failed handshake, with its remedy.
pub fn explain_tls(cause: &rustls::Error) -> Error {
    let remedy = match cause {
        rustls::Error::InvalidCertificate(error) => {
            let (kind, explanation) = explain_certificate(error);
            return Error::new(kind, format!("invalid peer certificate: {explanation}"));
        }
        rustls::Error::InvalidMessage(_) => "if the server does not use TLS, use http://",
        _ => "check the server's TLS settings",
    };
    Error::new(ErrorKind::Tls, cause.to_string()).hint(remedy)
}

fn explain_certificate(error: &CertificateError) -> (ErrorKind, String) {
    use CertificateError::*;
    let untrusted = |text: &str| (ErrorKind::UntrustedCertificate, text.to_owned());

    let explanation = match error {
        UnknownIssuer => {
            return untrusted("no trusted CA issued it, or the server omits an intermediate; trust its CA");
        }
        BadSignature => {
            return untrusted("a trusted CA has its issuer's name but another key; trust the current CA");
        }
        _ if is_ca(error) => {
            return untrusted(
                "it is a CA certificate (CA:TRUE) and is not itself trusted; trust that same certificate, or \
                 reissue it with basicConstraints=CA:FALSE",
            );
        }
        NotValidForNameContext { expected, presented } if presented.is_empty() => {
            let kind = if matches!(expected, ServerName::IpAddress(_)) { "IP" } else { "DNS" };
            let host = expected.to_str();
            format!(
                "it has no subjectAltName, and its CN is not used; reissue it with subjectAltName={kind}:{host}"
            )
        }
        NotValidForName | NotValidForNameContext { .. } => {
            format!("{error}; use a name that it lists, or add this one to its subjectAltName")
        }
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } => {
            format!("{error}; renew the certificate, or correct this machine's clock")
        }
        _ if matches!(webpki_error(error), Some(webpki::Error::UnsupportedCertVersion)) => {
            "it is not X.509 version 3; reissue it with a subjectAltName".to_owned()
        }
        InvalidPurpose | InvalidPurposeContext { .. } => {
            format!("{error}; reissue it with extendedKeyUsage=serverAuth")
        }
        // The verifiers of other platforms report an untrusted CA this way.
        Other(other) => return untrusted(&format!("{other}; check the certificate and the trusted CAs")),
        _ => format!("{error}; reissue the server's certificate"),
    };
    (ErrorKind::Tls, explanation)
}
