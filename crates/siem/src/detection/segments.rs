//! Packs many rows of a detector's state into one compressed row, a segment. Other rows are stored singly ("loose").
//!
//! A busy rule adds a row for each event and deletes it a minute later. On their own, such rows cost every replica more
//! than the event's audit log entry. A segment is written once, and a second row says which of its rows are deleted.

use bytes::Bytes;
use machine::command::RowUpdate;
use model::codec::{decode, encode};
use std::collections::{BTreeMap, BTreeSet};

/// The key prefix of rows that are stored on their own.
pub(super) const LOOSE_PREFIX: &[u8] = b"s";
/// The key prefix of segments. Their number follows, and then [`DELETED_SUFFIX`] for the row about their deleted rows.
pub const SEGMENT_PREFIX: &[u8] = b"g";
const DELETED_SUFFIX: &[u8] = b"d";
/// The minimum number of new rows that are worth a segment.
const ROWS_MIN: usize = 16;
/// The maximum number of rows in a segment.
const ROWS_MAX: usize = 256;
/// The maximum size of a row in a segment, in bytes.
const ROW_BYTES_MAX: usize = 4 * 1024;
/// Once at most one in this many of a segment's rows is live, it is deleted and its live rows are stored anew.
const SPARSE_RATIO: usize = 8;

pub(super) type DetectorRow = (Vec<u8>, Vec<u8>);

/// The stored location of each row of a detector.
#[derive(Default)]
pub(super) struct SegmentStore {
    /// The number of a row's segment and its position there, or `None` if it is on its own.
    locations: BTreeMap<Vec<u8>, Option<(u64, usize)>>,
    segments: BTreeMap<u64, Segment>,
    /// The keys of stored rows that cannot be read, until they are deleted.
    damaged: Vec<Vec<u8>>,
    next_number: u64,
}

struct Segment {
    compressed: Vec<u8>,
    deleted: Vec<bool>,
}

impl Segment {
    fn decode(compressed: Vec<u8>, deleted: Option<Vec<u8>>) -> Option<(Self, Vec<(usize, DetectorRow)>)> {
        let count = unpack(&compressed)?.len();
        let deleted: Vec<bool> = deleted.map_or(Some(vec![false; count]), |row| decode(&row).ok())?;
        let segment = Some(Self { compressed, deleted }).filter(|segment| segment.deleted.len() == count)?;
        let live = segment.live_rows();
        Some((segment, live))
    }

    /// Returns the rows that are not deleted, with their positions.
    fn live_rows(&self) -> Vec<(usize, DetectorRow)> {
        if !self.deleted.contains(&false) {
            return Vec::new();
        }
        let rows = unpack(&self.compressed).expect("segment was validated or packed here").into_iter().enumerate();
        rows.filter(|(index, _)| !self.deleted[*index])
            .map(|(index, (key, value))| (index, (key.into(), value.into())))
            .collect()
    }

    fn is_sparse(&self) -> bool {
        self.deleted.iter().filter(|is_deleted| !**is_deleted).count() * SPARSE_RATIO <= self.deleted.len()
    }
}

fn unpack(compressed: &[u8]) -> Option<Vec<(Bytes, Bytes)>> {
    let (size_bytes, block) = lz4_flex::block::uncompressed_size(compressed).ok()?;
    let size_bytes = Some(size_bytes).filter(|size_bytes| *size_bytes <= 2 * ROWS_MAX * ROW_BYTES_MAX)?;
    decode(&lz4_flex::decompress(block, size_bytes).ok()?).ok()
}

fn segment_key(number: u64, suffix: &[u8]) -> Vec<u8> {
    [SEGMENT_PREFIX, &number.to_be_bytes(), suffix].concat()
}

