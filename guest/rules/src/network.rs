//! Client networks as key ranges. A key is the IP version followed by the address.

use crate::document::{Result, Value};
use crate::ranges::Range;
use std::net::IpAddr;

/// The key of an unknown address, which is in no network.
pub const UNKNOWN: &[u8] = &[];

/// Calls `read` with the key of an address.
pub fn with_key<R>(address: Option<IpAddr>, read: impl FnOnce(&[u8]) -> R) -> R {
    match address.map(|address| address.to_canonical()) {
        None => read(UNKNOWN),
        Some(IpAddr::V4(address)) => {
            let [a, b, c, d] = address.octets();
            read(&[4, a, b, c, d])
        }
        Some(IpAddr::V6(address)) => {
            let mut key = [6; 17];
            key[1..].copy_from_slice(&address.octets());
            read(&key)
        }
    }
}

/// The key of the first address after a network. After the last address, it is in no network.
pub fn first_after(network: &Range) -> Vec<u8> {
    let mut key = network.end[..network.start.len()].to_vec();
    for byte in key.iter_mut().rev() {
        *byte = byte.wrapping_add(1);
        if *byte != 0 {
            break;
        }
    }
    key
}

/// Parses a network in CIDR notation, or a single address.
pub fn parse(value: Value) -> Result<Range> {
    let text = value.string()?;
    let invalid = |cause: &str| value.error(&format!("invalid network \"{text}\": {cause}"));
    let (address, length) =
        text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
    let address: IpAddr =
        address.parse().map_err(|_| invalid("expected a form like 10.0.0.0/8 or fd00::/8"))?;
    if address != address.to_canonical() {
        return Err(invalid("write an IPv4-mapped address as IPv4"));
    }
    let bits: usize = if address.is_ipv4() { 32 } else { 128 };
    let length = length.map_or(Some(bits), |length| length.parse().ok()).filter(|length| *length <= bits);
    let length = length.ok_or_else(|| invalid(&format!("the prefix length must be from 0 to {bits}")))?;
    let start = with_key(Some(address), <[u8]>::to_vec);
    let mut end = start.clone();
    for bit in length..bits {
        let (byte, mask) = (&mut end[1 + bit / 8], 0x80 >> (bit % 8));
        if *byte & mask != 0 {
            return Err(invalid("host bits are set; use the network's first address"));
        }
        *byte |= mask;
    }
    // The first key after the last address.
    end.push(0);
    Ok(start..end)
}
