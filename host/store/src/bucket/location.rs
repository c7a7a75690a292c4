//! Names the place of a bucket. The same URL means another bucket at another endpoint, or in another account.

use super::Provider;
use url::Url;

/// Spells out `url` with the variables that complete it. Opening the bucket ensures that they hold no credentials.
pub(crate) fn location(url: &Url, provider: Provider, settings: &[(String, String)]) -> String {
    // The spellings of each variable, by precedence.
    let variables: &[&[&str]] = match provider {
        Provider::S3 => &[&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]],
        Provider::Azure => &[
            &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"],
            &["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"],
        ],
        Provider::Google => &[&["GOOGLE_BASE_URL"]],
    };

    let bucket = url.host_str().unwrap_or_default();
    let mut location = format!("{}://{bucket}{}", url.scheme(), url.path().trim_end_matches('/'));
    for spellings in variables {
        if let Some(value) = spellings.iter().find_map(|name| value_of(settings, name)) {
            location.push_str(&format!(" ({value})"));
        }
    }
    location
}

fn value_of(settings: &[(String, String)], wanted: &str) -> Option<String> {
    let (_, value) = settings.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
    Some(value.trim_end().trim_end_matches('/').to_ascii_lowercase())
}