impl SegmentStore {
    /// Returns the detector's rows, given those under [`LOOSE_PREFIX`] and those under [`SEGMENT_PREFIX`].
    pub fn restore(loose: Vec<DetectorRow>, segments: Vec<DetectorRow>) -> (Self, Vec<DetectorRow>) {
        let mut rows: Vec<DetectorRow> =
            loose.into_iter().map(|(key, value)| (key[LOOSE_PREFIX.len()..].to_vec(), value)).collect();
        let mut store =
            Self { locations: rows.iter().map(|(key, _)| (key.clone(), None)).collect(), ..Self::default() };
        let mut segments = segments.into_iter().peekable();
        // Rows come in key order, so a segment is directly followed by its deletion marks, if it has any.
        while let Some((key, compressed)) = segments.next() {
            let Ok(number) = key[SEGMENT_PREFIX.len()..].try_into().map(u64::from_be_bytes) else {
                store.damaged.push(key);
                continue;
            };
            store.next_number = number.saturating_add(1);
            let deleted = segments.next_if(|(key, _)| *key == segment_key(number, DELETED_SUFFIX)).map(|(_, row)| row);
            let Some((segment, live)) = Segment::decode(compressed, deleted) else {
                store.damaged.extend([key, segment_key(number, DELETED_SUFFIX)]);
                continue;
            };
            store.segments.insert(number, segment);
            for (index, row) in live {
                store.locations.insert(row.0.clone(), Some((number, index)));
                rows.push(row);
            }
        }
        (store, rows)
    }

    /// Returns whether rows were lost because a segment cannot be read.
    pub fn is_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Returns the rows to store, in order, for these changes of the detector's rows.
    pub fn apply_changes(&mut self, changes: Vec<RowUpdate>) -> Vec<RowUpdate> {
        let mut writes: Vec<RowUpdate> = self.damaged.drain(..).map(|key| (key, None)).collect();
        let mut new = Vec::new();
        let mut changed = BTreeSet::new();
        // Remove the old version of each changed row. `new` collects the rows to write, `changed` the segments hit.
        for (key, value) in changes {
            match self.locations.remove(&key) {
                Some(Some((number, index))) => {
                    self.segments.entry(number).and_modify(|segment| segment.deleted[index] = true);
                    changed.insert(number);
                }
                Some(None) => writes.push(([LOOSE_PREFIX, &key].concat(), None)),
                None => {}
            }
            new.extend(value.map(|value| (key, value)));
        }
        // Dissolve the segments that have become sparse, and store the deletion marks of the others.
        for number in changed {
            let Some(segment) = self.segments.get(&number) else { continue };
            if segment.is_sparse() {
                new.extend(segment.live_rows().into_iter().map(|(_, row)| row));
                writes.extend([&[], DELETED_SUFFIX].map(|suffix| (segment_key(number, suffix), None)));
                self.segments.remove(&number);
            } else {
                writes.push((segment_key(number, DELETED_SUFFIX), Some(encode(&segment.deleted))));
            }
        }
        // Pack the small rows if there are enough new ones, and store the rest loose.
        let should_pack = new.len() >= ROWS_MIN;
        let (packed, loose): (Vec<DetectorRow>, Vec<DetectorRow>) =
            new.into_iter().partition(|(key, value)| should_pack && key.len() + value.len() <= ROW_BYTES_MAX);
        for (key, value) in loose {
            writes.push(([LOOSE_PREFIX, &key].concat(), Some(value)));
            self.locations.insert(key, None);
        }
        let mut packed = packed.into_iter().peekable();
        while packed.peek().is_some() {
            writes.push(self.pack(packed.by_ref().take(ROWS_MAX)));
        }
        writes
    }

