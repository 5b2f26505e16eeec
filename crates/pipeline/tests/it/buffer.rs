//! Tests of disk buffers: acknowledged records are read in order despite damage and kills, and damage is reported.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use pipeline::buffer::{AppendError, BYTES_MIN, Buffer, BufferConfig, BufferItem, OverflowPolicy, SyncPolicy};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn config() -> BufferConfig {
    BufferConfig { max_bytes: BYTES_MIN, when_full: OverflowPolicy::Block, sync: SyncPolicy::System }
}

/// Appends one record and returns its sequence number.
fn append_one(buffer: &mut Buffer, bytes: &[u8]) -> Result<u64, AppendError> {
    assert_eq!(buffer.append(&[bytes.to_vec()])?, 1);
    Ok(buffer.next_sequence() - 1)
}

/// Reads everything. Returns the records and the number of those reported as missing.
fn drain(buffer: &mut Buffer) -> (Vec<(u64, Vec<u8>)>, u64) {
    let mut records = Vec::new();
    let mut missing = 0;
    // A limit for the number of calls. There are fewer records and damaged parts.
    for _ in 0..100_000 {
        match buffer.read().unwrap() {
            BufferItem::End => return (records, missing),
            BufferItem::Record { sequence, bytes } => records.push((sequence, bytes)),
            BufferItem::Damaged { records, .. } => missing += records,
        }
    }
    panic!("reading does not end");
}

fn segment_paths(folder: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "segment"));
    paths.sort();
    paths
}

#[test]
fn buffer_deletes_closed_segment_once_its_records_are_confirmed() {
    let folder = tempfile::tempdir().unwrap();
    let mut buffer = Buffer::open(folder.path(), config()).unwrap();
    let is_stored = || segment_paths(folder.path()).iter().any(|path| std::fs::read(path).unwrap().ends_with(b"Ann"));
    let first = append_one(&mut buffer, b"Ann").unwrap();
    buffer.close_segment().unwrap();
    assert!(is_stored());
    let second = append_one(&mut buffer, b"Bob").unwrap();
    assert_eq!(drain(&mut buffer), (vec![(first, b"Ann".to_vec()), (second, b"Bob".to_vec())], 0));
    buffer.confirm(first).unwrap();
    assert!(!is_stored());
}

#[test]
fn buffer_skips_confirmed_records_and_frees_their_space() {
    let folder = tempfile::tempdir().unwrap();
    let mut buffer = Buffer::open(folder.path(), config()).unwrap();
    let record = vec![7; 10_000];
    let mut count = 0;
    loop {
        match append_one(&mut buffer, &record) {
            Ok(sequence) => assert_eq!(sequence, count),
            Err(AppendError::Full) => break,
            Err(error) => panic!("{error}"),
        }
        count += 1;
    }
    assert!(buffer.size_bytes() <= BYTES_MIN && count > 95, "{count} records of 10 kB in 1 MiB");
    assert_eq!(drain(&mut buffer).0.len() as u64, count);
    buffer.confirm(count / 2).unwrap();
    assert!(append_one(&mut buffer, &record).is_ok(), "half of it was given back");
    drop(buffer);
    let mut buffer = Buffer::open(folder.path(), config()).unwrap();
    let (records, missing) = drain(&mut buffer);
    assert_eq!((records[0].0, records.len() as u64, missing), (count / 2 + 1, count - count / 2, 0));
    buffer.confirm(count).unwrap();
    assert_eq!((buffer.unconfirmed_count(), drain(&mut buffer).0.len()), (0, 0));
    for _ in 0..300 {
        let sequence = append_one(&mut buffer, &record).unwrap();
        assert_eq!(drain(&mut buffer).0.len(), 1);
        buffer.confirm(sequence).unwrap();
    }
    assert!(segment_paths(folder.path()).len() <= 2);
}

#[test]
fn rewound_buffer_rereads_unconfirmed_records() {
    let folder = tempfile::tempdir().unwrap();
    let mut buffer = Buffer::open(folder.path(), config()).unwrap();
    for number in 0..3_u8 {
        append_one(&mut buffer, &[number]).unwrap();
    }
    assert_eq!(drain(&mut buffer).0.len(), 3);
    buffer.confirm(0).unwrap();
    buffer.rewind();
    assert_eq!(drain(&mut buffer).0, [(1, vec![1]), (2, vec![2])]);
    assert!(matches!(append_one(&mut buffer, &vec![0; BYTES_MIN as usize]), Err(AppendError::TooLarge)));
}

#[test]
fn disk_buffer_with_damaged_cursor_rereads_all_records() {
    let folder = tempfile::tempdir().unwrap();
    let mut buffer = Buffer::open(folder.path(), config()).unwrap();
    append_one(&mut buffer, b"one").unwrap();
    buffer.confirm(0).unwrap();
    append_one(&mut buffer, b"two").unwrap();
    drop(buffer);
    std::fs::write(folder.path().join("cursor"), "9 00000000").unwrap();
    assert_eq!(drain(&mut Buffer::open(folder.path(), config()).unwrap()).0.len(), 2);
}

#[derive(Clone, Debug)]
enum BufferAction {
    Append(Vec<u8>),
    Read(usize),
    Confirm,
    /// A kill of the process. The last file loses its unsynced end, which begins at this share of its length.
    Kill(proptest::sample::Index),
}

