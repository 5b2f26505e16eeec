//! Splitting files into records. A record ends at a newline; in CSV at one outside quotes, and in JSON at one outside
//! an object.
//!
//! Pure: computes a length from bytes.

use events::source::ndjson::first_value_len;

/// The delimiters that are always recognised in tables, whatever the settings say.
pub const DELIMITERS: [u8; 4] = *b",;\t|";

/// The format of a file's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// Every line is a record.
    Lines,
    /// A record is a line or an object over several lines.
    Json,
    /// A record is a line. Quoted fields may contain line breaks (RFC 4180).
    Csv {
        /// The delimiter between fields.
        delimiter: u8,
    },
}

impl Framing {
    /// Returns the maximum size of a record, in bytes. JSON has a higher limit, because cloud services write all events
    /// of a file into one line.
    pub fn size_bytes_max(self) -> usize {
        match self {
            Self::Json => 16 * 1024 * 1024,
            Self::Lines | Self::Csv { .. } => 64 * 1024,
        }
    }

    /// Returns the length of the first record including its newline, or `None` if its end is missing.
    pub fn record_end(self, bytes: &[u8]) -> Option<usize> {
        let delimiter = match self {
            Self::Lines => return line_end(bytes),
            Self::Json => return object_end(bytes),
            Self::Csv { delimiter } => delimiter,
        };
        // A quote is special only at the beginning of a field. Inside a quoted field, a doubled quote closes and
        // reopens it.
        let mut in_quotes = false;
        let mut at_field_start = true;
        for (offset, &byte) in bytes.iter().enumerate() {
            match byte {
                b'"' if in_quotes => (in_quotes, at_field_start) = (false, true),
                b'"' if at_field_start => in_quotes = true,
                _ if in_quotes => {}
                b'\n' => return Some(offset + 1),
                // Spreadsheets on Macs may end rows with a carriage return only.
                b'\r' if bytes.get(offset + 1).is_some_and(|next| *next != b'\n') => return Some(offset + 1),
                _ => at_field_start = byte == delimiter || DELIMITERS.contains(&byte),
            }
        }
        None
    }
}

fn line_end(bytes: &[u8]) -> Option<usize> {
    Some(memchr::memchr(b'\n', bytes)? + 1)
}

/// Returns the end of the first line, or of the object that begins in it if that continues on later lines.
fn object_end(bytes: &[u8]) -> Option<usize> {
    let first_line_end = line_end(bytes)?;
    // Skips a byte-order mark, and the brackets and commas of a list.
    let is_prefix = |byte: &u8| byte.is_ascii_whitespace() || b"[,\xef\xbb\xbf".contains(byte);
    let start = bytes[..first_line_end].iter().position(|byte| !is_prefix(byte)).filter(|start| bytes[*start] == b'{');
    let Some(start) = start else { return Some(first_line_end) };
    // A line that ends with `}` is not parsed. Otherwise the object continues only if the parser runs out of input.
    if bytes[start..first_line_end].trim_ascii_end().ends_with(b"}") || !is_unfinished(&bytes[start..first_line_end]) {
        return Some(first_line_end);
    }
    // Waits for the rest of an incomplete object. Of an invalid one, the first line is a record of its own.
    match first_value_len(&bytes[start..]) {
        Ok(size) => Some(start + size + line_end(&bytes[start + size..])?),
        Err(error) if error.is_eof() => None,
        Err(_) => Some(first_line_end),
    }
}

fn is_unfinished(object: &[u8]) -> bool {
    first_value_len(object).is_err_and(|error| error.is_eof())
}

/// Returns the number of line ends in a record.
pub fn line_count(record: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', record).count() as u64 + u64::from(record.ends_with(b"\r"))
}

/// Returns a record without its newline.
pub fn trim_line_end(record: &[u8]) -> &[u8] {
    let record = record.strip_suffix(b"\n").unwrap_or(record);
    record.strip_suffix(b"\r").unwrap_or(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const CSV: Framing = Framing::Csv { delimiter: b',' };

    #[test]
    fn quoted_csv_field_may_contain_newlines_and_quotes() {
        assert_eq!(CSV.record_end(b"a,\"b\nc\"\"\nd\",e\nf"), Some(14));
        assert_eq!(CSV.record_end(b"a \"quote\n inside\n"), Some(9));
        assert_eq!(CSV.record_end(b"\"open\n"), None);
        assert_eq!(
            (CSV.record_end(b"a,\"b\rc\"\rd"), CSV.record_end(b"a\r"), CSV.record_end(b"a\r\n")),
            (Some(8), None, Some(3))
        );
        assert_eq!(Framing::Lines.record_end(b"a,\"b\nc\""), Some(5));
    }

    #[test]
    fn json_object_may_span_lines() {
        for (bytes, end) in [
            ("{\"a\":1}\n{", Some(8)),
            ("[{\"a\":1},\n{", Some(10)),
            ("{\n\"a\": {\n}\n}\n{}\n", Some(13)),
            ("{\"Records\": [{},\n{}]}\nx\n", Some(22)),
            ("{\n\"a\":", None),
            ("{\n\"a\": 1}", None),
            // Objects cut off by a crash do not affect later lines.
            ("{\"a\":\"x\n{\"b\":2}\n", Some(8)),
            ("{\"a\":1,\n{\"b\":2}\n", Some(8)),
            ("no json\n{\n", Some(8)),
            ("]\n", Some(2)),
        ] {
            assert_eq!(Framing::Json.record_end(bytes.as_bytes()), end, "{bytes}");
        }
    }

    proptest! {
        #[test]
        fn record_splitter_finds_end_of_any_csv_record(fields in proptest::collection::vec("[a\",\n\r]{0,6}", 1..5)) {
            let mut writer = csv::Writer::from_writer(Vec::new());
            writer.write_record(&fields).unwrap();
            let mut bytes = writer.into_inner().unwrap();
            let length = bytes.len();
            bytes.extend_from_slice(b"next,record\n");
            prop_assert_eq!(CSV.record_end(&bytes), Some(length));
        }
        #[test]
        fn record_splitter_splits_only_at_line_breaks(bytes: Vec<u8>) {
            for framing in [Framing::Lines, Framing::Json, CSV] {
                prop_assert!(framing.record_end(&bytes).is_none_or(|end| b"\r\n".contains(&bytes[end - 1])));
            }
        }
    }
}
