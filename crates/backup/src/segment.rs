//! Segments: rows of one group's state in the order in which they are restored, compressed with zstd and encrypted as
//! an age file. `age -d -i KEY FILE | zstd -d` shows the content: a line with the version, then batches of writes, each
//! after its length (4 bytes, little-endian).
//!
//! Invariant: a reader reports the end of a segment only if the whole file has the size and hash in its manifest.

use crate::cipher::{Decrypt, Encrypt};
use crate::invalid_data;
use crate::store::{BackupStore, Download, Upload, parallel_map};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::sync::Arc;
use storage::Batch;
use storage::batch::Write as Row;

/// The first line, which names the version of the format.
const VERSION_LINE: &[u8] = b"holdfast backup 1\n";
/// The size at which a batch is written, in bytes.
const BATCH_BYTES: usize = 256 * 1024;
/// The zstd level: fast, and compresses typical records to a third.
const ZSTD_LEVEL: i32 = 3;
/// The size up to which a file is read ahead and checked before it is used, in bytes.
const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;
/// The highest number of files that are read ahead, and their size in bytes.
const PREFETCH_FILES_MAX: usize = 256;
const PREFETCH_BYTES_MAX: u64 = 16 << 20;

/// A stored segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its name in the store.
    pub file: String,
    pub size_bytes: u64,
    /// BLAKE3 digest of the file, in hexadecimal.
    pub blake3: String,
    /// The number of rows in it.
    pub rows: u64,
}

/// The running hash and size of an encrypted file.
type SharedHasher = Arc<Mutex<blake3::Hasher>>;

/// A reader or writer that hashes the bytes that pass through it.
struct HashingStream<T>(T, SharedHasher);

impl<T: Write> Write for HashingStream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).inspect(|count| _ = self.1.lock().update(&bytes[..*count]))
    }
    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Upload for HashingStream<Box<dyn Upload>> {
    fn commit(self: Box<Self>) -> io::Result<()> {
        self.0.commit()
    }
}

impl<T: Read> Read for HashingStream<T> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(bytes)?;
        self.1.lock().update(&bytes[..count]);
        Ok(count)
    }
}

/// Writes a segment. It appears in the store when it is finished.
pub struct SegmentWriter {
    file: String,
    encoder: zstd::Encoder<'static, Box<dyn Upload>>,
    hasher: SharedHasher,
    batch: Batch,
    rows: u64,
}

impl SegmentWriter {
    pub fn create(store: &dyn BackupStore, file: String, cipher: &dyn Encrypt) -> io::Result<Self> {
        let hasher = SharedHasher::default();
        let sealed = cipher.encrypt(Box::new(HashingStream(store.create(&file)?, Arc::clone(&hasher))))?;
        let mut encoder = zstd::Encoder::new(sealed, ZSTD_LEVEL)?;
        encoder.write_all(VERSION_LINE)?;
        Ok(Self { file, encoder, hasher, batch: Batch::default(), rows: 0 })
    }

    pub fn push(&mut self, row: Row<'_>) -> io::Result<()> {
        self.batch.push(row);
        self.rows += 1;
        if self.batch.as_bytes().len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        let length = u32::try_from(batch.as_bytes().len()).map_err(|_| invalid_data("a row is too large"))?;
        self.encoder.write_all(&length.to_le_bytes())?;
        self.encoder.write_all(batch.as_bytes())
    }

    /// Writes the rest, and makes the segment durable.
    pub fn finish(mut self) -> io::Result<Segment> {
        if !self.batch.is_empty() {
            self.flush()?;
        }
        self.encoder.finish()?.commit()?;
        let hasher = self.hasher.lock();
        let blake3 = hasher.finalize().to_hex().to_string();
        Ok(Segment { file: self.file, size_bytes: hasher.count(), blake3, rows: self.rows })
    }
}

/// Reads a segment. Anybody can encrypt for a recipient, so its rows must not be trusted until
/// [`SegmentReader::next_batch`] has returned `None`: only then has the whole file been compared with its manifest.
pub struct SegmentReader {
    segment: Segment,
    decoder: zstd::Decoder<'static, io::BufReader<Download>>,
    hasher: SharedHasher,
}

