//! One version of a list, in any of its formats. Pure.

use super::index::{ListIndex, ListIndexBuilder, ListRow};
use super::lines;
use super::mmdb::MaxMindDatabase;
use super::settings::{ListLineError, ListSettings, missing_column_message, quote_excerpt};
use bytes::Bytes;
use events::source::text;
use serde_json::{Map, Value};
use sheets::FileEncoding;
use std::io::Read as _;

/// The maximum size of a list, before and after decompression, in bytes.
pub(super) const BYTES_MAX: u64 = 512 * 1024 * 1024;
/// A list of at least this many rows is not expected to lose half of them at once.
const SHRINK_CHECK_ROWS_MIN: u32 = 100;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[derive(Debug)]
pub(super) struct LookupList {
    content: ListContent,
    /// Whether the file is uncompressed text without a final newline.
    ends_mid_line: bool,
}

#[derive(Debug)]
enum ListContent {
    Rows(ListIndex),
    Database(MaxMindDatabase),
}

pub(super) fn is_database(name: &str) -> bool {
    name.trim_end_matches(".gz").ends_with(".mmdb")
}

impl LookupList {
    /// Parses the content of the file `name`.
    pub(super) fn parse(name: &str, bytes: Bytes, settings: &ListSettings) -> Result<Self, ListLineError> {
        let is_gzip = bytes.starts_with(&GZIP_MAGIC);
        let bytes = if is_gzip { gunzip(&bytes).map_err(|reason| (1, reason))? } else { bytes };
        if is_database(name) {
            let database = MaxMindDatabase::open(bytes).map_err(|reason| (1, reason))?;
            if !settings.is_countries && !settings.is_lenient {
                database.check_columns(&settings.columns).map_err(|reason| (1, reason))?;
            }
            return Ok(Self { content: ListContent::Database(database), ends_mid_line: false });
        }
        let text = text::normalise_document(bytes);
        let index = if name.trim_end_matches(".gz").ends_with(".toml") {
            parse_toml_rows(&text::decode_line(&text), settings)?
        } else {
            check_is_list(text.trim_ascii_start(), settings).map_err(|reason| (1, reason))?;
            check_encoding(&text, settings)?;
            if text.starts_with(b"{\"") { parse_json_rows(&text, settings)? } else { lines::parse(&text, settings)? }
        };
        Ok(Self { content: ListContent::Rows(index), ends_mid_line: !is_gzip && !text.ends_with(b"\n") })
    }

    /// Checks that this is not a version of `previous` that a failed download has truncated.
    pub(super) fn check_not_truncated(&self, previous: &Self) -> Result<(), String> {
        let rows = self.row_count();
        let previous_rows = previous.row_count();
        if (rows == 0 && previous_rows > 0) || (previous_rows >= SHRINK_CHECK_ROWS_MIN && rows < previous_rows / 2) {
            let advice = "if that is meant, give the file another name, or set may_shrink in its transform";
            return Err(format!("has {rows} rows after {previous_rows}, as if it were cut off: {advice}"));
        }
        if rows <= previous_rows && self.ends_mid_line && !previous.ends_mid_line {
            return Err("ends within a line, as if it were cut off: end it with a line break".into());
        }
        Ok(())
    }

    fn row_count(&self) -> u32 {
        match &self.content {
            ListContent::Rows(index) => index.row_count,
            ListContent::Database(database) => database.node_count(),
        }
    }

    /// Returns whether a row can add this column.
    pub(super) fn has_column(&self, column: &str, settings: &ListSettings) -> bool {
        match &self.content {
            ListContent::Rows(index) => index.columns.contains(column),
            ListContent::Database(_) => settings.includes_column(column),
        }
    }

    pub(super) fn find(&self, value: &str, settings: &ListSettings) -> Option<ListRow> {
        match &self.content {
            ListContent::Rows(index) => index.find(value),
            ListContent::Database(database) => database.find(value, settings),
        }
    }

    /// Returns the country of an address in a list of [`ListSettings::countries`].
    pub(super) fn country(&self, address: &str) -> Option<String> {
        match &self.content {
            ListContent::Rows(index) => index.find(address)?.first()?.1.as_str().map(str::to_owned),
            ListContent::Database(database) => database.country(address),
        }
    }
}

fn gunzip(compressed: &[u8]) -> Result<Bytes, String> {
    let mut bytes = Vec::new();
    let read = flate2::read::MultiGzDecoder::new(compressed).take(BYTES_MAX + 1).read_to_end(&mut bytes);
    match read.map_err(|error| format!("incomplete or invalid gzip file: {error}"))? as u64 {
        size if size > BYTES_MAX => Err(format!("larger than {BYTES_MAX} bytes when unpacked")),
        _ => Ok(bytes.into()),
    }
}

