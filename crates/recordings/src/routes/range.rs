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
pub(super) enum RequestedRange {
    /// The header is absent, malformed or has several ranges, and so is ignored.
    Full,
    /// These bytes: at least one, and at most [`RESPONSE_BYTES_MAX`].
    Partial(Range<u64>),
    Unsatisfiable,
}

impl RequestedRange {
    pub(super) fn from_header(header: Option<&str>, size: u64) -> Self {
        match header.and_then(|header| parse(header, size)) {
            None => Self::Full,
            Some(range) if range.is_empty() => Self::Unsatisfiable,
            Some(Range { start, end }) => Self::Partial(start..end.min(start.saturating_add(RESPONSE_BYTES_MAX))),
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
pub(super) async fn read_to_end(mut download: Download) -> Result<Bytes> {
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
    fn range_header_parsing_follows_rfc_9110() {
        let parse_header = |header: &str| RequestedRange::from_header(Some(header), 10);
        assert_eq!(
            ["bytes=2-4", "bytes=7-", "bytes=-3", "bytes=-30"].map(parse_header),
            [2..5, 7..10, 7..10, 0..10].map(RequestedRange::Partial)
        );
        for beyond in ["bytes=10-", "bytes=11-12", "bytes=-0"] {
            assert_eq!(parse_header(beyond), RequestedRange::Unsatisfiable, "{beyond}");
        }
        for ignored in ["bytes=4-2", "bytes=0-1,3-4", "bytes=-", "lines=1-2"] {
            assert_eq!(parse_header(ignored), RequestedRange::Full, "{ignored}");
        }
    }

    proptest! {
        #[test]
        fn parsed_byte_range_stays_within_recording_and_response_limit(header in "bytes=[0-9]{0,20}-[0-9]{0,20}", size: u64) {
            if let RequestedRange::Partial(Range { start, end }) = RequestedRange::from_header(Some(header.as_str()), size) {
                prop_assert!(start < end && end <= size && end - start <= RESPONSE_BYTES_MAX);
            }
        }
    }
}
