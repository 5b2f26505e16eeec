//! The layout of files: `tenant=<t>/day=YYYY-MM-DD/hour=HH/<epoch>-<rows>-<hash>.parquet`.
//!
//! The folder names the hour in which the events happened. Events that happened more than [`STRAY_DELAY_MS`] before their
//! receipt are strays: they lie in the hour of their receipt, in separate files (`stray-…`). So a source with a broken
//! clock can create rows, but no folders.

pub use model::duration::HOUR_MS;

use encryption::FileCipher;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// An event that is received more than this after it happened is a stray.
pub const STRAY_DELAY_MS: u64 = 24 * HOUR_MS;
/// The number of hexadecimal digits of the content hash in a file's name.
const HASH_DIGITS: usize = 16;
/// The prefix of the names of tenants' folders.
pub(crate) const TENANT_PREFIX: &str = "tenant=";
/// The length of a tenant's name, in bytes.
const TENANT_BYTES_MAX: usize = 128;

/// A span of event time in milliseconds since 1970, without its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The start, inclusive.
    pub from_ms: u64,
    /// The end, exclusive.
    pub to_ms: u64,
}

impl Span {
    /// All times that fit into a timestamp.
    pub const ALL: Self = Self { from_ms: 0, to_ms: i64::MAX as u64 };
    pub const fn contains(self, time_ms: u64) -> bool {
        self.from_ms <= time_ms && time_ms < self.to_ms
    }
    pub const fn overlaps(self, other: Self) -> bool {
        self.from_ms < other.to_ms && other.from_ms < self.to_ms
    }
}

/// The partition of one tenant and hour, which is a folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Partition {
    pub tenant: Arc<str>,
    /// The hour, counted from 1970.
    pub hour: u64,
}

impl Partition {
    /// Returns the partition of an event, and whether the event is a stray in it.
    pub fn for_event(tenant: &Arc<str>, time_ms: u64, received_ms: u64) -> (Self, bool) {
        let stray = time_ms.saturating_add(STRAY_DELAY_MS) < received_ms;
        let partition_ms = if stray { received_ms } else { time_ms };
        (Self { tenant: Arc::clone(tenant), hour: partition_ms / HOUR_MS }, stray)
    }
    /// Returns the hour as a span. Strays of the partition may be from any time before.
    pub const fn span(&self) -> Span {
        Span { from_ms: self.hour * HOUR_MS, to_ms: (self.hour + 1) * HOUR_MS }
    }
    /// Returns the folder below `root`. In encrypted archives it does not show the tenant's name.
    pub fn folder(&self, root: &Path, cipher: &FileCipher) -> PathBuf {
        root.join(format!("{TENANT_PREFIX}{}", cipher.encrypt_name(&self.tenant)))
            .join(format!("day={}", format_day(self.hour / 24)))
            .join(format!("hour={:02}", self.hour % 24))
    }
    /// Parses a tenant's name and two folder names of a partition.
    pub fn parse(tenant: &str, day: &str, hour: &str) -> Option<Self> {
        let tenant = Some(tenant).filter(|name| is_valid_tenant_name(name))?;
        let day = parse_day(day.strip_prefix("day=")?)?;
        let hour = hour.strip_prefix("hour=").filter(|text| text.len() == 2)?.parse::<u64>().ok()?;
        (hour < 24).then(|| Self { tenant: tenant.into(), hour: day * 24 + hour })
    }
}

/// Returns the tenant whose folder has this name.
pub fn parse_tenant_folder(folder: &str, cipher: &FileCipher) -> Option<String> {
    cipher.decrypt_name(folder.strip_prefix(TENANT_PREFIX)?)
}

/// Whether a text may name a tenant's folder. Such a name never leads outside the archive.
pub fn is_valid_tenant_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    !name.is_empty() && name.len() <= TENANT_BYTES_MAX && !name.starts_with('.') && name.bytes().all(is_allowed)
}