/// Rejects an error page or an empty file, which a failed download or a full disk leaves in place of a list.
fn check_is_list(text: &[u8], settings: &ListSettings) -> Result<(), String> {
    let is_one_line = memchr::memchr(b'\n', text.trim_ascii_end()).is_none();
    let is_status = matches!(text, [b'4' | b'5', b'0'..=b'9', b'0'..=b'9', b':' | b' ', ..]);
    let start = text[..text.len().min(9)].to_ascii_lowercase();
    let is_markup =
        ["<!", "<?xml", "<html", "<head", "<body", "<h1"].iter().any(|tag| start.starts_with(tag.as_bytes()));
    if text.is_empty() && !settings.may_shrink {
        Err("is empty: a list without rows has a header or a comment".into())
    } else if is_markup || (is_status && is_one_line && settings.has_text_keys()) {
        Err(format!("is a web page, not a list: {}", quote_excerpt(&text::decode_line(&text[..text.len().min(60)]))))
    } else if memchr::memchr(0, text).is_some() {
        Err("is not text: unpack archives other than .gz, and end the name of a database with .mmdb".into())
    } else {
        Ok(())
    }
}

/// Refuses rows that would be garbled if they were read as Windows-1252.
fn check_encoding(text: &[u8], settings: &ListSettings) -> Result<(), ListLineError> {
    // Addresses and the codes of countries are the same in all these encodings.
    if settings.is_countries || settings.is_legacy_lenient() || std::str::from_utf8(text).is_ok() {
        return Ok(());
    }
    let lines = (1_u64..).zip(text.split(|byte| *byte == b'\n'));
    let Some(line) = FileEncoding::first_non_western_line(lines.filter(|(_, row)| !row.starts_with(b"#"))) else {
        return Ok(());
    };
    Err((line, "is not UTF-8, and does not look like Windows-1252: save the list as UTF-8".to_owned()))
}

fn add_object(
    builder: &mut ListIndexBuilder<'_>,
    line: u64,
    mut object: Map<String, Value>,
    settings: &ListSettings,
) -> Result<(), String> {
    let mut take = |name: &str| match object.remove(name) {
        Some(Value::String(text)) => Ok(text),
        Some(Value::Number(number)) => Ok(number.to_string()),
        _ => Err(missing_column_message(name)),
    };
    let key = take(settings.key_name().ok_or("its rows have named columns: set key to one of them")?)?;
    let range_end = settings.key_end.as_deref().map(take).transpose()?;
    let cells = object.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
    builder.add(line, &key, range_end.as_deref(), cells)
}

/// Reads one JSON object a line.
fn parse_json_rows(text: &[u8], settings: &ListSettings) -> Result<ListIndex, ListLineError> {
    let mut builder = ListIndexBuilder::new(settings);
    for (line, row) in (1_u64..).zip(text.split(|byte| *byte == b'\n')).filter(|(_, row)| !row.trim_ascii().is_empty())
    {
        let object: Map<String, Value> = serde_json::from_slice(row).map_err(|error| (line, error.to_string()))?;
        // Spamhaus ends its lists with a line about the list.
        if object.get("type").and_then(Value::as_str) != Some("metadata") {
            add_object(&mut builder, line, object, settings).map_err(|reason| (line, reason))?;
        }
    }
    builder.finish(true)
}

fn parse_toml_rows(text: &str, settings: &ListSettings) -> Result<ListIndex, ListLineError> {
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct TomlList {
        #[serde(default)]
        row: Vec<toml::Spanned<Map<String, Value>>>,
    }
    let line_at = |offset: usize| {
        text.as_bytes()[..offset.min(text.len())].iter().filter(|byte| **byte == b'\n').count() as u64 + 1
    };
    let file: TomlList = toml::from_str(text)
        .map_err(|error| (error.span().map_or(1, |span| line_at(span.start)), error.message().to_owned()))?;
    let mut builder = ListIndexBuilder::new(settings);
    for row in file.row {
        let start = row.span().start;
        // Offsets stand in for lines, which are counted only for an error.
        add_object(&mut builder, start as u64, row.into_inner(), settings)
            .map_err(|reason| (line_at(start), reason))?;
    }
    builder.finish(true).map_err(|(start, reason)| (line_at(start as usize), reason))
}

/// Parses a text in every format and with every kind of comparison, then looks up a value.
#[cfg(any(fuzzing, test))]
pub(super) fn fuzz(text: &str, value: &str) {
    use super::settings::MatchMode;
    for matches in [MatchMode::Same, MatchMode::Exactly, MatchMode::Network, MatchMode::Prefix] {
        for (name, key) in [("l.csv", Some("key")), ("l.txt", None), ("l.toml", Some("key")), ("l.mmdb", None)] {
            let settings = ListSettings { key: key.map(str::to_owned), matches, ..ListSettings::default() };
            if let Ok(list) = LookupList::parse(name, text.to_owned().into(), &settings) {
                let _ = list.find(value, &settings);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lookup_list_parser_never_panics_on_arbitrary_text(
            text in "(key|1\\.2\\.3\\.4|::|[0-9,;\t\n\r\"#/ +ü-]){0,30}|\\PC{0,80}",
            value in "[0-9.+: ü]{0,10}",
        ) {
            super::fuzz(&text, &value);
        }
    }
}
