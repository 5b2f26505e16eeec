//! One version of a list, in any of its formats. Pure.

use super::index::{Builder, Index, Row};
use super::lines;
use super::mmdb::Database;
use super::shape::{BadLine, Shape, no_column, quoted};
use bytes::Bytes;
use events::source::text;
use serde_json::{Map, Value};
use sheets::FileEncoding;
use std::io::Read as _;

/// The maximum size of a list, before and after decompression, in bytes.
pub(super) const BYTES_MAX: u64 = 512 * 1024 * 1024;
/// A list of at least this many rows is not expected to lose half of them at once.
const STEADY_ROWS_MIN: u32 = 100;
const GZIP: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug)]
pub(super) struct List {
    content: Content,
    /// Whether the file is uncompressed text without a final newline.
    ends_in_line: bool,
}

#[derive(Debug)]
enum Content {
    Rows(Index),
    Database(Database),
}

pub(super) fn is_database(name: &str) -> bool {
    name.trim_end_matches(".gz").ends_with(".mmdb")
}

impl List {
    /// Parses the content of the file `name`.
    pub(super) fn parse(name: &str, bytes: Bytes, shape: &Shape) -> Result<Self, BadLine> {
        let is_packed = bytes.starts_with(&GZIP);
        let bytes = if is_packed { unpack(&bytes).map_err(|why| (1, why))? } else { bytes };
        if is_database(name) {
            let database = Database::open(bytes).map_err(|why| (1, why))?;
            if !shape.is_countries && !shape.is_lenient {
                database.check_has(&shape.columns).map_err(|why| (1, why))?;
            }
            return Ok(Self { content: Content::Database(database), ends_in_line: false });
        }
        let text = text::normalise_document(bytes);
        let index = if name.trim_end_matches(".gz").ends_with(".toml") {
            toml_rows(&text::decode_line(&text), shape)?
        } else {
            check_is_list(text.trim_ascii_start(), shape).map_err(|why| (1, why))?;
            check_encoding(&text, shape)?;
            if text.starts_with(b"{\"") { json_rows(&text, shape)? } else { lines::read(&text, shape)? }
        };
        Ok(Self { content: Content::Rows(index), ends_in_line: !is_packed && !text.ends_with(b"\n") })
    }

    /// Checks that this is not a version of `previous` that a failed download has truncated.
    pub(super) fn check_follows(&self, before: &Self) -> Result<(), String> {
        let now = self.count();
        let then = before.count();
        if (now == 0 && then > 0) || (then >= STEADY_ROWS_MIN && now < then / 2) {
            let advice = "if that is meant, give the file another name, or set may_shrink in its transform";
            return Err(format!("has {now} rows after {then}, as if it were cut off: {advice}"));
        }
        if now <= then && self.ends_in_line && !before.ends_in_line {
            return Err("ends within a line, as if it were cut off: end it with a line break".into());
        }
        Ok(())
    }

    fn count(&self) -> u32 {
        match &self.content {
            Content::Rows(index) => index.count,
            Content::Database(database) => database.count(),
        }
    }

    /// Returns whether a row can add this column.
    pub(super) fn offers(&self, column: &str, shape: &Shape) -> bool {
        match &self.content {
            Content::Rows(index) => index.columns.contains(column),
            Content::Database(_) => shape.wants(column),
        }
    }

    pub(super) fn find(&self, value: &str, shape: &Shape) -> Option<Row> {
        match &self.content {
            Content::Rows(index) => index.find(value),
            Content::Database(database) => database.find(value, shape),
        }
    }

    /// Returns the country of an address in a list of [`Shape::countries`].
    pub(super) fn country(&self, address: &str) -> Option<String> {
        match &self.content {
            Content::Rows(index) => index.find(address)?.first()?.1.as_str().map(str::to_owned),
            Content::Database(database) => database.country(address),
        }
    }
}

fn unpack(packed: &[u8]) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    let read = flate2::read::MultiGzDecoder::new(packed).take(BYTES_MAX + 1).read_to_end(&mut bytes);
    match read.map_err(|error| format!("incomplete or invalid gzip file: {error}"))? as u64 {
        size if size > BYTES_MAX => Err(format!("larger than {BYTES_MAX} bytes when unpacked")),
        _ => Ok(bytes.into()),
    }
}

