//! Reads the rows of a keyspace in bounded steps.

use model::Record;
use model::codec::decode;
use replica::DataGroup;
use std::io;
use std::ops::Bound;
use std::time::Duration;

/// The maximum number of rows in one scan.
pub(super) const ROWS: usize = 1_000;

/// The maximum size of one scan, in bytes.
pub(super) const ROWS_BYTES: usize = 1 << 20;

/// The time that one round spends on records, and on versions. The next round continues.
pub(super) const TIME_BUDGET: Duration = Duration::from_secs(5);

pub(super) type Rows = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) fn rows(
    data: &DataGroup,
    keyspace: storage::Keyspace,
    (after, to): (&[u8], Option<&[u8]>),
) -> io::Result<Rows> {
    let to = to.map_or(Bound::Unbounded, Bound::Excluded);
    data.machine.read_store().scan_bounded(keyspace, Bound::Excluded(after), to, false, ROWS, ROWS_BYTES)
}

/// Returns whether a scan has reached the end of its range, rather than one of its limits.
pub(super) fn is_end(rows: &Rows) -> bool {
    rows.len() < ROWS && rows.iter().map(|(_, row)| row.len()).sum::<usize>() < ROWS_BYTES
}

pub(super) fn decode_record(row: &[u8]) -> io::Result<Record> {
    decode(row).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
