//! Packs many rows of a detector's state into one compressed row, a segment. Other rows are stored singly ("loose").
//!
//! A busy rule adds a row for each event and deletes it a minute later. On their own, such rows cost every replica more
//! than the event's audit log entry. A segment is written once, and a second row says which of its rows are deleted.

use bytes::Bytes;
use machine::command::RowUpdate;
use model::codec::{decode, encode};
use std::collections::{BTreeMap, BTreeSet};

/// The key prefix of rows that are stored on their own.
pub(super) const LOOSE: &[u8] = b"s";
/// The key prefix of segments. Their number follows, and then [`DELETED`] for the row about their deleted rows.
pub const SEGMENT: &[u8] = b"g";
const DELETED: &[u8] = b"d";
/// The minimum number of new rows that are worth a segment.
const ROWS_MIN: usize = 16;
/// The maximum number of rows in a segment.
const ROWS_MAX: usize = 256;
/// The maximum size of a row in a segment, in bytes.
const ROW_BYTES_MAX: usize = 4 * 1024;
/// Once at most one in this many of a segment's rows is live, it is deleted and its live rows are stored anew.
const SPARSE: usize = 8;

pub(super) type Pair = (Vec<u8>, Vec<u8>);

/// The stored location of each row of a detector.
#[derive(Default)]
pub(super) struct Segments {
    /// The number of a row's segment and its position there, or `None` if it is on its own.
    locations: BTreeMap<Vec<u8>, Option<(u64, usize)>>,
    segments: BTreeMap<u64, Segment>,
    /// The keys of stored rows that cannot be read, until they are deleted.
    damaged: Vec<Vec<u8>>,
    next: u64,
}

struct Segment {
    compressed: Vec<u8>,
    deleted: Vec<bool>,
}

impl Segment {
    fn read(compressed: Vec<u8>, deleted: Option<Vec<u8>>) -> Option<(Self, Vec<(usize, Pair)>)> {
        let count = unpack(&compressed)?.len();
        let deleted: Vec<bool> = deleted.map_or(Some(vec![false; count]), |row| decode(&row).ok())?;
        let segment = Some(Self { compressed, deleted }).filter(|segment| segment.deleted.len() == count)?;
        let live = segment.live();
        Some((segment, live))
    }

    /// Returns the rows that are not deleted, with their positions.
    fn live(&self) -> Vec<(usize, Pair)> {
        if !self.deleted.contains(&false) {
            return Vec::new();
        }
        let rows = unpack(&self.compressed).expect("segment was validated or packed here").into_iter().enumerate();
        rows.filter(|(at, _)| !self.deleted[*at]).map(|(at, (key, value))| (at, (key.into(), value.into()))).collect()
    }

    fn is_sparse(&self) -> bool {
        self.deleted.iter().filter(|is_deleted| !**is_deleted).count() * SPARSE <= self.deleted.len()
    }
}

fn unpack(compressed: &[u8]) -> Option<Vec<(Bytes, Bytes)>> {
    let (size_bytes, block) = lz4_flex::block::uncompressed_size(compressed).ok()?;
    let size_bytes = Some(size_bytes).filter(|size_bytes| *size_bytes <= 2 * ROWS_MAX * ROW_BYTES_MAX)?;
    decode(&lz4_flex::decompress(block, size_bytes).ok()?).ok()
}

fn key_of(number: u64, part: &[u8]) -> Vec<u8> {
    [SEGMENT, &number.to_be_bytes(), part].concat()
}

impl Segments {
    /// Returns the detector's rows, given those under [`LOOSE`] and those under [`SEGMENT`].
    pub fn restore(loose: Vec<Pair>, segments: Vec<Pair>) -> (Self, Vec<Pair>) {
        let mut rows: Vec<Pair> = loose.into_iter().map(|(key, value)| (key[LOOSE.len()..].to_vec(), value)).collect();
        let mut this = Self { locations: rows.iter().map(|(key, _)| (key.clone(), None)).collect(), ..Self::default() };
        let mut segments = segments.into_iter().peekable();
        // Rows come in key order, so a segment is directly followed by its deletion marks, if it has any.
        while let Some((key, compressed)) = segments.next() {
            let Ok(number) = key[SEGMENT.len()..].try_into().map(u64::from_be_bytes) else {
                this.damaged.push(key);
                continue;
            };
            this.next = number.saturating_add(1);
            let deleted = segments.next_if(|(key, _)| *key == key_of(number, DELETED)).map(|(_, row)| row);
            let Some((segment, live)) = Segment::read(compressed, deleted) else {
                this.damaged.extend([key, key_of(number, DELETED)]);
                continue;
            };
            this.segments.insert(number, segment);
            for (at, row) in live {
                this.locations.insert(row.0.clone(), Some((number, at)));
                rows.push(row);
            }
        }
        (this, rows)
    }

