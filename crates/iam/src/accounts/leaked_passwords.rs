//! The operator's own list of leaked passwords: a file with a SHA-1 hash in each line, sorted, as `Pwned Passwords` is
//! distributed. It may be larger than the memory, so lookups are binary searches in the file.

use anyhow::{Context as _, bail};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The number of hexadecimal digits of a hash.
const HASH_DIGITS: usize = 40;
/// The size of what is read at once. A line with its hash and count is shorter than half of it.
const WINDOW_BYTES: usize = 256;

#[derive(Debug)]
pub struct LeakedPasswords {
    path: PathBuf,
    file: File,
}

impl LeakedPasswords {
    /// Opens a list. Fails if the file cannot be read, or has no hash in its first line.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let file = File::open(path).with_context(|| path.display().to_string())?;
        let leaked = Self { path: path.to_owned(), file };
        if leaked.next_hash(0).with_context(|| path.display().to_string())?.is_none() {
            bail!("{}: the first line is not a hexadecimal SHA-1 hash", path.display());
        }
        Ok(leaked)
    }

    /// Returns whether the list has a password. A read error is logged and counts as no, so that people can still
    /// change their passwords; the built-in list still applies.
    pub fn contains(&self, password: &str) -> bool {
        self.search(&hex::encode_upper(keyring::mac::sha1(password.as_bytes()))).unwrap_or_else(|error| {
            tracing::error!(%error, path = %self.path.display(), "the list of leaked passwords cannot be read");
            false
        })
    }

    fn search(&self, hash: &str) -> io::Result<bool> {
        // The line of the hash, if there is one, begins at `low` or later and before `high`.
        let mut low = 0;
        let mut high = self.file.metadata()?.len();
        while low < high {
            let middle = low + (high - low) / 2;
            match self.next_hash(middle)? {
                Some((line_hash, _)) if line_hash == hash => return Ok(true),
                Some((line_hash, next)) if *line_hash < *hash => low = next,
                _ => high = middle,
            }
        }
        Ok(false)
    }

    /// Returns the hash of the first line that begins at this position or later, and the position after it. Returns
    /// `None` at the end of the file, or if the line has no hash.
    fn next_hash(&self, position: u64) -> io::Result<Option<(String, u64)>> {
        // Read from one byte earlier: if that is a line break, a line begins exactly at `position`.
        let window_start = position.saturating_sub(1);
        let mut window = [0; WINDOW_BYTES];
        let mut filled = 0;
        while filled < WINDOW_BYTES {
            match self.file.read_at(&mut window[filled..], window_start + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let window = &window[..filled];
        let line_end =
            |from: usize| window[from..].iter().position(|byte| *byte == b'\n').map(|offset| from + offset + 1);
        let start = if position == 0 { Some(0) } else { line_end(0) };
        let Some(line) = start.and_then(|start| window.get(start..start + HASH_DIGITS).map(|hash| (start, hash)))
        else {
            return Ok(None);
        };
        let (start, hash) = line;
        if !hash.iter().all(u8::is_ascii_hexdigit) {
            return Ok(None);
        }
        let next = line_end(start).unwrap_or(filled);
        Ok(Some((String::from_utf8_lossy(hash).to_ascii_uppercase(), window_start + next as u64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_list(passwords: &[String], ending: &str) -> (tempfile::NamedTempFile, LeakedPasswords) {
        let mut hashes: Vec<String> =
            passwords.iter().map(|password| hex::encode_upper(keyring::mac::sha1(password.as_bytes()))).collect();
        hashes.sort();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), hashes.join(ending) + ending).unwrap();
        let leaked = LeakedPasswords::open(file.path()).unwrap();
        (file, leaked)
    }

    #[test]
    fn leaked_password_lookup_finds_exactly_the_listed_passwords() {
        for count in [1, 2, 3, 500] {
            let passwords: Vec<String> = (0..count).map(|n| format!("secret {n}")).collect();
            for ending in ["\n", ":3\r\n", ":52256179\r\n"] {
                let (_file, leaked) = write_list(&passwords, ending);
                assert!(passwords.iter().all(|password| leaked.contains(password)), "{count} {ending:?}");
                assert!((0..500).all(|n| !leaked.contains(&format!("other {n}"))), "{count} {ending:?}");
            }
        }
    }

    #[test]
    fn leaked_password_file_without_hashes_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(LeakedPasswords::open(file.path()).is_err());
        std::fs::write(file.path(), "hunter2\n".repeat(100)).unwrap();
        assert!(LeakedPasswords::open(file.path()).unwrap_err().to_string().contains("not a hexadecimal SHA-1 hash"));
    }

    #[test]
    fn leaked_password_hash_uses_pwned_passwords_format() {
        assert_eq!(hex::encode_upper(keyring::mac::sha1(b"password")), "5BAA61E4C9B93F3F0682250B6CF8331B7EE68FD8");
    }
}
