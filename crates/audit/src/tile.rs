//! The files of a log, named and encoded as in C2SP tlog-tiles: tiles of hashes, and bundles of entries.
//!
//! Paths are relative to the log's prefix: `tile/<L>/<N>[.p/<W>]` and `tile/entries/<N>[.p/<W>]`. Only one spelling of
//! each path and one encoding of each bundle is accepted.

pub use crate::merkle::TILE_HEIGHT;

use std::fmt;
use std::str::FromStr;

use crate::merkle::{HASH_SIZE_BYTES, Hash};

/// The number of hashes in a full tile, and of entries in a full bundle.
pub const TILE_WIDTH: u16 = 1 << TILE_HEIGHT;
/// The size of the largest entry in bytes, as its length prefix can express it.
pub const ENTRY_SIZE_BYTES_MAX: usize = u16::MAX as usize;
/// The highest tile level of a tree of 2^64 leaves.
pub const LEVEL_MAX: u8 = 7;

/// An index is written in groups of three digits, all but the last prefixed with `x`: 1234067 is `x001/x234/067`.
const DIGIT_GROUP_BASE: u64 = 1000;
/// The number of groups in the largest index: 2^64 has 20 digits.
const DIGIT_GROUPS_MAX: usize = 7;

/// The content of a tile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TileKind {
    /// The hashes of a tile level. Level 0 has the hashes of the leaves.
    Hashes {
        /// The level, at most [`LEVEL_MAX`].
        level: u8,
    },
    /// The entries themselves.
    Entries,
}

/// A file of a log. Its values are always valid for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tile {
    kind: TileKind,
    index: u64,
    width: u16,
}

/// The error for a text that is not the path of a tile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid tile path")]
pub struct ParseTileError;

/// The reason why a bundle could not be encoded or decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BundleError {
    /// An entry is longer than its length prefix can express.
    #[error("entry {position} of the bundle has {size_bytes} bytes, more than {ENTRY_SIZE_BYTES_MAX}")]
    EntryTooLong {
        /// The position of the entry in the bundle.
        position: usize,
        size_bytes: usize,
    },
    /// The bytes end inside an entry.
    #[error("the bundle ends inside its entry {position}")]
    Truncated {
        /// The position of the entry in the bundle.
        position: usize,
    },
    /// There are more entries than a bundle can have.
    #[error("the bundle has more than {TILE_WIDTH} entries")]
    TooManyEntries,
}

impl Tile {
    /// Creates a tile of hashes; `None` if the level is above [`LEVEL_MAX`] or the width is not 1 to 256.
    pub fn hashes(level: u8, index: u64, width: u16) -> Option<Self> {
        let is_valid = level <= LEVEL_MAX && (1..=TILE_WIDTH).contains(&width);
        is_valid.then_some(Self { kind: TileKind::Hashes { level }, index, width })
    }

    /// Creates a bundle of entries; `None` if the width is not 1 to 256.
    pub fn entries(index: u64, width: u16) -> Option<Self> {
        (1..=TILE_WIDTH).contains(&width).then_some(Self { kind: TileKind::Entries, index, width })
    }

    pub fn kind(&self) -> TileKind {
        self.kind
    }

    /// Returns the number of full tiles of its level to its left.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the number of hashes or entries, which is 256 in a full tile.
    pub fn width(&self) -> u16 {
        self.width
    }

    /// Returns the index of its first hash or entry on its level.
    pub fn first_index(&self) -> u64 {
        self.index.saturating_mul(u64::from(TILE_WIDTH))
    }

    /// Returns the tile as it is in a tree of `size` leaves: full, partial, or `None` if the tree does not reach it.
    pub fn in_tree(kind: TileKind, index: u64, size: u64) -> Option<Self> {
        let level = match kind {
            TileKind::Hashes { level } if level <= LEVEL_MAX => level,
            TileKind::Hashes { .. } => return None,
            TileKind::Entries => 0,
        };
        let level_size = size >> (u32::from(level) * u32::from(TILE_HEIGHT));
        let remaining = level_size.checked_sub(index.checked_mul(u64::from(TILE_WIDTH))?)?;
        let width = remaining.min(u64::from(TILE_WIDTH)) as u16;
        (width > 0).then_some(Self { kind, index, width })
    }

    /// Returns every file of a log of `size` leaves: the bundles of entries first, then the tiles from level 0 up.
    pub fn all(size: u64) -> impl Iterator<Item = Self> {
        let kinds = std::iter::once(TileKind::Entries).chain((0..=LEVEL_MAX).map(|level| TileKind::Hashes { level }));
        kinds.flat_map(move |kind| (0..).map_while(move |index| Self::in_tree(kind, index, size)))
    }
}

