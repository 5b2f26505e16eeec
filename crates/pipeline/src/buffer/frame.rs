//! The format of records in a segment file: a marker, a header with a checksum, and the content with its own checksum.
//!
//! Pure. The header's checksum detects a damaged length. After damage, reading resumes at the next marker with valid
//! checksums, so that one damaged record does not affect others.

use encryption::RecordCipher;

/// The first bytes of a segment.
pub(super) const MAGIC: [u8; 8] = *b"HFSEG\x00\x01\n";
/// The first bytes of a record.
const MARKER: [u8; 4] = [0xA7, 0x5E, 0xC0, 0x1D];
/// The size of a header: marker, length, sequence number, CRC32C of the content, CRC32C of the preceding header bytes.
/// Numbers are little-endian.
pub(super) const HEADER_BYTES: usize = 4 + 4 + 8 + 4 + 4;
/// The maximum size of a record's content, in bytes.
pub const RECORD_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum size of a record's content on the disk.
const STORED_BYTES_MAX: usize = RECORD_BYTES_MAX + RecordCipher::OVERHEAD_BYTES;
/// Set in the length of a record whose content is sealed: encrypted with the key of its segment, a [`RecordCipher`].
const SEALED: u32 = 1 << 31;

/// Appends a record. With a key, its content is sealed.
pub(super) fn write(out: &mut Vec<u8>, sequence: u64, content: &[u8], key: Option<&RecordCipher>) {
    let sealed = key.map(|key| key.seal(sequence, content));
    let bytes = sealed.as_deref().unwrap_or(content);
    let start = out.len();
    let length = u32::try_from(bytes.len()).expect("records are bounded") | if key.is_some() { SEALED } else { 0 };
    out.reserve(HEADER_BYTES + bytes.len());
    out.extend_from_slice(&MARKER);
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&sequence.to_le_bytes());
    out.extend_from_slice(&crc32c::crc32c(bytes).to_le_bytes());
    let checksum = crc32c::crc32c(&out[start..]);
    out.extend_from_slice(&checksum.to_le_bytes());
    out.extend_from_slice(bytes);
}

/// A record found in a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RecordFrame<'a> {
    /// Its byte range in the segment, including the header.
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) sequence: u64,
    pub(super) is_sealed: bool,
    /// The content as it is stored.
    bytes: &'a [u8],
}

impl RecordFrame<'_> {
    /// Returns the content, or `None` if it is sealed and does not open with this key.
    pub(super) fn content(&self, key: Option<&RecordCipher>) -> Option<Vec<u8>> {
        if self.is_sealed { key?.open(self.sequence, self.bytes).ok() } else { Some(self.bytes.to_vec()) }
    }
}

/// Returns the next valid record at or after offset `from` with a sequence number less than `sequence_end`. Skipped bytes are
/// damaged.
pub(super) fn find_next(segment: &[u8], from: usize, sequence_end: u64) -> Option<RecordFrame<'_>> {
    let mut offset = from;
    loop {
        let rest = segment.get(offset..)?;
        offset += memchr::memmem::find(rest, &MARKER)?;
        // An impossible sequence number means that these bytes are part of another record's content.
        if let Some(frame) = decode_at(segment, offset).filter(|frame| frame.sequence < sequence_end) {
            return Some(frame);
        }
        offset += 1;
    }
}

/// Returns whether a segment that begins with these bytes is encrypted; `None` if they have no whole record. Plaintext
/// records never follow sealed ones, so the first record tells.
pub fn is_sealed(segment: &[u8]) -> Option<bool> {
    find_next(segment, MAGIC.len(), u64::MAX).map(|frame| frame.is_sealed)
}

/// Decodes the record at offset `start`. Returns `None` if it is incomplete or a checksum is wrong.
fn decode_at(segment: &[u8], start: usize) -> Option<RecordFrame<'_>> {
    let header = segment.get(start..start + HEADER_BYTES)?;
    let u32_at = |from: usize| u32::from_le_bytes(header[from..from + 4].try_into().expect("slice has 4 bytes"));
    if crc32c::crc32c(&header[..HEADER_BYTES - 4]) != u32_at(HEADER_BYTES - 4) {
        return None;
    }
    let length = (u32_at(4) & !SEALED) as usize;
    let sequence = u64::from_le_bytes(header[8..16].try_into().expect("slice has 8 bytes"));
    let content_start = start + HEADER_BYTES;
    let end = start + HEADER_BYTES + length;
    let bytes = segment.get(content_start..end).filter(|_| length <= STORED_BYTES_MAX)?;
    let is_sealed = u32_at(4) & SEALED != 0;
    (crc32c::crc32c(bytes) == u32_at(16)).then_some(RecordFrame { start, end, sequence, is_sealed, bytes })
}

/// The fuzzing entry point: writes a segment, damages some bytes, and checks that every undamaged record is found.
#[cfg(fuzzing)]
pub fn fuzz(records: &[&[u8]], damage: &[(u16, u8)]) {
    // Skips content with a marker: it could be a valid record inside a damaged one.
    if records.iter().any(|bytes| memchr::memmem::find(bytes, &MARKER).is_some()) {
        return;
    }
    let mut segment = Vec::new();
    let mut ranges = Vec::new();
    for (sequence, bytes) in (0..).zip(records) {
        let start = segment.len();
        write(&mut segment, sequence, bytes, None);
        ranges.push(start..segment.len());
    }
    let original = segment.clone();
    for (offset, mask) in damage {
        if let Some(byte) = segment.get_mut(usize::from(*offset)) {
            *byte ^= mask;
        }
    }
    let mut position = 0;
    let mut found_ranges = Vec::new();
    while let Some(record) = find_next(&segment, position, records.len() as u64) {
        assert!(record.start >= position && record.end > record.start, "the offset advances");
        position = record.end;
        found_ranges.push(record.start..record.end);
    }
    let mut intact = ranges.into_iter().filter(|range| segment[range.clone()] == original[range.clone()]);
    assert!(intact.all(|range| found_ranges.contains(&range)), "intact records are found");
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read_all(segment: &[u8], key: Option<&RecordCipher>) -> Vec<(u64, Vec<u8>)> {
        let mut offset = 0;
        let mut records = Vec::new();
        while let Some(record) = find_next(segment, offset, u64::MAX) {
            assert!(record.end > offset, "the offset advances");
            offset = record.end;
            records.extend(record.content(key).map(|content| (record.sequence, content)));
        }
        records
    }

    proptest! {
        #[test]
        fn reading_arbitrary_segment_bytes_never_panics(bytes: Vec<u8>) {
            let _ = read_all(&bytes, None);
        }
        #[test]
        fn damaged_buffer_record_leaves_others_readable(
            records in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 1..12),
            damage_index: proptest::sample::Index, mask in 1..=255_u8, is_encrypted: bool,
        ) {
            let key = encryption::testing::file_cipher(1).record_cipher("x").filter(|_| is_encrypted);
            let mut segment = Vec::new();
            let mut ends = Vec::new();
            for (sequence, bytes) in records.iter().enumerate() {
                write(&mut segment, sequence as u64, bytes, key.as_ref());
                ends.push(segment.len());
            }
            let offset = damage_index.index(segment.len());
            segment[offset] ^= mask;
            let damaged = ends.iter().position(|end| offset < *end).unwrap();
            let expected: Vec<(u64, Vec<u8>)> = (0..).zip(records).filter(|(n, _)| *n != damaged as u64).collect();
            prop_assert_eq!(read_all(&segment, key.as_ref()), expected);
        }
    }
}
