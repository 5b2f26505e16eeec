//! Segments: rows of one group's state in the order in which they are restored, compressed with zstd and encrypted as an
//! age file. `age -d -i KEY FILE | zstd -d` shows the content: a line with the version, then batches of writes, each after
//! its length (4 bytes, little-endian).

use crate::age::{Decryptor, Encryptor};
use crate::store::{Store, Upload};
use keyring::age::{Identity, Recipient};
use model::entropy::Entropy;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use storage::Batch;
use storage::batch::Write as Row;

/// The first line, which names the version of the format.
const VERSION_LINE: &[u8] = b"holdfast backup 1\n";
/// The size at which a batch is written, in bytes.
const BATCH_BYTES: usize = 256 * 1024;
/// Fast, and a third of the size for usual records.
const LEVEL: i32 = 3;

/// A stored segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its name in the store.
    pub file: String,
    /// Its size.
    pub size_bytes: u64,
    /// BLAKE3 digest of the file, in hexadecimal.
    pub blake3: String,
    /// The number of rows in it.
    pub rows: u64,
}

/// Counts and hashes what passes through.
struct Hashing<T> {
    inner: T,
    hasher: blake3::Hasher,
    size_bytes: u64,
}

impl<T> Hashing<T> {
    fn new(inner: T) -> Self {
        Self { inner, hasher: blake3::Hasher::new(), size_bytes: 0 }
    }

    fn add(&mut self, bytes: &[u8]) -> usize {
        self.hasher.update(bytes);
        self.size_bytes += bytes.len() as u64;
        bytes.len()
    }
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.inner.write(bytes)?;
        Ok(self.add(&bytes[..taken]))
    }
    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let taken = self.inner.read(bytes)?;
        Ok(self.add(&bytes[..taken]))
    }
}

/// Writes a segment. It appears in the store when it is finished.
pub struct SegmentWriter {
    file: String,
    out: zstd::Encoder<'static, Encryptor<Hashing<Box<dyn Upload>>>>,
    batch: Batch,
    rows: u64,
}

impl SegmentWriter {
    /// Begins a segment.
    pub fn create(
        store: &dyn Store,
        file: String,
        recipients: &[Recipient],
        entropy: &dyn Entropy,
    ) -> io::Result<Self> {
        let sealed = Encryptor::new(Hashing::new(store.create(&file)?), recipients, entropy)?;
        let mut out = zstd::Encoder::new(sealed, LEVEL)?;
        out.write_all(VERSION_LINE)?;
        Ok(Self { file, out, batch: Batch::default(), rows: 0 })
    }

    /// Appends a row.
    pub fn push(&mut self, row: Row<'_>) -> io::Result<()> {
        self.batch.push(row);
        self.rows += 1;
        if self.batch.as_bytes().len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        let length = u32::try_from(batch.as_bytes().len()).map_err(|_| invalid("a row is too large"))?;
        self.out.write_all(&length.to_le_bytes())?;
        self.out.write_all(batch.as_bytes())
    }

    /// Writes the rest, and makes the segment durable.
    pub fn finish(mut self) -> io::Result<Segment> {
        if !self.batch.is_empty() {
            self.flush()?;
        }
        let mut hashing = self.out.finish()?.finish()?;
        hashing.flush()?;
        hashing.inner.commit()?;
        let blake3 = hashing.hasher.finalize().to_hex().to_string();
        Ok(Segment { file: self.file, size_bytes: hashing.size_bytes, blake3, rows: self.rows })
    }
}

/// Reads a segment. Its rows must not be trusted before [`SegmentReader::next_batch`] has returned `None`, because anybody can
/// encrypt for a recipient: only then the whole file was compared with its manifest.
pub struct SegmentReader {
    segment: Segment,
    from: zstd::Decoder<'static, io::BufReader<Decryptor<Hashing<Box<dyn Read + Send>>>>>,
}

impl SegmentReader {
    /// Opens a segment.
    ///
    /// # Errors
    /// It is missing or damaged, or none of the identities opens it.
    pub fn open(store: &dyn Store, segment: &Segment, identities: &[Identity]) -> io::Result<Self> {
        let opened = Decryptor::new(Hashing::new(store.open(&segment.file)?), identities).and_then(zstd::Decoder::new);
        let mut reader = Self { segment: segment.clone(), from: opened.map_err(|error| named(segment, error))? };
        let mut version = [0; VERSION_LINE.len()];
        reader.from.read_exact(&mut version).map_err(|error| named(segment, error))?;
        if version != VERSION_LINE {
            return Err(named(segment, invalid("it was written by another version of the program")));
        }
        Ok(reader)
    }

