//! Entity tags, which encode the version of a record as a session sees it.

use api::types::Etag;
use model::{Hlc, Origin, RegionId, Stamp};

pub(crate) fn from_stamp(stamp: Stamp) -> Etag {
    let Stamp { hlc, origin, sequence } = stamp;
    Etag::new(format!("{:x}-{}.{}-{sequence}", hlc.bits(), origin.region.get(), origin.incarnation))
        .expect("hex digits, dots and dashes are valid in an ETag")
}

/// Returns the version in a tag, or `None` if the tag was not issued by this program.
pub(crate) fn parse(tag: &Etag) -> Option<Stamp> {
    let mut parts = tag.as_str().split('-');
    let hlc = u64::from_str_radix(parts.next()?, 16).ok()?;
    let (region, incarnation) = parts.next()?.split_once('.')?;
    let sequence = parts.next()?.parse().ok()?;
    let origin = Origin::new(RegionId::new(region.parse().ok()?), incarnation.parse().ok()?);
    parts.next().is_none().then_some(Stamp { hlc: Hlc::from_bits(hlc), origin, sequence })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn record_version_round_trips_through_etag(hlc: u64, region: u16, incarnation: u16, sequence: u64) {
            let stamp = Stamp {
                hlc: Hlc::from_bits(hlc),
                origin: Origin::new(RegionId::new(region), incarnation),
                sequence,
            };
            prop_assert_eq!(parse(&from_stamp(stamp)), Some(stamp));
        }

        #[test]
        fn etag_parser_never_panics(text in "[!#-~]{1,64}") {
            if let Some(tag) = Etag::new(text) {
                let _ = parse(&tag);
            }
        }
    }
}
