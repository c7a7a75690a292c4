//! The fuel budget that a component declares, and the fuel of one call.
//!
//! The budget is a custom section of the component, so the digest covers it and every node reads the same one.

use crate::check::CheckError;
use headwater_node_metadata::decision::OUT_OF_FUEL;
use std::fmt;
use std::str::FromStr;
use wasmparser::{BinaryReader, BinaryReaderError};

const SECTION: &str = "headwater:fuel";
const CUSTOM_SECTION_ID: u8 = 0;
const HEADER_BYTES: usize = 8;

/// A multiple of the standard fuel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FuelBudget(u8);

impl FuelBudget {
    /// The budget of a component that declares none.
    pub const STANDARD: FuelBudget = FuelBudget(1);
    /// The default for JavaScript. Receiving a candidate with two labels takes most of its standard fuel.
    pub const JAVASCRIPT: FuelBudget = FuelBudget(16);
    /// An infinite loop among 30 candidates then runs for about 25 ms.
    const MAX: FuelBudget = FuelBudget(64);

    /// Reads the budget of a component.
    pub fn of(component: &[u8]) -> Result<FuelBudget, CheckError> {
        let Some(text) = split(component)?.1 else { return Ok(FuelBudget::STANDARD) };
        String::from_utf8_lossy(text).parse().map_err(CheckError::Malformed)
    }

    /// Returns `component` with this budget in place of its own.
    pub fn apply_to(self, component: &[u8]) -> Result<Vec<u8>, CheckError> {
        let mut bytes = split(component)?.0.concat();
        if self != FuelBudget::STANDARD {
            let content = format!("{SECTION}{self}");
            // Both lengths are below 128, so each takes one byte.
            bytes.extend([CUSTOM_SECTION_ID, 1 + content.len() as u8, SECTION.len() as u8]);
            bytes.extend(content.bytes());
        }
        Ok(bytes)
    }

    /// Multiplies an amount of standard fuel.
    pub fn scale(self, fuel: u64) -> u64 {
        fuel.saturating_mul(self.0.into())
    }

    /// The powers of two above this budget.
    pub(crate) fn larger(self) -> impl Iterator<Item = FuelBudget> {
        (1..=FuelBudget::MAX.0.ilog2()).map(|power| FuelBudget(1 << power)).filter(move |next| *next > self)
    }
}

impl FromStr for FuelBudget {
    type Err = String;

    fn from_str(text: &str) -> Result<FuelBudget, String> {
        let min = FuelBudget::STANDARD;
        let max = FuelBudget::MAX;
        let budget = text.parse().ok().map(FuelBudget).filter(|budget| (min..=max).contains(budget));
        budget.ok_or_else(|| format!("the fuel budget must be a whole number from {min} to {max}"))
    }
}

impl fmt::Display for FuelBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

type Parts<'a> = (Vec<&'a [u8]>, Option<&'a [u8]>);

/// Separates the text of the budget from the other bytes of a component.
fn split(component: &[u8]) -> Result<Parts<'_>, CheckError> {
    read_sections(component).map_err(|error| CheckError::Malformed(error.to_string()))
}

fn read_sections(component: &[u8]) -> Result<Parts<'_>, BinaryReaderError> {
    let mut reader = BinaryReader::new(component, 0);
    let mut others = vec![reader.read_bytes(HEADER_BYTES)?];
    let mut budget = None;
    while !reader.eof() {
        let start = reader.current_position();
        let id = reader.read_u8()?;
        let mut section = reader.read_reader()?;
        if id == CUSTOM_SECTION_ID && section.read_unlimited_string()? == SECTION {
            budget = Some(section.read_bytes(section.bytes_remaining())?);
        } else {
            others.push(&component[start..reader.current_position()]);
        }
    }
    Ok((others, budget))
}

/// The fuel that a call starts with.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    pub call: &'static str,
    pub fuel: u64,
    /// `None` if the amount does not depend on the budget.
    pub budget: Option<FuelBudget>,
}

impl Allowance {
    /// The budget, if a larger one would give the call more fuel.
    pub(crate) fn raisable_budget(self) -> Option<FuelBudget> {
        self.budget.filter(|budget| *budget < FuelBudget::MAX)
    }

    /// The error of a call that used it up, for logs and tools. It fits in a reason.
    pub(crate) fn exceeded(self) -> String {
        self.error("`fuel` in [package.metadata.headwater] or `headwater.fuel` in package.json")
    }

    /// The same for the replicated state, where every release must write the same text.
    pub(crate) fn exceeded_replicated(self) -> String {
        self.error("the budget with `headwater policy build --fuel`")
    }

    fn error(self, setting: &str) -> String {
        let Allowance { call, fuel, .. } = self;
        let remedy = match self.raisable_budget() {
            Some(budget) => format!(" or raise {setting} (now {budget}, at most {})", FuelBudget::MAX),
            None => String::new(),
        };
        format!("{OUT_OF_FUEL}: `{call}` needs more than {fuel}; do less work in it{remedy}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_replaces_the_previous_one() {
        let plain = crate::builtin().1;
        assert_eq!(FuelBudget::of(plain), Ok(FuelBudget::STANDARD));
        let largest = FuelBudget::MAX.apply_to(plain).unwrap();
        assert_eq!(FuelBudget::of(&largest), Ok(FuelBudget::MAX));
        assert_eq!(FuelBudget(2).apply_to(&largest), FuelBudget(2).apply_to(plain));
        assert_eq!(FuelBudget::STANDARD.apply_to(&largest).unwrap(), plain);
    }

    #[test]
    fn the_advice_fits_in_a_reason_and_the_replicated_text_is_that_of_the_releases() {
        let allowance = Allowance { call: "set-context", fuel: 800_000_000, budget: Some(FuelBudget(16)) };
        let reason = format!("the policy failed: {}", allowance.exceeded());
        assert!(reason.contains("[package.metadata.headwater]"), "{reason}");
        assert!(reason.len() <= headwater_node_metadata::decision::MAX_REASON, "{reason}");
        assert_eq!(
            allowance.exceeded_replicated(),
            "out of fuel: `set-context` needs more than 800000000; do less work in it or raise the budget with \
             `headwater policy build --fuel` (now 16, at most 64)"
        );
    }

    #[test]
    fn a_budget_is_bounded() {
        for text in ["0", "65", "1000", "-1", "1.5", ""] {
            assert!(text.parse::<FuelBudget>().unwrap_err().contains("from 1 to 64"), "{text}");
        }
        let excessive = FuelBudget(65).apply_to(crate::builtin().1).unwrap();
        let checked = crate::check(&excessive, None, 1, None, &*headwater_node_env::Env::real().clock);
        assert!(checked.unwrap_err().to_string().contains("from 1 to 64"));
    }
}
