//! Turns a backend error into one line with its root cause and, if known, the remedy.

use crate::bucket::{PROFILE_REMEDY, Provider, azure, google};
use crate::redact;
use std::error::Error;

pub(crate) const NETWORK_REMEDY: &str = "check AWS_ENDPOINT, AWS_REGION and the network path to the store";

/// Message fragments and their remedy. The first match wins, so specific causes come first.
pub(crate) type Remedies = &'static [(&'static [&'static str], &'static str)];

/// For S3 and file stores.
const REMEDIES: Remedies = &[
    (&["QuotaExceeded", "StorageFull"], "delete or trim streams, or give the store more space"),
    (&["NoSuchBucket", "InvalidBucketName"], "create the bucket, or correct its name in the store URL"),
    (&["InvalidAccessKeyId"], "check AWS_ACCESS_KEY_ID, and AWS_ENDPOINT if the store is not Amazon S3"),
    (&["SignatureDoesNotMatch"], "check AWS_SECRET_ACCESS_KEY"),
    (&["ExpiredToken", "InvalidToken"], "renew or unset AWS_SESSION_TOKEN"),
    (&["RequestTimeTooSkewed"], "synchronize the clock of this machine"),
    (
        &["AuthorizationHeaderMalformed", "InvalidRegion", "LocationConstraint", "redirect without LOCATION"],
        "set AWS_REGION to the region of the bucket",
    ),
    (
        &["SecondLevelDomainForbidden", "PathStyleDomainForbidden"],
        "set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true and include the bucket in the host of AWS_ENDPOINT",
    ),
    (&["InvalidIdentityToken", "WebIdentity"], "check AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE"),
    (&["?session"], "check AWS_REGION, the name of the bucket and the s3express:CreateSession permission"),
    (&["conditional put is disabled"], "unset AWS_CONDITIONAL_PUT"),
    (
        &["invalid peer certificate", "No CA certificates"],
        "check the host in AWS_ENDPOINT, or set SSL_CERT_FILE to the store's CA certificate",
    ),
    (
        &["corrupt message"],
        "if the store has no TLS, use http:// in AWS_ENDPOINT and set AWS_ALLOW_HTTP=true",
    ),
    (&["HTTP request to an HTTPS server"], "use https:// in AWS_ENDPOINT"),
    (&["error sending request"], NETWORK_REMEDY),
    (
        &["kms:GenerateDataKey", "kms:Decrypt", "KMS."],
        "check AWS_SSE_KMS_KEY_ID, and that the credentials have kms:GenerateDataKey and kms:Decrypt on that key",
    ),
    (
        &["x-amz-server-side-encryption"],
        "check AWS_SERVER_SIDE_ENCRYPTION and AWS_SSE_KMS_KEY_ID against the encryption that the bucket demands",
    ),
    (&["status code: 501"], "the store must support conditional puts (If-None-Match) and ListObjectsV2"),
    (
        &["AccessDenied", "status code: 401", "status code: 403"],
        "the credentials need s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket. If the bucket demands \
         SSE-KMS, also set AWS_SERVER_SIDE_ENCRYPTION=aws:kms and AWS_SSE_KMS_KEY_ID",
    ),
    (
        &["API port", "status code: 405", "invalid list response", "ETag Header missing"],
        "check that AWS_ENDPOINT is the S3 API and not a web console",
    ),
    (
        &["Permission denied (os error", "Read-only file system"],
        "this user needs read and write access to the store directory",
    ),
];

/// Describes an error of S3 or a file system.
pub(crate) fn describe(error: &dyn Error) -> String {
    describe_for(Provider::S3, error)
}

/// A library's own message omits causes such as a refused connection.
pub(crate) fn causes(error: &dyn Error) -> String {
    let mut message = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = cause.to_string();
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    message
}

pub(crate) fn describe_for(provider: Provider, error: &dyn Error) -> String {
    let message = causes(error);
    let message = summarize_xml(&message).unwrap_or(message).replace(char::is_control, " ");
    let message = message.trim_end_matches([' ', ':', '.']);
    let remedy = match provider {
        Provider::S3 => remedy(message),
        Provider::Azure => look_up(azure::REMEDIES, message),
        Provider::Google => look_up(google::REMEDIES, message),
    };
    // The library quotes the URLs of credential services and proxies.
    let message = redact::urls_in(message);
    match remedy {
        Some(remedy) => format!("{message}; {remedy}"),
        None => message,
    }
}

fn remedy(message: &str) -> Option<String> {
    let has_any = |fragments: &[&str]| fragments.iter().any(|fragment| message.contains(fragment));
    // The instance metadata service is the last source of credentials.
    if has_any(&["/latest/api/token", "/latest/meta-data/"]) {
        return Some(format!(
            "no credentials found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY ({PROFILE_REMEDY})"
        ));
    }
    if message.contains("?delete") && has_any(&["status code: 403", "status code: 500", "status code: 501"]) {
        return Some("check the s3:DeleteObject permission, or set AWS_DISABLE_BULK_DELETE=true".into());
    }
    look_up(REMEDIES, message)
}

fn look_up(remedies: Remedies, message: &str) -> Option<String> {
    let found = remedies.iter().find(|(fragments, _)| fragments.iter().any(|it| message.contains(it)));
    found.map(|(_, remedy)| (*remedy).to_owned())
}

/// Reduces an error document to its code and message. Other elements can echo a token or a signature.
fn summarize_xml(message: &str) -> Option<String> {
    let (context, document) = message.split_at(message.find("<?xml").or_else(|| message.find("<Error"))?);
    let detail = xml_element(document, "Message").unwrap_or_default().replace("&#39;", "'");
    Some(format!("{context}{}: {detail}", xml_element(document, "Code")?))
}

/// The text of the first element with this name.
pub(crate) fn xml_element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_document_is_reduced_to_its_cause() {
        let error = std::io::Error::other(
            "400: <?xml version=\"1.0\"?>\n<Error><Code>ExpiredToken</Code><Message>Too\nold.</Message>\
             <Token-0>secret</Token-0></Error>",
        );
        assert_eq!(describe(&error), "400: ExpiredToken: Too old; renew or unset AWS_SESSION_TOKEN");
    }

    #[test]
    fn errors_that_encryption_can_cause_name_its_variables() {
        for (error, expected) in [
            ("AccessDenied: explicit deny in a resource-based policy", "AWS_SERVER_SIDE_ENCRYPTION=aws:kms"),
            ("InvalidRequest: x-amz-server-side-encryption is required", "check AWS_SERVER_SIDE_ENCRYPTION"),
            ("AccessDenied: not authorized to perform: kms:Decrypt", "on that key"),
            ("KMS.NotFoundException: Invalid keyId", "on that key"),
        ] {
            let described = describe(&std::io::Error::other(error));
            assert!(described.contains(expected) && described.contains("AWS_SSE_KMS_KEY_ID"), "{described}");
        }
    }
}
