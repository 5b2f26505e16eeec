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
pub(super) type Bounds = (u128, u128);

pub(super) fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Parses the address in an event, which may have a port or brackets.
pub(super) fn address(text: &str) -> Option<IpAddr> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    bare.parse().ok().or_else(|| text.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
}

/// Parses a text of a list that begins with an address. The zeros in `045.148.010.000` are padding, and not octal.
fn padded<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().or_else(|| {
        let (address, rest) = text.split_at(text.find(['/', ':']).unwrap_or(text.len()));
        let octet = |part: &str| part.parse::<u8>().ok().filter(|_| part.len() <= 3 && !part.starts_with('+'));
        let octets: Vec<u8> = address.split('.').map(octet).collect::<Option<_>>()?;
        format!("{}{rest}", Ipv4Addr::from(<[u8; 4]>::try_from(octets).ok()?)).parse().ok()
    })
}

/// Parses an address, perhaps with a port, a network, or `FIRST-LAST`.
pub(super) fn bounds(text: &str) -> Option<Bounds> {
    if let Some((first, last)) = text.split_once('-') {
        return between(first.trim(), last.trim());
    }
    let Some(network) = padded::<Network>(text) else {
        let address = bits(padded::<SocketAddr>(text)?.ip());
        return Some((address, address));
    };
    let (address, length) = network.parts();
    let length = if address.is_ipv4() { 96 + length } else { length };
    let hosts = u128::MAX.checked_shr(u32::from(length)).unwrap_or(0);
    Some((bits(address) & !hosts, bits(address) | hosts))
}

/// Parses two addresses, or two integers. Integers are IPv4 if both fit into 32 bits.
pub(super) fn between(first: &str, last: &str) -> Option<Bounds> {
    let (first, last) = if let (Ok(first), Ok(last)) = (first.parse::<u32>(), last.parse::<u32>()) {
        (bits(Ipv4Addr::from_bits(first).into()), bits(Ipv4Addr::from_bits(last).into()))
    } else if let (Ok(first), Ok(last)) = (first.parse::<u128>(), last.parse::<u128>()) {
        (first, last)
    } else {
        let first = padded::<IpAddr>(first)?;
        let last = padded::<IpAddr>(last)?;
        (first.is_ipv4() == last.is_ipv4()).then_some((bits(first), bits(last)))?
    };
    (first <= last).then_some((first, last))
}

/// A range of a list.
pub(super) struct Range {
    pub(super) bounds: Bounds,
    /// Its position in the list. Of equal ranges the first one counts.
    pub(super) place: u32,
    pub(super) row: u32,
}

/// The address space, cut wherever the row changes. A cut takes 20 bytes.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    starts: Vec<u128>,
    rows: Vec<u32>,
}

impl Ranges {
    /// Of two ranges that overlap without one containing the other, the one that begins later counts.
    pub(super) fn new(mut ranges: Vec<Range>) -> Self {
        ranges.sort_unstable_by_key(|range| (range.bounds.0, Reverse(range.bounds.1), range.place));
        ranges.dedup_by_key(|range| range.bounds);
        // `open` has the last address and the row of each range that has begun, the innermost last.
        let mut index = Self::default();
        let mut open = Vec::new();
        for Range { bounds: (first, last), row, .. } in ranges {
            index.close_before(first, &mut open);
            index.cut(first, row);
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
            self.cut(last + 1, open.last().map_or(NO_ROW, |(_, row)| *row));
        }
    }

    fn cut(&mut self, start: u128, row: u32) {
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
        fn the_index_finds_what_trying_all_ranges_finds(
            all in proptest::collection::vec((0..40_u128, 0..12_u128), 0..16),
        ) {
            let range = |place: u32| {
                let (first, more) = all[place as usize];
                Range { bounds: (first, first + more), place, row: place }
            };
            let ranges = || (0..all.len() as u32).map(range);
            let index = Ranges::new(ranges().collect());
            for address in 0..55 {
                let around = ranges().filter(|one| (one.bounds.0..=one.bounds.1).contains(&address));
                let best = around.min_by_key(|one| (Reverse(one.bounds.0), one.bounds.1, one.place));
                prop_assert_eq!(index.find(address), best.map(|one| one.row));
            }
        }
    }
}
