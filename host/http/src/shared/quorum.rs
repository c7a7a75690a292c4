//! Fails requests early while there is no quorum, and tells clients which voters are unreachable.

use crate::body::Body;
use crate::error::{Problem, RETRY_AFTER, no_quorum_header};
use crate::shared::Shared;
use headwater_node_protocol::headers::names;
use headwater_node_stream::log::unless_no_quorum;
use http::{Response, StatusCode};
use std::time::Duration;

/// How long a step waits for a lost quorum to return.
const GRACE: Duration = Duration::from_secs(3);

impl Shared {
    /// Like [`Shared::with_deadline`], for a step that cannot succeed without a quorum.
    pub(crate) fn with_quorum<'a, T: Send>(
        &'a self,
        deadline: Duration,
        step: impl Future<Output = T> + Send + 'a,
    ) -> impl Future<Output = Result<T, Problem>> + Send + 'a {
        let step = Box::pin(step);
        async move {
            let step = unless_no_quorum(&*self.log, &self.env, GRACE, step);
            let result = self.with_deadline(deadline, step).await?;
            result.map_err(|error| Problem::unavailable(error.to_string(), RETRY_AFTER))
        }
    }

    /// Names the unreachable voters in a 503, and in a redirect because its target may be one of them. Also
    /// names a full store.
    pub(crate) fn report_outage(&self, result: &mut Result<Response<Body>, Problem>) {
        match result {
            Ok(response) if response.status() == StatusCode::TEMPORARY_REDIRECT => {
                let value = self.log.no_quorum().map(|error| no_quorum_header(&error));
                response.headers_mut().extend(value.map(|value| (names::NO_QUORUM, value)));
            }
            Ok(_) => {}
            Err(problem) => {
                problem.add_store_condition(|| self.is_store_full());
                if let Some(error) = self.log.no_quorum() {
                    problem.add_no_quorum(&error);
                }
            }
        }
    }
}