    /// Returns the next rows, or `None` after the last ones.
    pub fn next_batch(&mut self) -> io::Result<Option<Batch>> {
        self.read().map_err(|error| named(&self.segment, error))
    }

    /// Returns the number of bytes of the file that were read so far.
    pub fn read_bytes(&mut self) -> u64 {
        self.from.get_mut().get_mut().inner_mut().size_bytes
    }

    fn read(&mut self) -> io::Result<Option<Batch>> {
        let mut length = [0; 4];
        let read = self.from.read(&mut length)?;
        if read == 0 {
            return self.compare().map(|()| None);
        }
        self.from.read_exact(&mut length[read..])?;
        let length = u64::from(u32::from_le_bytes(length));
        let mut bytes = Vec::new();
        // The memory grows with what is there, not with what the length says.
        if self.from.by_ref().take(length).read_to_end(&mut bytes)? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut batch = Batch::default();
        batch.append(&bytes)?;
        Ok(Some(batch))
    }

    /// Compares the file with its manifest.
    fn compare(&mut self) -> io::Result<()> {
        let hashing = self.from.get_mut().get_mut().inner_mut();
        if hashing.size_bytes == self.segment.size_bytes
            && hashing.hasher.finalize().to_hex().as_str() == self.segment.blake3
        {
            return Ok(());
        }
        Err(invalid("it is not the file that its manifest describes"))
    }
}

/// Compares a file with its manifest, without opening it.
pub fn check(store: &dyn Store, segment: &Segment) -> io::Result<()> {
    let mut hashing = Hashing::new(store.open(&segment.file)?);
    io::copy(&mut hashing, &mut io::sink()).map_err(|error| named(segment, error))?;
    if hashing.size_bytes != segment.size_bytes {
        let reason = format!("it has {} bytes instead of {}", hashing.size_bytes, segment.size_bytes);
        return Err(named(segment, invalid(reason)));
    }
    if hashing.hasher.finalize().to_hex().as_str() != segment.blake3 {
        return Err(named(segment, invalid("it is damaged: its hash is another than in its manifest")));
    }
    Ok(())
}

fn named(segment: &Segment, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", segment.file))
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Folder;
    use crate::store::tests::Counting;
    use storage::Keyspace;

    fn write(store: &dyn Store, file: &str, count: u32) -> Segment {
        let recipient = Identity::generate(&Counting::default()).recipient();
        let mut writer = SegmentWriter::create(store, file.into(), &[recipient], &Counting::default()).unwrap();
        for number in 0..count {
            writer.push((Keyspace(1), &number.to_be_bytes(), storage::batch::Update::Put(&[7; 100]))).unwrap();
        }
        writer.finish().unwrap()
    }

    fn read(store: &dyn Store, segment: &Segment) -> io::Result<Vec<u32>> {
        let mut reader = SegmentReader::open(store, segment, &[Identity::generate(&Counting::default())])?;
        let mut found = Vec::new();
        while let Some(batch) = reader.next_batch()? {
            found.extend(batch.writes().map(|(_, key, _)| u32::from_be_bytes(key.try_into().unwrap())));
        }
        Ok(found)
    }

    #[test]
    fn rows_come_back_in_order_and_a_swapped_or_damaged_file_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::open(folder.path()).unwrap();
        let (long, short) = (write(&store, "long.age", 20_000), write(&store, "short.age", 1));
        assert!(long.size_bytes < 2_000_000 / 3 && long.rows == 20_000, "{long:?}");
        assert_eq!(read(&store, &long).unwrap(), (0..20_000).collect::<Vec<_>>());
        let swapped = Segment { file: short.file.clone(), ..long.clone() };
        assert!(read(&store, &swapped).is_err() && check(&store, &swapped).is_err());
        assert!(check(&store, &long).is_ok());
        let path = folder.path().join("long.age");
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(read(&store, &long).unwrap_err().to_string().starts_with("long.age: "));
        assert!(check(&store, &long).unwrap_err().to_string().contains("damaged"));
    }
}
