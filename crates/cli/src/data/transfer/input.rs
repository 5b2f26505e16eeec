//! Finds the format and the encoding of an imported file by its content, and opens it for each pass.

use anyhow::{Result, bail, ensure};
use archive::table::TableReader;
use indicatif::ProgressBar;
use sheets::{FileEncoding, workbook};
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write as _};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

const PARQUET: &[u8] = b"PAR1";
const GZIP: &[u8] = b"\x1f\x8b";
const ZIP: &[u8] = b"PK\x03\x04";
/// The first bytes of formats that are not read.
const OTHERS: [(&[u8], &str); 5] = [
    (b"\xd0\xcf\x11\xe0", "an .xls workbook, or one with a password: save it as .xlsx without one, or as CSV"),
    (b"\x28\xb5\x2f\xfd", "packed with zstd: unpack it"),
    (b"\xfd7zXZ", "packed with xz: unpack it"),
    (b"BZh91AY", "packed with bzip2: unpack it"),
    (b"7z\xbc\xaf", "packed with 7-Zip: unpack it"),
];

pub(super) struct Input {
    path: PathBuf,
    form: Form,
    /// Warnings about the parts of a workbook that its author does not see.
    pub(super) remarks: Vec<String>,
}

enum Form {
    Text {
        is_packed: bool,
        encoding: FileEncoding,
    },
    Parquet,
    /// The rows of the sheet are unpacked once, into a file of JSON objects.
    Workbook {
        sheet: String,
        rows: NamedTempFile,
    },
}

pub(super) enum Opened {
    Text(Box<dyn Read + Send>),
    Parquet(TableReader),
    /// The rows of a sheet, from its header on.
    Workbook(Box<dyn Iterator<Item = Result<workbook::WorkbookRow>>>),
}

impl Input {
    /// Inspects a file. `key` is the column by which the header of a sheet is found.
    pub(super) fn new(path: &Path, key: &str, encoding: Option<FileEncoding>, sheet: Option<&str>) -> Result<Self> {
        let is_packed = beginning(File::open(path)?)?.starts_with(GZIP);
        let content = || anyhow::Ok(unpacked(File::open(path)?, is_packed));
        let first = beginning(content()?)?;
        if let Some((_, advice)) = OTHERS.iter().find(|(start, _)| first.starts_with(start)) {
            bail!("the file is {advice}");
        }
        ensure!(sheet.is_none() || first.starts_with(ZIP), "--sheet is for .xlsx workbooks, and the file is not one");
        let mut remarks = Vec::new();
        let form = if first.starts_with(PARQUET) {
            ensure!(!is_packed, "the file is Parquet packed with gzip: unpack it");
            Form::Parquet
        } else if first.starts_with(ZIP) {
            let rows = NamedTempFile::new()?;
            let mut out = BufWriter::new(rows.reopen()?);
            let sheet = workbook::read(content()?, sheet, key, |row| Ok(serde_json::to_writer(&mut out, &row)?))?;
            out.flush()?;
            remarks = sheet.warnings;
            Form::Workbook { sheet: sheet.name, rows }
        } else if let Some(encoding) = encoding {
            Form::Text { is_packed, encoding: encoding.validate(content()?)? }
        } else {
            Form::Text { is_packed, encoding: FileEncoding::detect(content()?)? }
        };
        Ok(Self { path: path.to_owned(), form, remarks })
    }

    /// Opens the file at its beginning. `bar` shows how many of its bytes were read.
    pub(super) fn open(&self, bar: &ProgressBar) -> Result<Opened> {
        Ok(match &self.form {
            Form::Text { is_packed, encoding } => {
                Opened::Text(encoding.decode(unpacked(bar.wrap_read(File::open(&self.path)?), *is_packed)))
            }
            Form::Parquet => Opened::Parquet(TableReader::open(&self.path)?),
            Form::Workbook { rows, .. } => {
                let file = rows.reopen()?;
                bar.set_length(file.metadata()?.len());
                let rows = serde_json::Deserializer::from_reader(BufReader::new(bar.wrap_read(file)));
                Opened::Workbook(Box::new(rows.into_iter::<workbook::WorkbookRow>().map(|row| anyhow::Ok(row?))))
            }
        })
    }

    /// Whether a Unicode text file starts with these bytes, before decoding.
    pub(super) fn begins_with(&self, text: &str) -> Result<bool> {
        let Form::Text { is_packed, .. } = self.form else { return Ok(false) };
        let mut first = Vec::new();
        unpacked(File::open(&self.path)?, is_packed).take(text.len() as u64).read_to_end(&mut first)?;
        Ok(first == text.as_bytes() && self.is_unicode())
    }

    pub(super) fn is_unicode(&self) -> bool {
        !matches!(self.form, Form::Text { encoding, .. } if !encoding.is_unicode())
    }

    pub(super) fn describe(&self) -> String {
        match &self.form {
            Form::Text { is_packed: false, encoding } => format!("text in {}", encoding.name()),
            Form::Text { is_packed: true, encoding } => format!("text in {}, packed with gzip", encoding.name()),
            Form::Parquet => "Parquet".to_owned(),
            Form::Workbook { sheet, .. } => format!("a workbook, of which the sheet '{sheet}' is read"),
        }
    }
}

fn unpacked(from: impl Read + Send + 'static, is_packed: bool) -> Box<dyn Read + Send> {
    if is_packed { sheets::gunzip(from) } else { Box::new(from) }
}

fn beginning(from: impl Read) -> Result<Vec<u8>> {
    let mut first = Vec::new();
    from.take(8).read_to_end(&mut first)?;
    Ok(first)
}
