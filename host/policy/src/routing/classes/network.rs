//! The clients of a request class.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// The number of sizes that a network can have, besides that of all addresses.
pub(super) const LEVELS: usize = 4;
const V4_LENGTHS: [u8; LEVELS] = [8, 16, 24, 32];
const V6_LENGTHS: [u8; LEVELS] = [32, 48, 64, 128];
/// The level of a /24 or a /64.
const SUBNET_LEVEL: usize = 2;

/// One address, or a network of them. Peers exchange it, and `IpNet` has another encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Network {
    address: IpAddr,
    length: u8,
}

impl Network {
    pub(super) fn single(address: IpAddr) -> Network {
        Network { address, length: lengths(address)[LEVELS - 1] }
    }

    /// The /24 or /64 around it, unless it is larger than that.
    pub fn subnet(self) -> Network {
        self.at_level(SUBNET_LEVEL)
    }

    pub(super) fn is_single(self) -> bool {
        self == Network::single(self.address)
    }

    pub(super) fn is_v4(self) -> bool {
        self.address.is_ipv4()
    }

    pub(super) fn length(self) -> u8 {
        self.length
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        Network::single(address).widened(self.length) == self
    }

    /// The network of this level around it, unless it is larger than that. Level 0 is the largest.
    pub(super) fn at_level(self, level: usize) -> Network {
        self.widened(lengths(self.address)[level])
    }

    /// The smallest network that contains both, which must be of one family.
    pub(super) fn join(self, other: Network) -> Network {
        let shared = (0..LEVELS).rev().find(|level| self.at_level(*level) == other.at_level(*level));
        match shared {
            Some(level) => self.at_level(level),
            None => self.widened(0),
        }
    }

    fn widened(self, length: u8) -> Network {
        let length = length.min(self.length);
        let address = IpNet::new(self.address, length).map_or(self.address, |network| network.network());
        Network { address, length }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_single() {
            write!(f, "{}", self.address)
        } else {
            write!(f, "{}/{}", self.address, self.length)
        }
    }
}

fn lengths(address: IpAddr) -> [u8; LEVELS] {
    if address.is_ipv4() { V4_LENGTHS } else { V6_LENGTHS }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_join_into_the_smallest_network() {
        for (addresses, expected) in [
            (&["10.2.0.5", "10.2.0.5"][..], "10.2.0.5"),
            (&["10.2.0.5", "10.2.0.6"], "10.2.0.0/24"),
            (&["10.2.0.5", "10.3.0.5", "10.2.0.6"], "10.0.0.0/8"),
            (&["10.2.0.5", "192.0.2.1", "10.2.0.6"], "0.0.0.0/0"),
            (&["2001:db8::1", "2001:db8::2"], "2001:db8::/64"),
            (&["2001:db8::1", "fd00::1"], "::/0"),
        ] {
            let addresses = addresses.iter().map(|text| text.parse::<IpAddr>().unwrap());
            let joined = addresses.clone().map(Network::single).reduce(Network::join).unwrap();
            assert_eq!(joined.to_string(), expected);
            assert!(addresses.into_iter().all(|address| joined.contains(address)), "{expected}");
        }
    }
}
