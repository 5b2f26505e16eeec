use super::*;
use proptest::prelude::*;

/// Writes logical records as RocksDB does. Returns the file and the offset at which each record ends.
fn file_of(records: &[Vec<u8>]) -> (Vec<u8>, Vec<usize>) {
    let mut file = Vec::new();
    let mut ends = Vec::new();
    for record in records {
        let mut rest = &record[..];
        let mut is_first = true;
        loop {
            let room = BLOCK_BYTES - file.len() % BLOCK_BYTES;
            if room < HEADER_BYTES {
                file.resize(file.len() + room, 0);
                continue;
            }
            let (part, later) = rest.split_at(rest.len().min(room - HEADER_BYTES));
            let kind = match (is_first, later.is_empty()) {
                (true, true) => FULL,
                (true, false) => FIRST,
                (false, false) => MIDDLE,
                (false, true) => LAST,
            };
            let sum = crc32c::crc32c_append(crc32c::crc32c(&[kind]), part);
            file.extend_from_slice(&sum.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes());
            file.extend_from_slice(&(part.len() as u16).to_le_bytes());
            file.push(kind);
            file.extend_from_slice(part);
            rest = later;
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
    (0..size).map(|at| ((at as u8).wrapping_mul(31) ^ seed) | 1).collect()
}

/// Encrypts a file, appends prefilled zeros, lets `corrupt` change the stored bytes, and classifies the result.
fn prefilled(file: &[u8], harm: impl FnOnce(&mut [u8])) -> Tail {
    let mut key = vec![0; file.len() + BLOCK_BYTES];
    blake3::Hasher::new().finalize_xof().fill(&mut key);
    let apply = |bytes: &[u8]| bytes.iter().zip(&key).map(|(byte, key)| byte ^ key).collect::<Vec<u8>>();
    let mut stored = apply(file);
    stored.resize(key.len(), 0);
    harm(&mut stored);
    examine(&apply(&stored), &stored, true)
}

#[test]
fn a_write_over_zeros_may_stop_within_its_header() {
    let (file, ends) = file_of(&[content(400, 1), content(400, 2)]);
    for written in 1..=HEADER_BYTES + 1 {
        let found = prefilled(&file, |stored| stored[ends[0] + written..].fill(0));
        assert_eq!(found, Tail::Torn { keep: ends[0] }, "after {written} bytes");
    }
}

/// Writes a record after one of `before` bytes, and drops each combination of its pages. `key` encrypts the file, which
/// is then prefilled with zeros.
fn check_lost_pages(before: usize, size: usize, key: Option<&[u8]>) {
    let (mut file, ends) = file_of(&[content(before, 1), content(size, 2)]);
    let keep = ends[0];
    let end = ends[1];
    let room = BLOCK_BYTES - keep % BLOCK_BYTES;
    let begin = if room < HEADER_BYTES { keep + room } else { keep };
    let page_bytes = if key.is_some() { SECTOR_BYTES } else { PAGE_BYTES };
    let mut whole = file.clone();
    if let Some(key) = key {
        whole.iter_mut().zip(key).for_each(|(byte, key)| *byte ^= key);
        whole.resize(end + SECTOR_BYTES, 0);
        file.extend(&key[end..end + SECTOR_BYTES]);
    }
    let pages = begin / page_bytes..end.div_ceil(page_bytes);
    for lost in 1..1_u32 << pages.len() {
        let mut bytes = file.clone();
        let mut stored = whole.clone();
        for page in pages.clone().filter(|page| (lost >> (page - pages.start)) & 1 == 1) {
            for at in (page * page_bytes).max(begin)..((page + 1) * page_bytes).min(end) {
                bytes[at] = key.map_or(0, |key| key[at]);
                stored[at] = 0;
            }
        }
        let found = examine(&bytes, &stored, key.is_some());
        let is_cut = [Tail::Torn { keep }, Tail::Prefilled { keep }].contains(&found);
        assert!(is_cut || stored == whole, "{found:?} of {begin}..{end} without the pages {lost:b}");
    }
}

#[test]
fn a_write_may_lack_any_of_its_sectors_wherever_it_begins_and_ends() {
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
fn a_plain_write_may_lack_any_of_its_pages_wherever_it_begins_and_ends() {
    for shift in 1..=PAGE_BYTES {
        check_lost_pages(shift, 3, None);
        check_lost_pages(shift, 100, None);
    }
}

#[test]
fn a_last_byte_that_is_zero_and_alone_in_its_page_does_not_hide_a_flipped_bit() {
    let (mut file, _) = file_of(&[[content(PAGE_BYTES - HEADER_BYTES, 1), vec![0]].concat()]);
    assert_eq!(file[PAGE_BYTES..], [0]);
    file[100] ^= 4;
    assert_eq!(examine(&file, &file, false), Tail::Damaged { at: 0 });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_write_that_stopped_anywhere_is_cut_off_behind_the_last_whole_record(
        records in records(), place in any::<prop::sample::Index>(),
    ) {
        let (file, ends) = file_of(&records);
        prop_assert_eq!(examine(&file, &file, false), Tail::Whole);
        let length = place.index(file.len());
        let keep = ends.iter().rev().find(|end| **end <= length).copied().unwrap_or(0);
        match examine(&file[..length], &file[..length], false) {
            Tail::Torn { keep: found } => prop_assert_eq!(found, keep),
            // A cut between records, or after the padding of a block, loses nothing.
            Tail::Whole => prop_assert!(file[keep..length].iter().all(|byte| *byte == 0)),
            other => prop_assert!(false, "{:?} of {}", other, length),
        }
    }

    #[test]
    fn a_flipped_bit_is_never_taken_for_an_unfinished_write(
        records in records(), place in any::<prop::sample::Index>(), bit in 0_u8..8,
    ) {
        let (mut file, ends) = file_of(&records);
        let at = place.index(file.len());
        file[at] ^= 1 << bit;
        // The padding at the end of a block has no meaning.
        let is_padding = BLOCK_BYTES - at % BLOCK_BYTES < HEADER_BYTES && !ends.contains(&(at + 1));
        let found = examine(&file, &file, false);
        prop_assert!(matches!(found, Tail::Damaged { .. }) || is_padding, "{:?} at {} of {}", found, at, file.len());
    }

    #[test]
    fn pages_that_were_never_written_are_cut_off_only_at_the_end(records in records()) {
        let (mut file, ends) = file_of(&records);
        let keep = ends[ends.len() - 1];
        let grown = (keep + 2 * PAGE_BYTES).next_multiple_of(PAGE_BYTES);
        file.resize(grown, 0);
        let found = examine(&file, &file, false);
        prop_assert!(matches!(found, Tail::Torn { keep: found } if found == keep), "{:?}, not {}", found, keep);
        let (behind, _) = file_of(&[content(100, 7)]);
        file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
        file.extend(behind);
        let is_damage = matches!(examine(&file, &file, false), Tail::Damaged { .. });
        prop_assert!(is_damage);
    }

    #[test]
    fn any_pages_of_the_last_write_may_be_missing_and_none_of_an_earlier_one(
        before in records(), size in 20_000_usize..200_000, lost in prop::collection::vec(any::<bool>(), 64),
    ) {
        let (_, ends) = file_of(&before);
        let keep = ends[ends.len() - 1];
        let (mut file, _) = file_of(&[before, vec![content(size, 5)]].concat());
        let whole = file.clone();
        // A page shared with the previous record keeps the part that was already synced.
        let mut first_lost = None;
        for page in keep / PAGE_BYTES..file.len().div_ceil(PAGE_BYTES) {
            if lost[page % lost.len()] {
                let from = (page * PAGE_BYTES).max(keep);
                let to = ((page + 1) * PAGE_BYTES).min(file.len());
                // A short run of zeros cannot be distinguished from damage, so such cases are skipped.
                prop_assume!(to - from >= ZEROS_MIN);
                file[from..to].fill(0);
                first_lost.get_or_insert(from);
            }
        }
        prop_assume!(first_lost.is_some());
        let found = examine(&file, &file, false);
        prop_assert!(matches!(found, Tail::Torn { keep: found } if found == keep), "{:?}, not {}", found, keep);
        // Another write after it proves that it had been synced.
        let (behind, _) = file_of(&[content(100, 7)]);
        file.resize(file.len().next_multiple_of(BLOCK_BYTES), 0);
        file.extend(behind);
        let is_damage = matches!(examine(&file, &file, false), Tail::Damaged { .. });
        prop_assert!(is_damage);
        prop_assert_eq!(examine(&whole, &whole, false), Tail::Whole);
    }

    #[test]
    fn zeros_ahead_of_the_end_do_not_hide_a_flipped_bit(records in records(), back in 1_usize..400, bit in 0_u8..8) {
        let (file, _) = file_of(&records);
        prop_assert_eq!(prefilled(&file, |_| {}), Tail::Prefilled { keep: file.len() });
        let at = file.len().saturating_sub(back);
        prop_assume!(BLOCK_BYTES - at % BLOCK_BYTES >= HEADER_BYTES);
        let found = prefilled(&file, |stored| stored[at] ^= 1 << bit);
        prop_assert!(matches!(found, Tail::Damaged { .. }), "{:?} at {} of {}", found, at, file.len());
    }

    #[test]
    fn a_write_over_zeros_may_stop_anywhere_or_lack_a_sector(
        before in records(), size in 600_usize..70_000, place in any::<prop::sample::Index>(), goes_on: bool,
    ) {
        let keep = file_of(&before).0.len();
        let (file, _) = file_of(&[before, vec![content(size, 5)]].concat());
        let at = keep + place.index(file.len() - keep);
        let sector = (at - at % SECTOR_BYTES).max(keep)..(at + 1).next_multiple_of(SECTOR_BYTES).min(file.len());
        let lost = if goes_on { sector } else { at..file.len() };
        // A short run of zeros in a record cannot be distinguished from damage.
        prop_assume!(lost.len().min(BLOCK_BYTES - lost.start % BLOCK_BYTES) >= ZEROS_MIN + HEADER_BYTES);
        let found = prefilled(&file, |stored| stored[lost].fill(0));
        prop_assert!([Tail::Torn { keep }, Tail::Prefilled { keep }].contains(&found), "{:?}, not {}", found, keep);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..2000), from in 0_usize..300) {
        let (mut file, _) = file_of(&[content(from + 1, 3)]);
        file.extend(bytes);
        examine(&file, &file, false);
        prefilled(&file, |_| {});
    }
}
