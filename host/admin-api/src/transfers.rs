//! `/admin/transfer`.

use crate::query::unknown_parameter;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use url::form_urlencoded;
use utoipa::{IntoParams, ToSchema};

/// Transfers a stream to another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Stream name, with its leading slash.
    pub stream: String,
    /// Target node.
    pub to: u64,
    /// Transfer the stream even if the policy forbids the target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[schema(default = false)]
    pub force: bool,
}

/// A query that names one stream.
#[derive(Clone, Debug, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StreamQuery {
    /// Stream name, with its leading slash.
    pub stream: String,
}

impl FromStr for StreamQuery {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut stream = None;
        for (key, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*key {
                "stream" => stream = Some(value.into_owned()),
                other => return Err(unknown_parameter(other)),
            }
        }
        Ok(Self { stream: stream.ok_or("missing query parameter: add ?stream=/NAME")? })
    }
}

impl fmt::Display for StreamQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &form_urlencoded::Serializer::new(String::new()).append_pair("stream", &self.stream).finish(),
        )
    }
}
