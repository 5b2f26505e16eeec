//! Reads the rows of a keyspace in bounded steps.

use model::Record;
use model::codec::decode;
use replica::DataGroup;
use std::io;
use std::ops::Bound;
use std::time::Duration;

/// The maximum number of rows in one scan.
pub(super) const SCAN_ROWS_MAX: usize = 1_000;

/// The maximum size of one scan, in bytes.
pub(super) const SCAN_BYTES_MAX: usize = 1 << 20;

/// The time that one round spends on records, and on versions. The next round continues.
pub(super) const TIME_BUDGET: Duration = Duration::from_secs(5);

pub(super) type ScannedRows = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) fn scan_rows(
    data: &DataGroup,
    keyspace: storage::Keyspace,
    (after, to): (&[u8], Option<&[u8]>),
) -> io::Result<ScannedRows> {
    let to = to.map_or(Bound::Unbounded, Bound::Excluded);
    data.machine.read_store().scan_bounded(keyspace, Bound::Excluded(after), to, false, SCAN_ROWS_MAX, SCAN_BYTES_MAX)
}

/// Returns whether a scan has reached the end of its range, rather than one of its limits.
pub(super) fn is_last_batch(rows: &ScannedRows) -> bool {
    rows.len() < SCAN_ROWS_MAX && rows.iter().map(|(_, row)| row.len()).sum::<usize>() < SCAN_BYTES_MAX
}

pub(super) fn decode_record(row: &[u8]) -> io::Result<Record> {
    decode(row).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
