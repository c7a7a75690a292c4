//! Sets of rule numbers, with one bit for each. Trailing zeros may be omitted.

pub fn add(set: &mut Vec<u8>, rule: usize) {
    if set.len() <= rule / 8 {
        set.resize(rule / 8 + 1, 0);
    }
    set[rule / 8] |= 1 << (rule % 8);
}

#[inline(always)]
pub fn byte(set: &[u8], index: usize) -> u8 {
    if index < set.len() { set[index] } else { 0 }
}
