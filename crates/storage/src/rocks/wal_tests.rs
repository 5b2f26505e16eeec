use super::*;
use proptest::prelude::*;

/// Writes logical records as RocksDB does. Returns the file and the offset at which each record ends.
fn build_wal(records: &[Vec<u8>]) -> (Vec<u8>, Vec<usize>) {
    let mut file = Vec::new();
    let mut ends = Vec::new();
    for record in records {
        let mut rest = &record[..];
        let mut is_first = true;
        loop {
            let block_remaining = BLOCK_BYTES - file.len() % BLOCK_BYTES;
            if block_remaining < HEADER_BYTES {
                file.resize(file.len() + block_remaining, 0);
                continue;
            }
            let (part, remainder) = rest.split_at(rest.len().min(block_remaining - HEADER_BYTES));
            let kind = match (is_first, remainder.is_empty()) {
                (true, true) => FULL,
                (true, false) => FIRST,
                (false, false) => MIDDLE,
                (false, true) => LAST,
            };
            let checksum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), part);
            file.extend_from_slice(&checksum.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes());
            file.extend_from_slice(&(part.len() as u16).to_le_bytes());
            file.push(kind);
            file.extend_from_slice(part);
            rest = remainder;
            is_first = false;
            if rest.is_empty() {
                break;
            }
        }
        ends.push(file.len());
    }
    (file, ends)
}

fn records() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let size = prop_oneof![4 => 1_usize..300, 1 => 30_000_usize..70_000];
    prop::collection::vec((size, any::<u8>()).prop_map(|(size, seed)| content(size, seed)), 1..8)
}

fn content(size: usize, seed: u8) -> Vec<u8> {
    (0..size).map(|offset| ((offset as u8).wrapping_mul(31) ^ seed) | 1).collect()
}

/// Encrypts a file, appends prefilled zeros, lets `corrupt` change the stored bytes, and classifies the result.
fn classify_prefilled(file: &[u8], corrupt: impl FnOnce(&mut [u8])) -> WalTail {
    let mut key = vec![0; file.len() + BLOCK_BYTES];
    blake3::Hasher::new().finalize_xof().fill(&mut key);
    let apply = |bytes: &[u8]| bytes.iter().zip(&key).map(|(byte, key)| byte ^ key).collect::<Vec<u8>>();
    let mut stored = apply(file);
    stored.resize(key.len(), 0);
    corrupt(&mut stored);
    classify_tail(&apply(&stored), &stored, true)
}

#[test]
fn torn_record_header_in_preallocated_wal_is_classified_as_torn_write() {
    let (file, ends) = build_wal(&[content(400, 1), content(400, 2)]);
    for written in 1..=HEADER_BYTES + 1 {
        let tail = classify_prefilled(&file, |stored| stored[ends[0] + written..].fill(0));
        assert_eq!(tail, WalTail::Torn { valid_bytes: ends[0] }, "after {written} bytes");
    }
}

/// Writes a record after one of `before` bytes, and drops each combination of its pages. `key` encrypts the file, which
/// is then prefilled with zeros.
fn check_lost_pages(before: usize, size: usize, key: Option<&[u8]>) {
    let (mut file, ends) = build_wal(&[content(before, 1), content(size, 2)]);
    let valid_bytes = ends[0];
    let end = ends[1];
    let block_remaining = BLOCK_BYTES - valid_bytes % BLOCK_BYTES;
    let start = if block_remaining < HEADER_BYTES { valid_bytes + block_remaining } else { valid_bytes };
    let page_bytes = if key.is_some() { SECTOR_BYTES } else { PAGE_BYTES };
    let mut intact = file.clone();
    if let Some(key) = key {
        intact.iter_mut().zip(key).for_each(|(byte, key)| *byte ^= key);
        intact.resize(end + SECTOR_BYTES, 0);
        file.extend(&key[end..end + SECTOR_BYTES]);
    }
    let pages = start / page_bytes..end.div_ceil(page_bytes);
    for lost in 1..1_u32 << pages.len() {
        let mut bytes = file.clone();
        let mut stored = intact.clone();
        for page in pages.clone().filter(|page| (lost >> (page - pages.start)) & 1 == 1) {
            for offset in (page * page_bytes).max(start)..((page + 1) * page_bytes).min(end) {
                bytes[offset] = key.map_or(0, |key| key[offset]);
                stored[offset] = 0;
            }
        }
        let tail = classify_tail(&bytes, &stored, key.is_some());
        let is_cut = [WalTail::Torn { valid_bytes }, WalTail::Prefilled { valid_bytes }].contains(&tail);
        assert!(is_cut || stored == intact, "{tail:?} of {start}..{end} without the pages {lost:b}");
    }
}

