//! Scans the data folder: reads both ends of each file that has data, to check that it really is encrypted.
//!
//! A finding never includes the path of a file, because that of an archived file may name a tenant.

use super::machine::Finding;
use blobs::BlobName;
use encryption::header::{MARKER, is_encrypted};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The highest number of files that are read in one folder. The finding says so if there are more.
const FILES_MAX: usize = 100_000;
/// The part of a buffer's segment in which its first record is looked for, in bytes.
const SEGMENT_BYTES_MAX: u64 = 256 * 1024;
/// The part of a blob that is read, in bytes.
const SAMPLE_BYTES: u64 = 4_096;
/// The highest count of one byte value in that part: four times the mean, which ciphertext exceeds once in 10^17 files.
const REPEATS_MAX: u16 = 64;
/// The last bytes of a plain table of RocksDB (`kBlockBasedTableMagicNumber`), and of a plain Parquet file.
const PLAIN_ENDS: [&[u8]; 2] = [&0x88e2_41b7_85f4_cff7_u64.to_le_bytes(), b"PAR1"];

#[derive(Default)]
struct Count {
    encrypted: usize,
    plain: usize,
    /// Whether files were left unread.
    is_cut: bool,
}

/// Returns the finding about a data folder. Blocks.
///
/// # Errors
/// A file or a folder cannot be read, or there is no file with data.
pub(super) fn take(data: &Path) -> io::Result<Finding> {
    let mut plain = Vec::new();
    let mut encrypted = 0;
    let mut is_cut = false;
    for folder in super::folders::ALL {
        let count = count(&data.join(folder))?;
        plain.extend((count.plain > 0).then(|| format!("{folder}/")));
        encrypted += count.encrypted;
        is_cut |= count.is_cut;
    }
    if !plain.is_empty() {
        return Ok(Err(format!("there are files that are not encrypted in {}", plain.join(", "))));
    }
    if encrypted == 0 {
        return Err(io::Error::other("there is no file with data"));
    }
    let rest = if is_cut { format!("; at most {FILES_MAX} were read in each folder") } else { String::new() };
    let kinds = "logs, state, archive, buffers and recordings";
    Ok(Ok(format!("{encrypted} files of {kinds} were read, and all are encrypted{rest}")))
}

fn count(top: &Path) -> io::Result<Count> {
    let mut count = Count::default();
    let mut folders = vec![top.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in unless_gone(std::fs::read_dir(folder))?.into_iter().flatten() {
            let Some(entry) = unless_gone(entry)? else { break };
            if count.encrypted + count.plain == FILES_MAX {
                return Ok(Count { is_cut: true, ..count });
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(entry.path());
                continue;
            }
            match unless_gone(is_encrypted(&entry.path()))?.flatten() {
                Some(true) => count.encrypted += 1,
                Some(false) => count.plain += 1,
                None => {}
            }
        }
    }
    Ok(count)
}

/// Returns `None` for a file without data, such as a lock, or one that is just being created.
fn is_encrypted(path: &Path) -> io::Result<Option<bool>> {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("sst" | "log" | "blob" | "parquet") => {}
        Some("segment") => {
            let mut start = Vec::new();
            File::open(path)?.take(SEGMENT_BYTES_MAX).read_to_end(&mut start)?;
            return Ok(pipeline::buffer::is_sealed(&start));
        }
        _ if path.ends_with("commit.json") => {}
        _ if path.file_name().and_then(|name| BlobName::parse(name.to_str()?)).is_some() => return looks_random(path),
        _ => return Ok(None),
    }
    let file = File::open(path)?;
    let mut start = [0; MARKER.len()];
    let mut end = [0; MARKER.len()];
    let Some(last) = file.metadata()?.len().checked_sub(MARKER.len() as u64) else { return Ok(None) };
    file.read_exact_at(&mut start, 0)?;
    file.read_exact_at(&mut end, last)?;
    let has_plain_end = PLAIN_ENDS.iter().any(|plain| end.ends_with(plain));
    Ok((start != [0; MARKER.len()]).then_some(is_encrypted(&start) && !has_plain_end))
}

/// A blob has no marker, so it is judged by the distribution of its first bytes. Well compressed plaintext passes too.
fn looks_random(path: &Path) -> io::Result<Option<bool>> {
    let mut sample = Vec::new();
    let mut counts = [0_u16; 256];
    File::open(path)?.take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    for byte in &sample {
        counts[usize::from(*byte)] += 1;
    }
    Ok(sample.iter().any(|byte| *byte != 0).then(|| counts.iter().all(|count| *count <= REPEATS_MAX)))
}

/// Turns the error for a file that was removed or shortened meanwhile into `None`. The node keeps working.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use blobs::format::Sealer;
    use encryption::FileCipher;
    use encryption::testing::file_cipher;
    use pipeline::buffer::{Buffer, BufferConfig, OverflowPolicy, SyncPolicy};

    fn write(data: &Path, name: &str, bytes: &[u8]) {
        let path = data.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }

    fn journal(folder: &Path, files: &FileCipher) {
        let config = BufferConfig { max_bytes: 1 << 20, when_full: OverflowPolicy::Block, sync: SyncPolicy::System };
        Buffer::open_with(folder, config, files).unwrap().append(&[b"a read".to_vec()]).unwrap();
    }

    #[test]
    fn files_count_by_their_bytes_and_no_path_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        write(data, "log/LOG", b"messages of the database");
        write(data, "log/000004.log", b"");
        assert!(take(data).is_err(), "a scan without data files must not pass");

        write(data, "spaces/control/generation-1/000007.sst", &file_cipher(1).seal(b"rows".to_vec()));
        journal(&data.join("reads/0"), &file_cipher(1));
        assert!(take(data).unwrap().unwrap().starts_with("2 files "));

        let blob = format!("recordings/00/{:032}-1-2", 0);
        let audio = b"RIFF silence".repeat(400);
        let mut sealer = Sealer::new(&keyring::Secret::from_bytes([7; 32]));
        assert!(sealer.push(&mut audio.as_slice()).is_none());
        write(data, &blob, &sealer.finish().0);
        assert!(take(data).unwrap().unwrap().starts_with("3 files "));
        write(data, &blob, &audio);

        write(data, "log/000009.sst", &[MARKER.as_slice(), b"rows behind a marker", PLAIN_ENDS[0]].concat());
        write(data, "archive/tenant=acme/1.parquet", b"PAR1 events PAR1");
        journal(&data.join("reads/1"), &FileCipher::plain());
        let found = take(data).unwrap().unwrap_err();
        assert_eq!(found, "there are files that are not encrypted in log/, archive/, reads/, recordings/");
    }
}