impl SegmentReader {
    /// Opens the file of a segment, as [`fetch`] returns it.
    ///
    /// # Errors
    /// It is damaged, or none of the identities opens it.
    pub fn open(file: Download, segment: &Segment, cipher: &dyn Decrypt) -> io::Result<Self> {
        let hasher = SharedHasher::default();
        let file = Box::new(HashingStream(file.take(segment.size_bytes + 1), Arc::clone(&hasher)));
        let decoder =
            cipher.decrypt(file).and_then(zstd::Decoder::new).map_err(|error| with_file_name(segment, error))?;
        let mut reader = Self { segment: segment.clone(), decoder, hasher };
        let mut version = [0; VERSION_LINE.len()];
        reader.decoder.read_exact(&mut version).map_err(|error| with_file_name(segment, error))?;
        if version != VERSION_LINE {
            return Err(with_file_name(segment, invalid_data("it was written by another version of the program")));
        }
        Ok(reader)
    }

    /// Returns the next rows, or `None` after the last ones.
    pub fn next_batch(&mut self) -> io::Result<Option<Batch>> {
        self.read_batch().map_err(|error| with_file_name(&self.segment, error))
    }

    /// Returns the number of bytes of the file that were read so far.
    pub fn bytes_read(&self) -> u64 {
        self.hasher.lock().count()
    }

    fn read_batch(&mut self) -> io::Result<Option<Batch>> {
        let mut length = [0; 4];
        let read = self.decoder.read(&mut length)?;
        if read == 0 {
            return self.segment.verify_hash(&self.hasher.lock()).map(|()| None);
        }
        self.decoder.read_exact(&mut length[read..])?;
        let length = u64::from(u32::from_le_bytes(length));
        let mut bytes = Vec::new();
        // The length is not trusted yet, so the buffer grows only with the bytes that arrive.
        if self.decoder.by_ref().take(length).read_to_end(&mut bytes)? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut batch = Batch::default();
        batch.append(&bytes)?;
        Ok(Some(batch))
    }
}

impl Segment {
    fn verify_hash(&self, hasher: &blake3::Hasher) -> io::Result<()> {
        if hasher.count() < self.size_bytes {
            return Err(invalid_data(format!("file has {} bytes instead of {}", hasher.count(), self.size_bytes)));
        }
        let is_same = hasher.finalize().to_hex().as_str() == self.blake3;
        if is_same { Ok(()) } else { Err(invalid_data("file is damaged: its hash differs from its manifest")) }
    }

    /// Reads the file into `to`, and compares it with its manifest.
    fn copy_verified(&self, store: &dyn BackupStore, version: Option<&str>, to: &mut impl Write) -> io::Result<()> {
        let mut file =
            HashingStream(store.open(&self.file, version)?.take(self.size_bytes + 1), SharedHasher::default());
        io::copy(&mut file, to)
            .and_then(|_| self.verify_hash(&file.1.lock()))
            .map_err(|error| with_file_name(self, error))
    }

    /// Calls `attempt` for the current version and, if that is damaged, for the earlier versions.
    fn with_versions<T>(
        &self,
        store: &dyn BackupStore,
        attempt: impl Fn(Option<&str>) -> io::Result<T>,
    ) -> io::Result<T> {
        attempt(None).or_else(|error| {
            let versions = if is_damage(&error) { store.versions(&self.file) } else { Vec::new() };
            versions.iter().find_map(|version| attempt(Some(version)).ok()).ok_or(error)
        })
    }

    /// Returns the version of the file that its manifest describes; none for the current one.
    fn find_intact_version(&self, store: &dyn BackupStore) -> io::Result<Option<String>> {
        self.with_versions(store, |version| {
            self.copy_verified(store, version, &mut io::sink()).map(|()| version.map(str::to_owned))
        })
    }

