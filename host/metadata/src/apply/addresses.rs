//! `Advertise`.

use super::{Apply, CommandResult, Done};
use crate::addresses::{Addresses, MAX_ADDRESS, MAX_ADDRESS_NAME, MAX_ADDRESSES};
use crate::command::{Answer, Rejection};
use std::collections::BTreeMap;

impl Apply<'_> {
    pub(super) fn advertise(&mut self, addresses: &BTreeMap<String, String>) -> CommandResult {
        if addresses.len() > MAX_ADDRESSES
            || addresses.iter().any(|(name, url)| name.len() > MAX_ADDRESS_NAME || url.len() > MAX_ADDRESS)
        {
            return Err(Rejection::TooLarge("named addresses".to_owned()));
        }
        if self.state.addresses(self.by.node) == Some(addresses) {
            return Ok(Done::Redundant(Answer::Done));
        }
        self.state.addresses.insert(self.by.node, Addresses(addresses.clone()));
        Ok(Done::Applied(Answer::Done))
    }
}
