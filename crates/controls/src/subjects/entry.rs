//! The form of a request in the register: its deadline, and the keys of its records.

use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use model::register::RegisterEntry;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const KIND: &str = machine::control::register::REQUEST_KIND;

/// The keys of records by the id of their table, which a swap of tables does not change.
pub(super) type KeysByTableId = BTreeMap<u32, BTreeSet<String>>;

/// Returns the deadline of a request: one calendar month after its arrival (GDPR article 12(3)).
pub(super) fn deadline_ms(received_ms: u64) -> Option<u64> {
    let received = Timestamp::from_millisecond(received_ms.try_into().ok()?).ok()?.to_zoned_datetime(TimeZone::UTC);
    received.checked_add(Span::new().months(1)).ok()?.timestamp().as_millisecond().try_into().ok()
}

pub(super) fn record_keys(request: &RegisterEntry) -> KeysByTableId {
    serde_json::from_str(request.field("records")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_request_deadline_is_one_calendar_month_after_receipt() {
        let ms = |text: &str| text.parse::<Timestamp>().unwrap().as_millisecond() as u64;
        assert_eq!(deadline_ms(ms("2027-01-31T10:00:00Z")), Some(ms("2027-02-28T10:00:00Z")));
        assert_eq!(deadline_ms(ms("2026-12-15T00:00:00Z")), Some(ms("2027-01-15T00:00:00Z")));
        assert_eq!(deadline_ms(u64::MAX), None);
    }
}
