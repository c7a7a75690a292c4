//! Schemas that are shared between resources or that utoipa cannot derive.

use crate::values::MAX_LABELS;
use utoipa::openapi::{ObjectBuilder, Type};
use utoipa::{PartialSchema, ToSchema};

/// Whether a majority of voters is available, as far as this node knows. Without a quorum no stream is created,
/// placed or transferred. The node stays ready, because open streams still serve appends and reads.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only names a schema")]
pub(crate) struct Quorum(bool);

/// Why the active policy is not in effect on this node, what is used instead, and the remedy. Null if it is in effect.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only names a schema")]
pub(crate) struct WithoutEffect(Option<String>);

pub(crate) fn one_of_strings(values: &[&str]) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(values.iter().copied()))
}

pub(crate) fn always_true() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::Boolean).enum_values(Some([true]))
}

pub(crate) fn always_null() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::Null)
}

pub(crate) fn labels() -> ObjectBuilder {
    ObjectBuilder::new().additional_properties(Some(String::schema())).max_properties(Some(MAX_LABELS))
}