fn arbitrary_action() -> impl Strategy<Value = BufferAction> {
    prop_oneof![
        6 => proptest::collection::vec(any::<u8>(), 0..20_000).prop_map(BufferAction::Append),
        2 => (1..6_usize).prop_map(BufferAction::Read),
        2 => Just(BufferAction::Confirm),
        1 => any::<proptest::sample::Index>().prop_map(BufferAction::Kill),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Truncates the last file at random bytes. Every unconfirmed record before the cut must be read in order, no
    /// confirmed record again, and nothing that was not appended.
    #[test]
    fn truncated_buffer_file_loses_only_records_after_truncation(actions in proptest::collection::vec(arbitrary_action(), 1..60)) {
        let folder = tempfile::tempdir().unwrap();
        let mut buffer = Buffer::open(folder.path(), config()).unwrap();
        // The records that must still exist with their sequence numbers, oldest first.
        let mut expected: std::collections::VecDeque<(u64, Vec<u8>)> = Default::default();
        let mut read = 0;
        for action in actions {
            match action {
                BufferAction::Append(bytes) => match append_one(&mut buffer, &bytes) {
                    Ok(sequence) => expected.push_back((sequence, bytes)),
                    Err(AppendError::Full) => prop_assert!(buffer.size_bytes() > BYTES_MIN / 2),
                    Err(error) => return Err(TestCaseError::fail(error.to_string())),
                },
                BufferAction::Read(count) => for _ in 0..count {
                    match buffer.read().unwrap() {
                        BufferItem::End => prop_assert_eq!(read, expected.len()),
                        BufferItem::Record { sequence, bytes } => {
                            prop_assert_eq!(&(sequence, bytes), &expected[read]);
                            read += 1;
                        }
                        BufferItem::Damaged { .. } => return Err(TestCaseError::fail("nothing is damaged")),
                    }
                },
                BufferAction::Confirm => if read > 0 {
                    buffer.confirm(expected[read - 1].0).unwrap();
                    expected.drain(..read);
                    read = 0;
                },
                BufferAction::Kill(cut_index) => {
                    drop(buffer);
                    let last = segment_paths(folder.path()).pop().unwrap();
                    let bytes = std::fs::read(&last).unwrap();
                    let cut = cut_index.index(bytes.len() + 1);
                    std::fs::write(&last, &bytes[..cut]).unwrap();
                    buffer = Buffer::open(folder.path(), config()).unwrap();
                    // Removes the records behind the cut, counted back from the end of the file.
                    let mut end = bytes.len();
                    let first = u64::from_str_radix(last.file_stem().unwrap().to_str().unwrap(), 16).unwrap();
                    while let Some((sequence, record)) = expected.back() {
                        if *sequence < first || end <= cut {
                            break;
                        }
                        end -= record.len() + 24;
                        expected.pop_back();
                    }
                    read = 0;
                }
            }
        }
        buffer.rewind();
        let (records, missing) = drain(&mut buffer);
        prop_assert_eq!(missing, 0);
        prop_assert_eq!(records, Vec::from(expected));
    }

    /// Damages random bytes in random files. Only appended records may be read, in order. All undamaged records must be
    /// read, the missing ones reported, and reading must end.
    #[test]
    fn damaged_buffer_loses_only_affected_records_and_reports_them(
        sizes in proptest::collection::vec(0..20_000_usize, 1..80),
        damage in proptest::collection::vec((any::<proptest::sample::Index>(), any::<proptest::sample::Index>(), 1..=255_u8), 1..6),
    ) {
        let folder = tempfile::tempdir().unwrap();
        let mut buffer = Buffer::open(folder.path(), config()).unwrap();
        let mut locations: Vec<(PathBuf, std::ops::Range<u64>, Vec<u8>)> = Vec::new();
        for (number, size) in sizes.into_iter().enumerate() {
            let bytes = vec![number as u8; size];
            if append_one(&mut buffer, &bytes).is_err() {
                break;
            }
            let file = segment_paths(folder.path()).pop().unwrap();
            let end = std::fs::metadata(&file).unwrap().len();
            locations.push((file, end - 24 - size as u64..end, bytes));
        }
        let count = locations.len() as u64;
        let files = segment_paths(folder.path());
        let mut touched = BTreeSet::new();
        for (file, offset, mask) in damage {
            let file = file.get(&files);
            let mut bytes = std::fs::read(file).unwrap();
            let offset = offset.index(bytes.len());
            bytes[offset] ^= mask;
            std::fs::write(file, bytes).unwrap();
            touched.extend((0..).zip(&locations).filter(|(_, (path, range, _))| path == file && range.contains(&(offset as u64))).map(|(n, _)| n));
        }
        drop(buffer);
        let mut buffer = Buffer::open(folder.path(), config()).unwrap();
        let (records, missing) = drain(&mut buffer);
        // A byte that was damaged twice may have its old value again, so its record can be read.
        for (sequence, bytes) in &records {
            prop_assert_eq!(bytes, &locations[*sequence as usize].2);
        }
        prop_assert!(records.is_sorted_by(|a, b| a.0 < b.0));
        let read: BTreeSet<u64> = records.iter().map(|(sequence, _)| *sequence).collect();
        for (sequence, _) in (0..count).zip(&locations) {
            prop_assert!(read.contains(&sequence) || touched.contains(&sequence), "record {} is missing", sequence);
        }
        // Damage at the very end looks like an incomplete end, which is truncated and counted in bytes.
        let trailing = count - read.last().map_or(0, |last| last + 1);
        prop_assert!(missing + trailing >= count - read.len() as u64);
        prop_assert!(missing == count - read.len() as u64 || buffer.torn_bytes() > 0);
    }
}