/// Formats a day since 1970 as `YYYY-MM-DD`.
pub fn format_day(day: u64) -> String {
    let seconds = i64::try_from(day.saturating_mul(86_400)).unwrap_or(i64::MAX);
    // Timestamps end in the year 9999. A node with a working clock writes nothing later.
    let timestamp = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    timestamp.strftime("%Y-%m-%d").to_string()
}

/// Parses `YYYY-MM-DD` into a day since 1970.
pub fn parse_day(text: &str) -> Option<u64> {
    let midnight: jiff::Timestamp = format!("{text}T00:00:00Z").parse().ok()?;
    let day = u64::try_from(midnight.as_second()).ok()? / 86_400;
    (format_day(day) == text).then_some(day)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileName {
    /// The epoch: the number of the commit that wrote the file.
    pub epoch: u64,
    /// The number of events.
    pub rows: u64,
    /// Whether the events happened long before their receipt.
    pub stray: bool,
    /// The beginning of the BLAKE3 hash of a local file's bytes, or the id of a blob, in hexadecimal.
    pub hash: String,
}

impl FileName {
    pub fn format(&self) -> String {
        let stray = if self.stray { "stray-" } else { "" };
        format!("{stray}{:012}-{}-{}.parquet", self.epoch, self.rows, self.hash)
    }
    /// Parses a name; `None` if the archive did not write such a file.
    pub fn parse(text: &str) -> Option<Self> {
        let (stray, rest) = text.strip_prefix("stray-").map_or((false, text), |rest| (true, rest));
        let mut parts = rest.strip_suffix(".parquet")?.split('-');
        let epoch = parts.next()?;
        let rows = parts.next()?;
        let hash = parts.next()?;
        let name = Self { epoch: epoch.parse().ok()?, rows: rows.parse().ok()?, stray, hash: hash.to_owned() };
        let is_hash = hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        (parts.next().is_none() && is_hash && name.format() == text).then_some(name)
    }
    /// Returns the part of a hash that file names contain.
    pub fn short_hash(hash: &blake3::Hash) -> String {
        hash.to_hex()[..HASH_DIGITS].to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn very_late_events_are_partitioned_by_receipt_time() {
        let tenant: Arc<str> = "acme".into();
        let now = 1_795_467_600_000;
        let (recent, stray) = Partition::for_event(&tenant, now - HOUR_MS, now);
        assert_eq!((recent.hour, stray), (now / HOUR_MS - 1, false));
        for time_ms in [0, 1, now - STRAY_DELAY_MS - 1] {
            assert_eq!(
                Partition::for_event(&tenant, time_ms, now),
                (Partition { hour: now / HOUR_MS, ..recent.clone() }, true)
            );
        }
    }

    #[test]
    fn tenant_name_check_rejects_path_traversal() {
        for name in ["", "..", ".", "a/b", "../b", "a\0", ".hidden", "tenant=x"] {
            assert!(!is_valid_tenant_name(name), "{name:?}");
        }
        assert!(is_valid_tenant_name("acme-eu_1.test"));
    }

    proptest! {
        #[test]
        fn folder_and_file_names_round_trip(hour in 0..70_000_000_u64, epoch: u64, rows: u64, stray: bool, bytes: [u8; 8]) {
            let partition = Partition { tenant: "acme".into(), hour };
            let cipher = FileCipher::plain();
            let folder = partition.folder(Path::new(""), &cipher);
            let names: Vec<_> = folder.iter().map(|name| name.to_str().unwrap()).collect();
            let tenant = parse_tenant_folder(names[0], &cipher).unwrap();
            prop_assert_eq!(Partition::parse(&tenant, names[1], names[2]), Some(partition));
            let hash = FileName::short_hash(&blake3::hash(&bytes));
            let name = FileName { epoch, rows, stray, hash };
            prop_assert_eq!(FileName::parse(&name.format()), Some(name));
        }
        #[test]
        fn parsing_arbitrary_file_names_never_panics(text in "\\PC{0,40}", day in "\\PC{0,12}") {
            let _ = FileName::parse(&text);
            let _ = Partition::parse(&text, &format!("day={day}"), &text);
        }
    }
}