#[test]
fn encrypted_wal_write_with_missing_sectors_is_treated_as_torn() {
    let mut key = vec![0; 2 * BLOCK_BYTES];
    blake3::Hasher::new().finalize_xof().fill(&mut key);
    for shift in 1..=SECTOR_BYTES {
        // The larger sizes leave a few bytes in both the first and the last sector.
        for size in [1, 3, 100, 507, 509, 511, 1_020] {
            check_lost_pages(shift, size, Some(&key));
            check_lost_pages(BLOCK_BYTES - HEADER_BYTES - shift, size, Some(&key));
        }
    }
}

#[test]
fn missing_pages_in_unencrypted_wal_are_treated_as_torn_write() {
    for shift in 1..=PAGE_BYTES {
        check_lost_pages(shift, 3, None);
        check_lost_pages(shift, 100, None);
    }
}

#[test]
fn trailing_zero_byte_does_not_hide_wal_damage() {
    let (mut file, _) = build_wal(&[[content(PAGE_BYTES - HEADER_BYTES, 1), vec![0]].concat()]);
    assert_eq!(file[PAGE_BYTES..], [0]);
    file[100] ^= 4;
    assert_eq!(classify_tail(&file, &file, false), WalTail::Damaged { offset: 0 });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn torn_wal_is_truncated_to_last_complete_record(
        records in records(), position in any::<prop::sample::Index>(),
    ) {
        let (file, ends) = build_wal(&records);
        prop_assert_eq!(classify_tail(&file, &file, false), WalTail::Complete);
        let length = position.index(file.len());
        let valid_bytes = ends.iter().rev().find(|end| **end <= length).copied().unwrap_or(0);
        match classify_tail(&file[..length], &file[..length], false) {
            WalTail::Torn { valid_bytes: tail } => prop_assert_eq!(tail, valid_bytes),
            // A cut between records, or after the padding of a block, loses nothing.
            WalTail::Complete => prop_assert!(file[valid_bytes..length].iter().all(|byte| *byte == 0)),
            other => prop_assert!(false, "{:?} of {}", other, length),
        }
    }

    #[test]
    fn flipped_wal_bit_is_never_classified_as_torn_write(
        records in records(), position in any::<prop::sample::Index>(), bit in 0_u8..8,
    ) {
        let (mut file, ends) = build_wal(&records);
        let offset = position.index(file.len());
        file[offset] ^= 1 << bit;
        // The padding at the end of a block has no meaning.
        let is_padding = BLOCK_BYTES - offset % BLOCK_BYTES < HEADER_BYTES && !ends.contains(&(offset + 1));
        let tail = classify_tail(&file, &file, false);
        prop_assert!(matches!(tail, WalTail::Damaged { .. }) || is_padding, "{:?} at {} of {}", tail, offset, file.len());
    }

    #[test]
    fn zeroed_wal_pages_count_as_torn_only_at_end(records in records()) {
        let (mut file, ends) = build_wal(&records);
        let valid_bytes = ends[ends.len() - 1];
        let grown = (valid_bytes + 2 * PAGE_BYTES).next_multiple_of(PAGE_BYTES);
        file.resize(grown, 0);
        let tail = classify_tail(&file, &file, false);
        prop_assert!(matches!(tail, WalTail::Torn { valid_bytes: tail } if tail == valid_bytes), "{:?}, not {}", tail, valid_bytes);
        let (next_write, _) = build_wal(&[content(100, 7)]);
        file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
        file.extend(next_write);
        let is_damage = matches!(classify_tail(&file, &file, false), WalTail::Damaged { .. });
        prop_assert!(is_damage);
    }

    #[test]
    fn missing_wal_pages_are_tolerated_only_in_last_write(
        before in records(), size in 20_000_usize..200_000, lost in prop::collection::vec(any::<bool>(), 64),
    ) {
        let (_, ends) = build_wal(&before);
        let valid_bytes = ends[ends.len() - 1];
        let (mut file, _) = build_wal(&[before, vec![content(size, 5)]].concat());
        let intact = file.clone();
        // A page shared with the previous record keeps the part that was already synced.
        let mut first_lost = None;
        for page in valid_bytes / PAGE_BYTES..file.len().div_ceil(PAGE_BYTES) {
            if lost[page % lost.len()] {
                let from = (page * PAGE_BYTES).max(valid_bytes);
                let to = ((page + 1) * PAGE_BYTES).min(file.len());
                // A short run of zeros cannot be distinguished from damage, so such cases are skipped.
                prop_assume!(to - from >= ZEROS_MIN);
                file[from..to].fill(0);
                first_lost.get_or_insert(from);
            }
        }
        prop_assume!(first_lost.is_some());
        let tail = classify_tail(&file, &file, false);
        prop_assert!(matches!(tail, WalTail::Torn { valid_bytes: tail } if tail == valid_bytes), "{:?}, not {}", tail, valid_bytes);
        // Another write after it proves that it had been synced.
        let (next_write, _) = build_wal(&[content(100, 7)]);
        file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
        file.extend(next_write);
        let is_damage = matches!(classify_tail(&file, &file, false), WalTail::Damaged { .. });
        prop_assert!(is_damage);
        prop_assert_eq!(classify_tail(&intact, &intact, false), WalTail::Complete);
    }

    #[test]
    fn wal_corruption_is_detected_in_preallocated_file(records in records(), from_end in 1_usize..400, bit in 0_u8..8) {
        let (file, _) = build_wal(&records);
        prop_assert_eq!(classify_prefilled(&file, |_| {}), WalTail::Prefilled { valid_bytes: file.len() });
        let offset = file.len().saturating_sub(from_end);
        prop_assume!(BLOCK_BYTES - offset % BLOCK_BYTES >= HEADER_BYTES);
        let tail = classify_prefilled(&file, |stored| stored[offset] ^= 1 << bit);
        prop_assert!(matches!(tail, WalTail::Damaged { .. }), "{:?} at {} of {}", tail, offset, file.len());
    }

    #[test]
    fn incomplete_write_in_prefilled_wal_is_cut_off(
        before in records(), size in 600_usize..70_000, position in any::<prop::sample::Index>(), loses_one_sector: bool,
    ) {
        let valid_bytes = build_wal(&before).0.len();
        let (file, _) = build_wal(&[before, vec![content(size, 5)]].concat());
        let offset = valid_bytes + position.index(file.len() - valid_bytes);
        let sector = (offset - offset % SECTOR_BYTES).max(valid_bytes)..(offset + 1).next_multiple_of(SECTOR_BYTES).min(file.len());
        let lost = if loses_one_sector { sector } else { offset..file.len() };
        // A short run of zeros in a record cannot be distinguished from damage.
        prop_assume!(lost.len().min(BLOCK_BYTES - lost.start % BLOCK_BYTES) >= ZEROS_MIN + HEADER_BYTES);
        let tail = classify_prefilled(&file, |stored| stored[lost].fill(0));
        prop_assert!([WalTail::Torn { valid_bytes }, WalTail::Prefilled { valid_bytes }].contains(&tail), "{:?}, not {}", tail, valid_bytes);
    }

    #[test]
    fn wal_tail_classification_never_panics_on_arbitrary_bytes(bytes in prop::collection::vec(any::<u8>(), 0..2000), from in 0_usize..300) {
        let (mut file, _) = build_wal(&[content(from + 1, 3)]);
        file.extend(bytes);
        classify_tail(&file, &file, false);
        classify_prefilled(&file, |_| {});
    }
}
