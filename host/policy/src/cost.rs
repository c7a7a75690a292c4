//! Measures what a placement costs, including the configuration that each fresh instance loads.

use crate::context;
use crate::engine::Limits;
use crate::fault::Fault;
use crate::placement::{self, PlaceInput};
use crate::program::Program;
use crate::time_budget::Timing;
use crate::validation;
use headwater_node_env::Clock;
use headwater_node_metadata::Needs;
use headwater_node_metadata::decision::Trigger;
use std::time::Duration;

/// The median of this many placements is not affected by a cold start.
const SAMPLES: usize = 15;

/// The cost of a policy with one configuration.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Cost {
    /// The fuel that `load` uses before every placement.
    pub load_fuel: u64,
    /// The fuel that `load` may use.
    pub load_limit: u64,
    /// The CPU time to name a new stream's group and place it, on this machine.
    pub time: Duration,
}

impl Cost {
    /// An upper bound for the whole cluster, because every node applies every placement in turn.
    pub fn placements_per_second(&self) -> u64 {
        self.time.as_secs_f64().recip().round() as u64
    }
}

/// Places a new stream on one of `nodes` nodes, repeatedly.
pub(crate) fn measure(
    program: &Program,
    nodes: usize,
    needs: Needs,
    clock: &dyn Clock,
) -> Result<Cost, Fault> {
    let limits = Limits::STANDARD;
    let mut store = program.linked().store("place", limits.memory, limits.place_fuel(nodes));
    let (_, load_fuel) = program.instantiate_metered(&mut store)?;
    drop(store);

    // Equal nodes and a short name.
    let variant = 0;
    let trigger = Trigger::FirstUse;
    let (subject, candidates) = validation::case(nodes.max(1), variant, needs);
    let place = || {
        let group = context::group(program, limits, &subject.name)?;
        let context = validation::context_of(program.inputs(), group, &candidates, trigger, variant);
        let input = PlaceInput {
            subject: &subject,
            candidates: &candidates,
            previous: None,
            trigger,
            context: Some(&context),
        };
        placement::place(program, limits, input)
    };
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let (result, timing) = Timing::of(clock, place);
        result?;
        times.push(timing.cpu);
    }
    times.sort_unstable();
    Ok(Cost { load_fuel, load_limit: program.load_allowance().fuel, time: times[SAMPLES / 2] })
}
