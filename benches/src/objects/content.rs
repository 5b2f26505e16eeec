//! The content of objects: pieces of one random pool, so that it costs the client nothing to send or to verify.
//!
//! Each object has other pieces, because Garage stores equal blocks once.

use bytes::Bytes;
use std::sync::LazyLock;

const PIECE_BYTES: u64 = 256 << 10;
/// The number of offsets in the pool at which a piece may start.
const STARTS: u64 = 16 << 20;

static POOL: LazyLock<Bytes> =
    LazyLock::new(|| (0..(STARTS + PIECE_BYTES) / 8).flat_map(|word| mix(word).to_le_bytes()).collect());

/// An object. Its number is its name, and decides its content.
#[derive(Clone, Copy)]
pub struct Object {
    pub number: u64,
    pub size: u64,
}

impl Object {
    /// Returns the content from an offset to the end of its piece; nothing beyond the object's end.
    fn piece(self, offset: u64) -> Bytes {
        let within = offset % PIECE_BYTES;
        let start = mix(mix(self.number) ^ (offset / PIECE_BYTES)) % STARTS + within;
        let length = (PIECE_BYTES - within).min(self.size.saturating_sub(offset));
        POOL.slice(start as usize..(start + length) as usize)
    }

    pub fn pieces(self) -> impl Iterator<Item = Bytes> {
        (0..self.size.div_ceil(PIECE_BYTES)).map(move |piece| self.piece(piece * PIECE_BYTES))
    }

    /// Returns whether the object has these bytes at an offset.
    pub fn has(self, mut offset: u64, mut bytes: &[u8]) -> bool {
        while !bytes.is_empty() {
            let piece = self.piece(offset);
            let length = piece.len().min(bytes.len());
            if length == 0 || piece[..length] != bytes[..length] {
                return false;
            }
            offset = offset + length as u64;
            bytes = &bytes[length..];
        }
        true
    }
}

/// Scatters a number, as SplitMix64 does.
pub fn mix(number: u64) -> u64 {
    let mut state = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    state ^ (state >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_has_its_own_bytes_only() {
        let object = Object { number: 1, size: PIECE_BYTES + 100 };
        let whole: Vec<u8> = object.pieces().flatten().collect();
        assert_eq!(whole.len() as u64, object.size);
        assert!(object.has(7, &whole[7..]));
        assert!(!object.has(8, &whole[7..99]));
        assert!(!Object { number: 2, ..object }.has(0, &whole));
        assert!(!Object { size: PIECE_BYTES, ..object }.has(0, &whole));
    }
}
