//! Finds the format and the encoding of an imported file by its content, and opens it for each pass.

use anyhow::{Result, bail, ensure};
use archive::table::TableReader;
use indicatif::ProgressBar;
use sheets::{FileEncoding, workbook};
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write as _};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

const PARQUET_MAGIC: &[u8] = b"PAR1";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
/// The first bytes of formats that are not read.
const UNSUPPORTED_FORMATS: [(&[u8], &str); 5] = [
    (b"\xd0\xcf\x11\xe0", "an .xls workbook, or one with a password: save it as .xlsx without one, or as CSV"),
    (b"\x28\xb5\x2f\xfd", "packed with zstd: unpack it"),
    (b"\xfd7zXZ", "packed with xz: unpack it"),
    (b"BZh91AY", "packed with bzip2: unpack it"),
    (b"7z\xbc\xaf", "packed with 7-Zip: unpack it"),
];

pub(super) struct InputFile {
    path: PathBuf,
    format: InputFormat,
    /// Warnings about the parts of a workbook that its author does not see.
    pub(super) warnings: Vec<String>,
}

enum InputFormat {
    Text {
        is_gzipped: bool,
        encoding: FileEncoding,
    },
    Parquet,
    /// The rows of the sheet are unpacked once, into a file of JSON objects.
    Workbook {
        sheet: String,
        rows: NamedTempFile,
    },
}

pub(super) enum InputReader {
    Text(Box<dyn Read + Send>),
    Parquet(TableReader),
    /// The rows of a sheet, from its header on.
    Workbook(Box<dyn Iterator<Item = Result<workbook::WorkbookRow>>>),
}

impl InputFile {
    /// Inspects a file. `key` is the column by which the header of a sheet is found.
    pub(super) fn new(path: &Path, key: &str, encoding: Option<FileEncoding>, sheet: Option<&str>) -> Result<Self> {
        let is_gzipped = read_magic(File::open(path)?)?.starts_with(GZIP_MAGIC);
        let content = || anyhow::Ok(decompress(File::open(path)?, is_gzipped));
        let magic = read_magic(content()?)?;
        if let Some((_, advice)) = UNSUPPORTED_FORMATS.iter().find(|(prefix, _)| magic.starts_with(prefix)) {
            bail!("the file is {advice}");
        }
        ensure!(
            sheet.is_none() || magic.starts_with(ZIP_MAGIC),
            "--sheet is for .xlsx workbooks, and the file is not one"
        );
        let mut warnings = Vec::new();
        let format = if magic.starts_with(PARQUET_MAGIC) {
            ensure!(!is_gzipped, "the file is Parquet packed with gzip: unpack it");
            InputFormat::Parquet
        } else if magic.starts_with(ZIP_MAGIC) {
            let rows = NamedTempFile::new()?;
            let mut out = BufWriter::new(rows.reopen()?);
            let sheet = workbook::read(content()?, sheet, key, |row| Ok(serde_json::to_writer(&mut out, &row)?))?;
            out.flush()?;
            warnings = sheet.warnings;
            InputFormat::Workbook { sheet: sheet.name, rows }
        } else if let Some(encoding) = encoding {
            InputFormat::Text { is_gzipped, encoding: encoding.validate(content()?)? }
        } else {
            InputFormat::Text { is_gzipped, encoding: FileEncoding::detect(content()?)? }
        };
        Ok(Self { path: path.to_owned(), format, warnings })
    }

    /// Opens the file at its beginning. `bar` shows how many of its bytes were read.
    pub(super) fn open(&self, bar: &ProgressBar) -> Result<InputReader> {
        Ok(match &self.format {
            InputFormat::Text { is_gzipped, encoding } => {
                InputReader::Text(encoding.decode(decompress(bar.wrap_read(File::open(&self.path)?), *is_gzipped)))
            }
            InputFormat::Parquet => InputReader::Parquet(TableReader::open(&self.path)?),
            InputFormat::Workbook { rows, .. } => {
                let file = rows.reopen()?;
                bar.set_length(file.metadata()?.len());
                let rows = serde_json::Deserializer::from_reader(BufReader::new(bar.wrap_read(file)));
                InputReader::Workbook(Box::new(rows.into_iter::<workbook::WorkbookRow>().map(|row| anyhow::Ok(row?))))
            }
        })
    }

    /// Whether a Unicode text file starts with these bytes, before decoding.
    pub(super) fn begins_with(&self, text: &str) -> Result<bool> {
        let InputFormat::Text { is_gzipped, .. } = self.format else { return Ok(false) };
        let mut prefix = Vec::new();
        decompress(File::open(&self.path)?, is_gzipped).take(text.len() as u64).read_to_end(&mut prefix)?;
        Ok(prefix == text.as_bytes() && self.is_unicode())
    }

    pub(super) fn is_unicode(&self) -> bool {
        !matches!(self.format, InputFormat::Text { encoding, .. } if !encoding.is_unicode())
    }

    pub(super) fn describe(&self) -> String {
        match &self.format {
            InputFormat::Text { is_gzipped: false, encoding } => format!("text in {}", encoding.name()),
            InputFormat::Text { is_gzipped: true, encoding } => {
                format!("text in {}, packed with gzip", encoding.name())
            }
            InputFormat::Parquet => "Parquet".to_owned(),
            InputFormat::Workbook { sheet, .. } => format!("a workbook, of which the sheet '{sheet}' is read"),
        }
    }
}

fn decompress(reader: impl Read + Send + 'static, is_gzipped: bool) -> Box<dyn Read + Send> {
    if is_gzipped { sheets::gunzip(reader) } else { Box::new(reader) }
}

fn read_magic(reader: impl Read) -> Result<Vec<u8>> {
    let mut magic = Vec::new();
    reader.take(8).read_to_end(&mut magic)?;
    Ok(magic)
}