    fn open(&self, store: &dyn BackupStore) -> io::Result<Download> {
        if self.size_bytes > SMALL_FILE_BYTES_MAX {
            // A large file is streamed and verified only at its end, so first find the right one of its versions.
            let version = if store.versions(&self.file).is_empty() { None } else { self.find_intact_version(store)? };
            return store.open(&self.file, version.as_deref());
        }
        self.with_versions(store, |version| {
            let mut content = Vec::new();
            self.copy_verified(store, version, &mut content)?;
            Ok(Box::new(io::Cursor::new(content)) as Download)
        })
    }
}

/// Returns whether an error says that a file is missing or damaged, so that another attempt would not help.
pub fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

/// Opens the files of segments in order. Small ones are read many at once.
pub fn fetch<'a>(
    store: &'a dyn BackupStore,
    mut segments: &'a [&'a Segment],
) -> impl Iterator<Item = io::Result<Download>> {
    let batches = std::iter::from_fn(move || {
        let mut size_bytes = 0;
        let small = segments.iter().take(PREFETCH_FILES_MAX).take_while(|segment| {
            size_bytes += segment.size_bytes;
            segment.size_bytes <= SMALL_FILE_BYTES_MAX && size_bytes <= PREFETCH_BYTES_MAX
        });
        let next = segments.split_off(..small.count().max(1))?;
        Some(parallel_map(store, next, |segment| segment.open(store)))
    });
    batches.flatten()
}

/// Compares files with their manifests, without decrypting them. Returns the result for each.
pub fn verify<'a>(store: &'a dyn BackupStore, segments: &'a [&'a Segment]) -> impl Iterator<Item = io::Result<()>> {
    segments
        .chunks(PREFETCH_FILES_MAX)
        .flat_map(|next| parallel_map(store, next, |segment| segment.find_intact_version(store).map(drop)))
}

fn with_file_name(segment: &Segment, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", segment.file))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cipher::tests::{IDENTITY, RECIPIENT};
    use crate::{FolderStore, Identities, Recipients};
    use storage::Keyspace;

    fn write_segment(store: &dyn BackupStore, file: &str, count: u32) -> Segment {
        let recipients = Recipients::parse(&[RECIPIENT.into()]).unwrap();
        let mut writer = SegmentWriter::create(store, file.into(), &recipients).unwrap();
        for number in 0..count {
            let value = blake3::hash(&number.to_be_bytes());
            writer.push((Keyspace(1), &number.to_be_bytes(), storage::batch::Update::Put(value.as_bytes()))).unwrap();
        }
        writer.finish().unwrap()
    }

    fn read_keys(store: &dyn BackupStore, segment: &Segment) -> io::Result<Vec<u32>> {
        let file = fetch(store, &[segment]).next().unwrap()?;
        let mut reader = SegmentReader::open(file, segment, &Identities::parse(IDENTITY).unwrap())?;
        let mut keys = Vec::new();
        while let Some(batch) = reader.next_batch()? {
            keys.extend(batch.writes().map(|(_, key, _)| u32::from_be_bytes(key.try_into().unwrap())));
        }
        Ok(keys)
    }

    #[test]
    fn backup_segment_round_trips_and_tampering_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let store = FolderStore::open(folder.path()).unwrap();
        let other = write_segment(&store, "other.age", 1);
        let check = |segment: &Segment| verify(&store, &[segment]).next().unwrap();
        for (file, count) in [("small.age", 20), ("large.age", 40_000)] {
            let segment = write_segment(&store, file, count);
            assert_eq!(segment.size_bytes > SMALL_FILE_BYTES_MAX, file == "large.age");
            assert_eq!(read_keys(&store, &segment).unwrap(), (0..count).collect::<Vec<_>>());
            let swapped = Segment { file: other.file.clone(), ..segment.clone() };
            assert!(read_keys(&store, &swapped).is_err() && check(&swapped).is_err() && check(&segment).is_ok());
            let path = folder.path().join(file);
            let mut bytes = std::fs::read(&path).unwrap();
            *bytes.last_mut().unwrap() ^= 1;
            std::fs::write(&path, bytes).unwrap();
            let error = read_keys(&store, &segment).unwrap_err();
            assert!(error.to_string().starts_with(file) && is_damage(&error), "{error}");
            assert!(check(&segment).unwrap_err().to_string().contains("damaged"));
        }
    }
}
