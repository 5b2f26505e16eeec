//! Scans the data folder: reads both ends of each file that has data, to check that it really is encrypted.
//!
//! A finding never includes the path of a file, because the path of an archived file may contain a tenant's name.

use super::hardening::CheckOutcome;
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
const PLAINTEXT_TRAILERS: [&[u8]; 2] = [&0x88e2_41b7_85f4_cff7_u64.to_le_bytes(), b"PAR1"];

#[derive(Default)]
struct FileCounts {
    encrypted: usize,
    plain: usize,
    /// Whether files were left unread.
    is_truncated: bool,
}

/// Returns the finding about a data folder. Blocks.
///
/// # Errors
/// A file or a folder cannot be read, or there is no file with data.
pub(super) fn scan(data_dir: &Path) -> io::Result<CheckOutcome> {
    let mut plaintext_folders = Vec::new();
    let mut encrypted = 0;
    let mut is_truncated = false;
    for folder in super::folders::DATA_FOLDERS {
        let counts = count_files(&data_dir.join(folder))?;
        plaintext_folders.extend((counts.plain > 0).then(|| format!("{folder}/")));
        encrypted += counts.encrypted;
        is_truncated |= counts.is_truncated;
    }
    if !plaintext_folders.is_empty() {
        return Ok(Err(format!("there are files that are not encrypted in {}", plaintext_folders.join(", "))));
    }
    if encrypted == 0 {
        return Err(io::Error::other("there is no file with data"));
    }
    let suffix = if is_truncated { format!("; at most {FILES_MAX} were read in each folder") } else { String::new() };
    let kinds = "logs, state, archive, buffers and recordings";
    Ok(Ok(format!("{encrypted} files of {kinds} were read, and all are encrypted{suffix}")))
}

fn count_files(root: &Path) -> io::Result<FileCounts> {
    let mut counts = FileCounts::default();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in ignore_vanished(std::fs::read_dir(folder))?.into_iter().flatten() {
            let Some(entry) = ignore_vanished(entry)? else { break };
            if counts.encrypted + counts.plain == FILES_MAX {
                return Ok(FileCounts { is_truncated: true, ..counts });
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(entry.path());
                continue;
            }
            match ignore_vanished(file_is_encrypted(&entry.path()))?.flatten() {
                Some(true) => counts.encrypted += 1,
                Some(false) => counts.plain += 1,
                None => {}
            }
        }
    }
    Ok(counts)
}

/// Returns `None` for a file without data, such as a lock, or one that is just being created.
fn file_is_encrypted(path: &Path) -> io::Result<Option<bool>> {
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
    let Some(end_offset) = file.metadata()?.len().checked_sub(MARKER.len() as u64) else { return Ok(None) };
    file.read_exact_at(&mut start, 0)?;
    file.read_exact_at(&mut end, end_offset)?;
    let has_plaintext_trailer = PLAINTEXT_TRAILERS.iter().any(|trailer| end.ends_with(trailer));
    Ok((start != [0; MARKER.len()]).then_some(is_encrypted(&start) && !has_plaintext_trailer))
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
fn ignore_vanished<T>(result: io::Result<T>) -> io::Result<Option<T>> {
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

    fn write(data_dir: &Path, name: &str, bytes: &[u8]) {
        let path = data_dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }

    fn write_journal(folder: &Path, files: &FileCipher) {
        let config = BufferConfig { max_bytes: 1 << 20, when_full: OverflowPolicy::Block, sync: SyncPolicy::System };
        Buffer::open_with_cipher(folder, config, files).unwrap().append(&[b"a read".to_vec()]).unwrap();
    }

    #[test]
    fn encryption_scan_detects_plaintext_without_revealing_file_paths() {
        let folder = tempfile::tempdir().unwrap();
        let data_dir = folder.path();
        write(data_dir, "log/LOG", b"messages of the database");
        write(data_dir, "log/000004.log", b"");
        assert!(scan(data_dir).is_err(), "a scan without data files must not pass");

        write(data_dir, "spaces/control/generation-1/000007.sst", &file_cipher(1).seal(b"rows".to_vec()));
        write_journal(&data_dir.join("reads/0"), &file_cipher(1));
        assert!(scan(data_dir).unwrap().unwrap().starts_with("2 files "));

        let blob = format!("recordings/00/{:032}-1-2", 0);
        let audio = b"RIFF silence".repeat(400);
        let mut sealer = Sealer::new(&keyring::Secret::from_bytes([7; 32]));
        assert!(sealer.push(&mut audio.as_slice()).is_none());
        write(data_dir, &blob, &sealer.finish().0);
        assert!(scan(data_dir).unwrap().unwrap().starts_with("3 files "));
        write(data_dir, &blob, &audio);

        write(
            data_dir,
            "log/000009.sst",
            &[MARKER.as_slice(), b"rows behind a marker", PLAINTEXT_TRAILERS[0]].concat(),
        );
        write(data_dir, "archive/tenant=acme/1.parquet", b"PAR1 events PAR1");
        write_journal(&data_dir.join("reads/1"), &FileCipher::plain());
        let finding = scan(data_dir).unwrap().unwrap_err();
        assert_eq!(finding, "there are files that are not encrypted in log/, archive/, reads/, recordings/");
    }
}
