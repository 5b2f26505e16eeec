//! The content of objects: pieces of one random pool, so that it costs the client nothing to send or to verify.
//!
//! Each object has other pieces, because Garage stores equal blocks once.

use bytes::Bytes;
use std::sync::LazyLock;

const PIECE_BYTES: u64 = 256 << 10;
/// The number of offsets in the pool at which a piece may start.
const START_OFFSETS: u64 = 16 << 20;

static POOL: LazyLock<Bytes> =
    LazyLock::new(|| (0..(START_OFFSETS + PIECE_BYTES) / 8).flat_map(|word| splitmix64(word).to_le_bytes()).collect());

/// An object. Its number is its name, and decides its content.
#[derive(Clone, Copy)]
pub struct TestObject {
    pub number: u64,
    pub size: u64,
}

impl TestObject {
    /// Returns the content from an offset to the end of its piece; nothing beyond the object's end.
    fn piece(self, offset: u64) -> Bytes {
        let piece_offset = offset % PIECE_BYTES;
        let start = splitmix64(splitmix64(self.number) ^ (offset / PIECE_BYTES)) % START_OFFSETS + piece_offset;
        let length = (PIECE_BYTES - piece_offset).min(self.size.saturating_sub(offset));
        POOL.slice(start as usize..(start + length) as usize)
    }

    pub fn pieces(self) -> impl Iterator<Item = Bytes> {
        (0..self.size.div_ceil(PIECE_BYTES)).map(move |piece| self.piece(piece * PIECE_BYTES))
    }

    /// Returns whether the object has these bytes at an offset.
    pub fn matches_at(self, mut offset: u64, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let piece = self.piece(offset);
            let length = piece.len().min(bytes.len());
            if length == 0 || piece[..length] != bytes[..length] {
                return false;
            }
            offset += length as u64;
            bytes = &bytes[length..];
        }
        true
    }
}

/// Scatters a number, as SplitMix64 does.
pub fn splitmix64(number: u64) -> u64 {
    let mut state = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_detects_wrong_content_in_downloaded_object() {
        let object = TestObject { number: 1, size: PIECE_BYTES + 100 };
        let content: Vec<u8> = object.pieces().flatten().collect();
        assert_eq!(content.len() as u64, object.size);
        assert!(object.matches_at(7, &content[7..]));
        assert!(!object.matches_at(8, &content[7..99]));
        assert!(!TestObject { number: 2, ..object }.matches_at(0, &content));
        assert!(!TestObject { size: PIECE_BYTES, ..object }.matches_at(0, &content));
    }
}
