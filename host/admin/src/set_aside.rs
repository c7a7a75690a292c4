//! Describes a node that is set aside, in the same words everywhere. Pure.

use headwater_node_admin_api::nodes::{SetAside, SetAsideGrade};
use headwater_node_metadata::health::{Grade, Health};

pub(crate) fn describe(health: Health) -> SetAside {
    SetAside {
        grade: if health.grade >= Grade::Unfit { SetAsideGrade::Unfit } else { SetAsideGrade::Doubtful },
        evidence: health.evidence.code().to_owned(),
        message: health.evidence.to_string(),
        since: health.since_ms,
    }
}

/// What the grade means for the node's streams.
pub(crate) fn effect(grade: Grade) -> &'static str {
    if grade >= Grade::Unfit { "gives up its streams" } else { "gets no new streams" }
}