    fn pack(&mut self, rows: impl Iterator<Item = DetectorRow>) -> RowUpdate {
        let number = self.next_number;
        self.next_number += 1;
        let rows: Vec<(Bytes, Bytes)> = rows.map(|(key, value)| (key.into(), value.into())).collect();
        let mut compressed = lz4_flex::compress_prepend_size(&encode(&rows));
        compressed.shrink_to_fit();
        self.segments.insert(number, Segment { compressed: compressed.clone(), deleted: vec![false; rows.len()] });
        self.locations
            .extend(rows.into_iter().enumerate().map(|(index, (key, _))| (key.into(), Some((number, index)))));
        (segment_key(number, &[]), Some(compressed))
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

    fn restore(disk: &Disk) -> (SegmentStore, Vec<DetectorRow>) {
        let with_prefix = |prefix| disk.clone().into_iter().filter(|(key, _)| key.starts_with(prefix)).collect();
        let (segments, mut rows) = SegmentStore::restore(with_prefix(LOOSE_PREFIX), with_prefix(SEGMENT_PREFIX));
        rows.sort();
        (segments, rows)
    }

    fn rows(keys: std::ops::Range<u16>, value: Option<&[u8]>) -> Vec<RowUpdate> {
        keys.map(|key| (key.to_be_bytes().into(), value.map(Vec::from))).collect()
    }

    proptest! {
        #[test]
        fn compressed_detector_state_round_trips_after_writes_and_deletes(
            steps in proptest::collection::vec((0..400_u16, 0..300_u16, 0..5_usize, any::<bool>()), 1..12)
        ) {
            let mut segments = SegmentStore::default();
            let mut disk = Disk::new();
            let mut expected = Disk::new();
            for (step, (first, count, kind, restarts)) in (0_u8..).zip(steps) {
                let value = [None, None, Some(1), Some(9), Some(ROW_BYTES_MAX)][kind].map(|size| vec![step; size]);
                let changes = rows(first..first + count, value.as_deref());
                write(&mut expected, changes.clone());
                write(&mut disk, segments.apply_changes(changes));
                let (restored, rows) = restore(&disk);
                prop_assert_eq!(rows, expected.clone().into_iter().collect::<Vec<_>>());
                prop_assert!(!restored.is_damaged() && !restored.segments.values().any(Segment::is_sparse));
                if restarts {
                    segments = restored;
                }
            }
            write(&mut disk, segments.apply_changes(rows(0..700, None)));
            prop_assert_eq!(disk, Disk::new());
        }

        #[test]
        fn damaged_segment_of_detector_state_loses_only_its_own_rows(bytes: Vec<u8>, suffix in 0..2_usize) {
            let mut segments = SegmentStore::default();
            let mut disk = Disk::new();
            write(&mut disk, segments.apply_changes(rows(0..300, Some(b"v"))));
            disk.insert(segment_key(0, [&[], DELETED_SUFFIX][suffix]), bytes);
            let (mut segments, live) = restore(&disk);
            prop_assert_eq!((segments.is_damaged(), live.len()), (true, 300 - ROWS_MAX));
            write(&mut disk, segments.apply_changes(Vec::new()));
            prop_assert_eq!(disk.into_keys().collect::<Vec<_>>(), [segment_key(1, &[])]);
        }
    }

    #[test]
    fn detector_state_rows_are_compressed_together_only_in_large_batches() {
        assert_eq!(
            SegmentStore::default().apply_changes(rows(1..2, Some(b"v"))),
            [(b"s\0\x01".to_vec(), Some(b"v".to_vec()))]
        );
        assert_eq!(SegmentStore::default().apply_changes(rows(0..1_000, Some(b"v"))).len(), 4);
    }

    #[test]
    fn format_of_packed_detector_state_is_stable() {
        let segment = [&[10, 0, 0, 0, 0xa0][..], &[1, 2, 1, b'a', 1, b'1', 1, b'b', 1, b'2']].concat();
        let disk =
            Disk::from([(b"g\0\0\0\0\0\0\0\x07".into(), segment), (b"g\0\0\0\0\0\0\0\x07d".into(), vec![1, 2, 1, 0])]);
        assert_eq!(restore(&disk).1, [(b"b".to_vec(), b"2".to_vec())]);
    }
}
