//! Finds the duplicate keys of a file without holding all keys in memory.
//!
//! A 128-bit hash stands for each key, and is partitioned into temporary files. Equal keys land in the same file, and
//! each file is small enough to be sorted in memory.

use anyhow::{Result, ensure};
use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{BufReader, BufWriter, Read as _, Seek as _, Write as _};

const PARTITIONS: usize = 128;
/// The size of an entry: `[hash, hash, line]`, as three `u64`.
const ENTRY_BYTES: usize = 24;
/// The number of duplicates above which the import fails: the column is certainly not the key column.
const DUPLICATES_MAX: usize = 1_000_000;

pub(super) struct DuplicateFinder {
    hashers: [RandomState; 2],
    files: Vec<BufWriter<File>>,
}

impl DuplicateFinder {
    pub(super) fn new() -> Result<Self> {
        let files = (0..PARTITIONS).map(|_| Ok(BufWriter::new(tempfile::tempfile()?)));
        Ok(Self { hashers: [RandomState::new(), RandomState::new()], files: files.collect::<Result<_>>()? })
    }

    pub(super) fn add(&mut self, key: &str, line: u64) -> Result<()> {
        let [first, second] = [0, 1].map(|index| self.hashers[index].hash_one(key));
        let file = &mut self.files[first as usize % PARTITIONS];
        Ok([first, second, line].iter().try_for_each(|number| file.write_all(&number.to_le_bytes()))?)
    }

    /// Returns a map from each line with a duplicate key to the first line with that key.
    pub(super) fn into_duplicates(self) -> Result<HashMap<u64, u64>> {
        let mut duplicates = HashMap::new();
        for file in self.files {
            let mut file = file.into_inner()?;
            file.rewind()?;
            let mut bytes = Vec::new();
            BufReader::new(file).read_to_end(&mut bytes)?;
            let number = |entry: &[u8], index: usize| {
                let bytes = entry[8 * index..][..8].try_into().expect("an entry has three numbers");
                u64::from_le_bytes(bytes)
            };
            let entries = bytes.chunks_exact(ENTRY_BYTES).map(|entry| [0, 1, 2].map(|index| number(entry, index)));
            let mut entries: Vec<[u64; 3]> = entries.collect();
            entries.sort_unstable();
            for group in entries.chunk_by(|a, b| a[..2] == b[..2]) {
                duplicates.extend(group[1..].iter().map(|entry| (entry[2], group[0][2])));
            }
            ensure!(
                duplicates.len() <= DUPLICATES_MAX,
                "more than {DUPLICATES_MAX} rows have the key of another one; --key names the column with the keys"
            );
        }
        Ok(duplicates)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_finder_maps_repeated_keys_to_first_line() {
        let mut keys = DuplicateFinder::new().unwrap();
        for line in 1..=10_000 {
            keys.add(&format!("key-{}", line % 9_998), line).unwrap();
        }
        assert_eq!(keys.into_duplicates().unwrap(), HashMap::from([(9_999, 1), (10_000, 2)]));
    }
}