pub fn encode_hashes(hashes: &[Hash]) -> Vec<u8> {
    hashes.iter().flat_map(|hash| *hash.as_bytes()).collect()
}

/// Decodes a tile of hashes; `None` if the bytes are not `width` hashes.
pub fn decode_hashes(bytes: &[u8], width: u16) -> Option<Vec<Hash>> {
    let expected = usize::from(width) * HASH_SIZE_BYTES;
    (bytes.len() == expected).then(|| bytes.chunks_exact(HASH_SIZE_BYTES).filter_map(Hash::from_slice).collect())
}

/// Encodes a bundle: each entry after its length in two bytes, big endian.
pub fn encode_entries<T: AsRef<[u8]>>(entries: &[T]) -> Result<Vec<u8>, BundleError> {
    if entries.len() > usize::from(TILE_WIDTH) {
        return Err(BundleError::TooManyEntries);
    }
    let mut bytes = Vec::with_capacity(entries.iter().map(|entry| entry.as_ref().len() + 2).sum());
    for (position, entry) in entries.iter().enumerate() {
        let entry = entry.as_ref();
        let too_long = BundleError::EntryTooLong { position, size_bytes: entry.len() };
        bytes.extend_from_slice(&u16::try_from(entry.len()).map_err(|_| too_long)?.to_be_bytes());
        bytes.extend_from_slice(entry);
    }
    Ok(bytes)
}

/// Decodes a bundle. It may have fewer entries than its path says.
pub fn decode_entries(mut bytes: &[u8]) -> Result<Vec<&[u8]>, BundleError> {
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let position = entries.len();
        if position == usize::from(TILE_WIDTH) {
            return Err(BundleError::TooManyEntries);
        }
        let (length, rest) = bytes.split_first_chunk::<2>().ok_or(BundleError::Truncated { position })?;
        let length = usize::from(u16::from_be_bytes(*length));
        let (entry, rest) = rest.split_at_checked(length).ok_or(BundleError::Truncated { position })?;
        entries.push(entry);
        bytes = rest;
    }
    Ok(entries)
}

impl fmt::Display for Tile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            TileKind::Hashes { level } => write!(formatter, "tile/{level}/")?,
            TileKind::Entries => formatter.write_str("tile/entries/")?,
        }
        let mut groups = vec![self.index % DIGIT_GROUP_BASE];
        let mut rest = self.index / DIGIT_GROUP_BASE;
        while rest > 0 {
            groups.push(rest % DIGIT_GROUP_BASE);
            rest /= DIGIT_GROUP_BASE;
        }
        for group in groups[1..].iter().rev() {
            write!(formatter, "x{group:03}/")?;
        }
        write!(formatter, "{:03}", groups[0])?;
        if self.width < TILE_WIDTH { write!(formatter, ".p/{}", self.width) } else { Ok(()) }
    }
}

impl FromStr for Tile {
    type Err = ParseTileError;

    fn from_str(path: &str) -> Result<Self, ParseTileError> {
        let rest = path.strip_prefix("tile/").ok_or(ParseTileError)?;
        let (kind, rest) = rest.split_once('/').ok_or(ParseTileError)?;
        let (index, width) = match rest.split_once(".p/") {
            Some((index, width)) => (index, width.parse::<u16>().map_err(|_| ParseTileError)?),
            None => (rest, TILE_WIDTH),
        };
        let index = parse_index(index)?;
        let tile = match kind {
            "entries" => Self::entries(index, width),
            level => Self::hashes(level.parse().map_err(|_| ParseTileError)?, index, width),
        };
        // Only one spelling is valid: no plus signs, no leading zeros, no `.p/256`.
        tile.filter(|tile| tile.to_string() == path).ok_or(ParseTileError)
    }
}