    /// Returns whether rows were lost because a segment cannot be read.
    pub fn is_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Returns the rows to store, in order, for these changes of the detector's rows.
    pub fn store(&mut self, changes: Vec<RowUpdate>) -> Vec<RowUpdate> {
        let mut stored: Vec<RowUpdate> = self.damaged.drain(..).map(|key| (key, None)).collect();
        let mut new = Vec::new();
        let mut changed = BTreeSet::new();
        // Remove the old version of each changed row. `new` collects the rows to write, `changed` the segments hit.
        for (key, value) in changes {
            match self.locations.remove(&key) {
                Some(Some((number, at))) => {
                    self.segments.entry(number).and_modify(|segment| segment.deleted[at] = true);
                    changed.insert(number);
                }
                Some(None) => stored.push(([LOOSE, &key].concat(), None)),
                None => {}
            }
            new.extend(value.map(|value| (key, value)));
        }
        // Dissolve the segments that have become sparse, and store the deletion marks of the others.
        for number in changed {
            let Some(segment) = self.segments.get(&number) else { continue };
            if segment.is_sparse() {
                new.extend(segment.live().into_iter().map(|(_, row)| row));
                stored.extend([&[], DELETED].map(|part| (key_of(number, part), None)));
                self.segments.remove(&number);
            } else {
                stored.push((key_of(number, DELETED), Some(encode(&segment.deleted))));
            }
        }
        // Pack the small rows if there are enough new ones, and store the rest loose.
        let packs = new.len() >= ROWS_MIN;
        let (packed, loose): (Vec<Pair>, Vec<Pair>) =
            new.into_iter().partition(|(key, value)| packs && key.len() + value.len() <= ROW_BYTES_MAX);
        for (key, value) in loose {
            stored.push(([LOOSE, &key].concat(), Some(value)));
            self.locations.insert(key, None);
        }
        let mut packed = packed.into_iter().peekable();
        while packed.peek().is_some() {
            stored.push(self.pack(packed.by_ref().take(ROWS_MAX)));
        }
        stored
    }

    fn pack(&mut self, rows: impl Iterator<Item = Pair>) -> RowUpdate {
        let number = self.next;
        self.next += 1;
        let rows: Vec<(Bytes, Bytes)> = rows.map(|(key, value)| (key.into(), value.into())).collect();
        let mut compressed = lz4_flex::compress_prepend_size(&encode(&rows));
        compressed.shrink_to_fit();
        self.segments.insert(number, Segment { compressed: compressed.clone(), deleted: vec![false; rows.len()] });
        self.locations.extend(rows.into_iter().enumerate().map(|(at, (key, _))| (key.into(), Some((number, at)))));
        (key_of(number, &[]), Some(compressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type Disk = BTreeMap<Vec<u8>, Vec<u8>>;

    fn write(disk: &mut Disk, rows: Vec<RowUpdate>) {
        for (key, value) in rows {
            match value {
                Some(value) => disk.insert(key, value),
                None => disk.remove(&key),
            };
        }
    }

    fn restore(disk: &Disk) -> (Segments, Vec<Pair>) {
        let under = |prefix| disk.clone().into_iter().filter(|(key, _)| key.starts_with(prefix)).collect();
        let (segments, mut rows) = Segments::restore(under(LOOSE), under(SEGMENT));
        rows.sort();
        (segments, rows)
    }

    fn rows(keys: std::ops::Range<u16>, value: Option<&[u8]>) -> Vec<RowUpdate> {
        keys.map(|key| (key.to_be_bytes().into(), value.map(Vec::from))).collect()
    }

    proptest! {
        #[test]
        fn the_same_rows_come_back_and_deleted_ones_leave_the_disk(
            steps in proptest::collection::vec((0..400_u16, 0..300_u16, 0..5_usize, any::<bool>()), 1..12)
        ) {
            let mut segments = Segments::default();
            let mut disk = Disk::new();
            let mut expect = Disk::new();
            for (step, (first, count, kind, restarts)) in (0_u8..).zip(steps) {
                let value = [None, None, Some(1), Some(9), Some(ROW_BYTES_MAX)][kind].map(|size| vec![step; size]);
                let changes = rows(first..first + count, value.as_deref());
                write(&mut expect, changes.clone());
                write(&mut disk, segments.store(changes));
                let (restored, rows) = restore(&disk);
                prop_assert_eq!(rows, expect.clone().into_iter().collect::<Vec<_>>());
                prop_assert!(!restored.is_damaged() && !restored.segments.values().any(Segment::is_sparse));
                if restarts {
                    segments = restored;
                }
            }
            write(&mut disk, segments.store(rows(0..700, None)));
            prop_assert_eq!(disk, Disk::new());
        }

        #[test]
        fn a_damaged_segment_takes_only_its_own_rows(bytes: Vec<u8>, part in 0..2_usize) {
            let mut segments = Segments::default();
            let mut disk = Disk::new();
            write(&mut disk, segments.store(rows(0..300, Some(b"v"))));
            disk.insert(key_of(0, [&[], DELETED][part]), bytes);
            let (mut segments, live) = restore(&disk);
            prop_assert_eq!((segments.is_damaged(), live.len()), (true, 300 - ROWS_MAX));
            write(&mut disk, segments.store(Vec::new()));
            prop_assert_eq!(disk.into_keys().collect::<Vec<_>>(), [key_of(1, &[])]);
        }
    }

    #[test]
    fn few_rows_are_stored_as_in_the_first_release_and_many_are_packed() {
        assert_eq!(Segments::default().store(rows(1..2, Some(b"v"))), [(b"s\0\x01".to_vec(), Some(b"v".to_vec()))]);
        assert_eq!(Segments::default().store(rows(0..1_000, Some(b"v"))).len(), 4);
    }

    #[test]
    fn segments_are_read_as_they_were_written() {
        let segment = [&[10, 0, 0, 0, 0xa0][..], &[1, 2, 1, b'a', 1, b'1', 1, b'b', 1, b'2']].concat();
        let disk =
            Disk::from([(b"g\0\0\0\0\0\0\0\x07".into(), segment), (b"g\0\0\0\0\0\0\0\x07d".into(), vec![1, 2, 1, 0])]);
        assert_eq!(restore(&disk).1, [(b"b".to_vec(), b"2".to_vec())]);
    }
}