/// Rejects an error page or an empty file, which a failed download or a full disk leaves in place of a list.
fn check_is_list(text: &[u8], shape: &Shape) -> Result<(), String> {
    let is_one_line = memchr::memchr(b'\n', text.trim_ascii_end()).is_none();
    let is_status = matches!(text, [b'4' | b'5', b'0'..=b'9', b'0'..=b'9', b':' | b' ', ..]);
    let start = text[..text.len().min(9)].to_ascii_lowercase();
    let is_markup =
        ["<!", "<?xml", "<html", "<head", "<body", "<h1"].iter().any(|tag| start.starts_with(tag.as_bytes()));
    if text.is_empty() && !shape.may_shrink {
        Err("is empty: a list without rows has a header or a comment".into())
    } else if is_markup || (is_status && is_one_line && shape.is_text()) {
        Err(format!("is a web page, not a list: {}", quoted(&text::decode_line(&text[..text.len().min(60)]))))
    } else if memchr::memchr(0, text).is_some() {
        Err("is not text: unpack archives other than .gz, and end the name of a database with .mmdb".into())
    } else {
        Ok(())
    }
}

/// Refuses rows that would be garbled if they were read as Windows-1252.
fn check_encoding(text: &[u8], shape: &Shape) -> Result<(), BadLine> {
    // Addresses and the codes of countries are the same in all these encodings.
    if shape.is_countries || shape.is_forgiving() || std::str::from_utf8(text).is_ok() {
        return Ok(());
    }
    let lines = (1_u64..).zip(text.split(|byte| *byte == b'\n'));
    let Some(line) = FileEncoding::first_non_western_line(lines.filter(|(_, row)| !row.starts_with(b"#"))) else {
        return Ok(());
    };
    Err((line, "is not UTF-8, and does not look like Windows-1252: save the list as UTF-8".to_owned()))
}

fn add_object(
    builder: &mut Builder<'_>,
    line: u64,
    mut object: Map<String, Value>,
    shape: &Shape,
) -> Result<(), String> {
    let mut take = |name: &str| match object.remove(name) {
        Some(Value::String(text)) => Ok(text),
        Some(Value::Number(number)) => Ok(number.to_string()),
        _ => Err(no_column(name)),
    };
    let key = take(shape.key_name().ok_or("its rows have named columns: set key to one of them")?)?;
    let last = shape.key_end.as_deref().map(take).transpose()?;
    let cells = object.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
    builder.add(line, &key, last.as_deref(), cells)
}

/// Reads one JSON object a line.
fn json_rows(text: &[u8], shape: &Shape) -> Result<Index, BadLine> {
    let mut builder = Builder::new(shape);
    for (line, row) in (1_u64..).zip(text.split(|byte| *byte == b'\n')).filter(|(_, row)| !row.trim_ascii().is_empty())
    {
        let object: Map<String, Value> = serde_json::from_slice(row).map_err(|error| (line, error.to_string()))?;
        // Spamhaus ends its lists with a line about the list.
        if object.get("type").and_then(Value::as_str) != Some("metadata") {
            add_object(&mut builder, line, object, shape).map_err(|why| (line, why))?;
        }
    }
    builder.finish(true)
}

fn toml_rows(text: &str, shape: &Shape) -> Result<Index, BadLine> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        #[serde(default)]
        row: Vec<toml::Spanned<Map<String, Value>>>,
    }
    let line_at = |offset: usize| {
        text.as_bytes()[..offset.min(text.len())].iter().filter(|byte| **byte == b'\n').count() as u64 + 1
    };
    let file: File = toml::from_str(text)
        .map_err(|error| (error.span().map_or(1, |span| line_at(span.start)), error.message().to_owned()))?;
    let mut builder = Builder::new(shape);
    for row in file.row {
        let start = row.span().start;
        // Offsets stand in for lines, which are counted only for an error.
        add_object(&mut builder, start as u64, row.into_inner(), shape).map_err(|why| (line_at(start), why))?;
    }
    builder.finish(true).map_err(|(start, why)| (line_at(start as usize), why))
}

/// Parses a text in every format and with every kind of comparison, then looks up a value.
#[cfg(any(fuzzing, test))]
pub(super) fn fuzz(text: &str, value: &str) {
    use super::shape::Matches;
    for matches in [Matches::Same, Matches::Exactly, Matches::Network, Matches::Prefix] {
        for (name, key) in [("l.csv", Some("key")), ("l.txt", None), ("l.toml", Some("key")), ("l.mmdb", None)] {
            let shape = Shape { key: key.map(str::to_owned), matches, ..Shape::default() };
            if let Ok(list) = List::parse(name, text.to_owned().into(), &shape) {
                let _ = list.find(value, &shape);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(
            text in "(key|1\\.2\\.3\\.4|::|[0-9,;\t\n\r\"#/ +ü-]){0,30}|\\PC{0,80}",
            value in "[0-9.+: ü]{0,10}",
        ) {
            super::fuzz(&text, &value);
        }
    }
}
