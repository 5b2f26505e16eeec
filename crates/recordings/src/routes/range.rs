//! The range of a recording that one response of the Core API carries. Its bytes are verified before any is sent.

use crate::error::Result;
use crate::objects::Download;
use bytes::Bytes;
use futures::TryStreamExt as _;
use std::ops::Range;

/// The size limit of a response. A player asks for the rest, and each request is checked and audited anew.
pub(super) const RESPONSE_BYTES_MAX: u64 = 2 << 20;

/// The meaning of a header `Range` (RFC 9110, section 14).
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// The header is absent, malformed or has several ranges, and so is ignored.
    Whole,
    /// These bytes: at least one, and at most [`RESPONSE_BYTES_MAX`].
    Part(Range<u64>),
    Unsatisfiable,
}

impl Wanted {
    pub(super) fn of(header: Option<&str>, size: u64) -> Self {
        match header.and_then(|header| parse(header, size)) {
            None => Self::Whole,
            Some(range) if range.is_empty() => Self::Unsatisfiable,
            Some(Range { start, end }) => Self::Part(start..end.min(start.saturating_add(RESPONSE_BYTES_MAX))),
        }
    }
}

fn parse(header: &str, size: u64) -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().ok();
    match header.strip_prefix("bytes=")?.trim().split_once('-')? {
        ("", length) => Some(size.saturating_sub(number(length)?)..size),
        (first, "") => Some(number(first)?..size),
        (first, last) => {
            let first = number(first)?;
            let last = number(last)?;
            (first <= last).then(|| first..size.min(last.saturating_add(1)))
        }
    }
}

/// Reads a download of a bounded range to its end.
pub(super) async fn collect(mut download: Download) -> Result<Bytes> {
    let mut bytes = Vec::new();
    while let Some(piece) = download.try_next().await? {
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn ranges_are_read_as_http_defines_them() {
        let of = |header: &str| Wanted::of(Some(header), 10);
        assert_eq!(
            ["bytes=2-4", "bytes=7-", "bytes=-3", "bytes=-30"].map(of),
            [2..5, 7..10, 7..10, 0..10].map(Wanted::Part)
        );
        for beyond in ["bytes=10-", "bytes=11-12", "bytes=-0"] {
            assert_eq!(of(beyond), Wanted::Unsatisfiable, "{beyond}");
        }
        for ignored in ["bytes=4-2", "bytes=0-1,3-4", "bytes=-", "lines=1-2"] {
            assert_eq!(of(ignored), Wanted::Whole, "{ignored}");
        }
    }

    proptest! {
        #[test]
        fn any_range_is_bounded_and_inside(header in "bytes=[0-9]{0,20}-[0-9]{0,20}", size: u64) {
            if let Wanted::Part(Range { start, end }) = Wanted::of(Some(header.as_str()), size) {
                prop_assert!(start < end && end <= size && end - start <= RESPONSE_BYTES_MAX);
            }
        }
    }
}
