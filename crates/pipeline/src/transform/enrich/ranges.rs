//! Ranges of IP addresses, and an index that finds the narrowest one around an address.
//!
//! Addresses are numbers of 128 bits, and IPv4 is mapped into `::ffff:0:0/96`.

use model::Network;
use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// The row of addresses that no range has.
const NO_ROW: u32 = u32::MAX;

/// The first and the last address of a range.
pub(super) type AddressBounds = (u128, u128);

pub(super) fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Parses the address in an event, which may have a port or brackets.
pub(super) fn parse_address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok().or_else(|| text.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
}

/// Parses a text of a list that begins with an address. The zeros in `045.148.010.000` are padding, and not octal.
fn parse_zero_padded<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().or_else(|| {
        let (address, rest) = text.split_at(text.find(['/', ':']).unwrap_or(text.len()));
        let octet = |part: &str| part.parse::<u8>().ok().filter(|_| part.len() <= 3 && !part.starts_with('+'));
        let octets: Vec<u8> = address.split('.').map(octet).collect::<Option<_>>()?;
        format!("{}{rest}", Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?)).parse().ok()
    })
}

/// Parses an address, perhaps with a port, a network, or `FIRST-LAST`.
pub(super) fn parse_bounds(text: &str) -> Option<AddressBounds> {
    if let Some((first, last)) = text.split_once('-') {
        return parse_endpoints(first.trim(), last.trim());
    }
    let Some(network) = parse_zero_padded::<Network>(text) else {
        let address = to_bits(parse_zero_padded::<SocketAddr>(text)?.ip());
        return Some((address, address));
    };
    let (address, length) = network.parts();
    let length = if address.is_ipv4() { 96 + length } else { length };
    let host_mask = u128::MAX.checked_shr(u32::from(length)).unwrap_or(0);
    Some((to_bits(address) & !host_mask, to_bits(address) | host_mask))
}

/// Parses two addresses, or two integers. Integers are IPv4 if both fit into 32 bits.
pub(super) fn parse_endpoints(first: &str, last: &str) -> Option<AddressBounds> {
    let (first, last) = if let (Ok(first), Ok(last)) = (first.parse::<u32>(), last.parse::<u32>()) {
        (to_bits(Ipv4Addr::from_bits(first).into()), to_bits(Ipv4Addr::from_bits(last).into()))
    } else if let (Ok(first), Ok(last)) = (first.parse::<u128>(), last.parse::<u128>()) {
        (first, last)
    } else {
        let first = parse_zero_padded::<IpAddr>(first)?;
        let last = parse_zero_padded::<IpAddr>(last)?;
        (first.is_ipv4() == last.is_ipv4()).then_some((to_bits(first), to_bits(last)))?
    };
    (first <= last).then_some((first, last))
}

/// A range of a list.
pub(super) struct AddressRange {
    pub(super) bounds: AddressBounds,
    /// Its position in the list. Of equal ranges the first one counts.
    pub(super) position: u32,
    pub(super) row: u32,
}

/// The address space, cut wherever the row changes. A cut takes 20 bytes.
#[derive(Debug, Default)]
pub(super) struct RangeIndex {
    starts: Vec<u128>,
    rows: Vec<u32>,
}

impl RangeIndex {
    /// Of two ranges that overlap without one containing the other, the one that begins later counts.
    pub(super) fn new(mut ranges: Vec<AddressRange>) -> Self {
        ranges.sort_unstable_by_key(|range| (range.bounds.0, Reverse(range.bounds.1), range.position));
        ranges.dedup_by_key(|range| range.bounds);
        // `open` has the last address and the row of each range that has begun, the innermost last.
        let mut index = Self::default();
        let mut open = Vec::new();
        for AddressRange { bounds: (first, last), row, .. } in ranges {
            index.close_before(first, &mut open);
            index.add_boundary(first, row);
            open.push((last, row));
        }
        index.close_before(u128::MAX, &mut open);
        index.starts.shrink_to_fit();
        index.rows.shrink_to_fit();
        index
    }

    fn close_before(&mut self, address: u128, open: &mut Vec<(u128, u32)>) {
        while let Some((last, _)) = open.last().copied().filter(|(last, _)| *last < address) {
            while open.last().is_some_and(|(end, _)| *end <= last) {
                open.pop();
            }
            self.add_boundary(last + 1, open.last().map_or(NO_ROW, |(_, row)| *row));
        }
    }

    fn add_boundary(&mut self, start: u128, row: u32) {
        if self.starts.last() == Some(&start) {
            self.starts.pop();
            self.rows.pop();
        }
        if self.rows.last().copied().unwrap_or(NO_ROW) != row {
            self.starts.push(start);
            self.rows.push(row);
        }
    }

    pub(super) fn find(&self, address: u128) -> Option<u32> {
        let index = self.starts.partition_point(|start| *start <= address).checked_sub(1)?;
        Some(self.rows[index]).filter(|row| *row != NO_ROW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn ip_range_index_agrees_with_linear_search(
            spans in proptest::collection::vec((0..40_u128, 0..12_u128), 0..16),
        ) {
            let range = |position: u32| {
                let (first, length) = spans[position as usize];
                AddressRange { bounds: (first, first + length), position, row: position }
            };
            let ranges = || (0..spans.len() as u32).map(range);
            let index = RangeIndex::new(ranges().collect());
            for address in 0..55 {
                let containing = ranges().filter(|candidate| (candidate.bounds.0..=candidate.bounds.1).contains(&address));
                let best = containing.min_by_key(|candidate| (Reverse(candidate.bounds.0), candidate.bounds.1, candidate.position));
                prop_assert_eq!(index.find(address), best.map(|candidate| candidate.row));
            }
        }
    }
}