fn parse_index(text: &str) -> Result<u64, ParseTileError> {
    let mut index = 0_u64;
    let mut groups = text.split('/').peekable();
    for _ in 0..DIGIT_GROUPS_MAX {
        let group = groups.next().ok_or(ParseTileError)?;
        let is_last = groups.peek().is_none();
        let digits = if is_last { group } else { group.strip_prefix('x').ok_or(ParseTileError)? };
        let number = digits.parse::<u64>().map_err(|_| ParseTileError)?;
        index =
            index.checked_mul(DIGIT_GROUP_BASE).and_then(|index| index.checked_add(number)).ok_or(ParseTileError)?;
        if is_last {
            return Ok(index);
        }
    }
    Err(ParseTileError)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn tile_paths_match_c2sp_specification() {
        let check = |tile: Option<Tile>, path: &str| {
            assert_eq!(tile.unwrap().to_string(), path);
            assert_eq!(path.parse(), Ok(tile.unwrap()));
        };
        check(Tile::hashes(0, 1_234_067, 256), "tile/0/x001/x234/067");
        check(Tile::hashes(0, 1_067, 256), "tile/0/x001/067");
        check(Tile::hashes(1, 0, 17), "tile/1/000.p/17");
        check(Tile::entries(273, 112), "tile/entries/273.p/112");
        check(Tile::entries(u64::MAX, 256), "tile/entries/x018/x446/x744/x073/x709/x551/615");
    }

    #[test]
    fn noncanonical_tile_paths_are_rejected() {
        for path in [
            "tile/0/67",
            "tile/0/0067",
            "tile/00/067",
            "tile/+0/067",
            "tile/8/067",
            "tile/-1/067",
            "tile/0/x000/067",
            "tile/0/001/067",
            "tile/0/x001/x067",
            "tile/0/067.p/0",
            "tile/0/067.p/256",
            "tile/0/067.p/007",
            "tile/0/067.p/7/",
            "tile/data/067",
            "tile/0/",
            "tile/0",
            "/tile/0/067",
            "tile/entries/x018/x446/x744/x073/x709/x551/616",
            "",
        ] {
            assert_eq!(path.parse::<Tile>(), Err(ParseTileError), "{path}");
        }
    }

    #[test]
    fn merkle_tile_listing_has_expected_paths_for_log_size() {
        let paths: Vec<_> = Tile::all(256 * 256 + 300).map(|tile| tile.to_string()).collect();
        assert_eq!(paths.len(), 258 + 258 + 2 + 1);
        assert_eq!(paths[257], "tile/entries/257.p/44");
        assert_eq!(&paths[515..], ["tile/0/257.p/44", "tile/1/000", "tile/1/001.p/1", "tile/2/000.p/1"]);
        assert_eq!(Tile::all(0).count(), 0);
        assert_eq!(Tile::in_tree(TileKind::Hashes { level: 0 }, u64::MAX, u64::MAX), None);
    }

    proptest! {
        #[test]
        fn tile_paths_round_trip(level in 0..=LEVEL_MAX, index in any::<u64>(), width in 1..=TILE_WIDTH) {
            for tile in [Tile::hashes(level, index, width).unwrap(), Tile::entries(index, width).unwrap()] {
                prop_assert_eq!(tile.to_string().parse(), Ok(tile));
            }
        }

        #[test]
        fn tile_path_parser_never_panics(path in "(tile/)?([0-9x/.p+-]|entries){0,30}", other in ".{0,30}") {
            if let Ok(tile) = path.parse::<Tile>() {
                prop_assert_eq!(tile.to_string(), path);
            }
            let _ = other.parse::<Tile>();
        }

        #[test]
        fn audit_entry_bundle_encoding_round_trips(
            entries in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..20)
        ) {
            let bytes = encode_entries(&entries).unwrap();
            let decoded = decode_entries(&bytes).unwrap();
            prop_assert_eq!(&decoded, &entries);
            if !bytes.is_empty() && bytes.len() > entries.last().unwrap().len() + 2 {
                let truncated_count = decode_entries(&bytes[..bytes.len() - 1]).map(|entries| entries.len());
                prop_assert!(truncated_count != Ok(entries.len()));
            }
        }

        #[test]
        fn entry_bundle_and_hash_tile_decoders_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            if let Ok(entries) = decode_entries(&bytes) {
                prop_assert_eq!(encode_entries(&entries).unwrap(), bytes.clone());
            }
            let _ = decode_hashes(&bytes, 3);
        }
    }

    #[test]
    fn oversized_audit_entries_and_bundles_are_rejected() {
        let entries = [vec![0; ENTRY_SIZE_BYTES_MAX], vec![0; ENTRY_SIZE_BYTES_MAX + 1]];
        assert_eq!(encode_entries(&entries[..1]).unwrap().len(), ENTRY_SIZE_BYTES_MAX + 2);
        assert_eq!(encode_entries(&entries), Err(BundleError::EntryTooLong { position: 1, size_bytes: 65_536 }));
        assert_eq!(decode_entries(&[0; 2 * 257]), Err(BundleError::TooManyEntries));
        assert_eq!(encode_entries(&vec![b""; 257]), Err(BundleError::TooManyEntries));
    }

    #[test]
    fn hash_tile_encoding_round_trips() {
        let hashes = [Hash::from_bytes([1; 32]), Hash::from_bytes([2; 32])];
        assert_eq!(decode_hashes(&encode_hashes(&hashes), 2).unwrap(), hashes);
        assert_eq!(decode_hashes(&encode_hashes(&hashes), 3), None);
    }
}
