//! A JSON reader for one object that does not allocate. It reports every scalar with its position in the line.
//!
//! It accepts JSON in its usual form and refuses the rest with `SlowPath`, so that the full parser reads it. It must
//! never accept a text that is not JSON.

use super::item::{SlowPath, ValueItem, ValueKind};
use events::source::text::ACCENT_LEAD_BYTES;
use memchr::memchr2;

/// The maximum nesting depth. Deeper objects go to the full parser.
const DEPTH_MAX: usize = 16;
/// The maximum number of values and containers, below the limit of the full parser. Lines with more go there.
const VALUES_MAX: usize = 384;
/// The maximum length of a path with its dots, below the limit of the full parser. Longer ones go there.
const PATH_BYTES_MAX: usize = events::event::NAME_BYTES_MAX - 1;
/// The maximum number of values inside arrays. Lines with more go to the full parser.
const ELEMENTS_MAX: usize = 192;
/// The maximum length of a number. Longer ones go to the full parser.
const NUMBER_CHARACTERS_MAX: usize = 24;

/// The number of eight-byte words that are searched for the end of a text before the general search is called.
const INLINE_SEARCH_WORDS: usize = 4;
/// The number of bytes that are checked without a branch, so that the check can be vectorised.
const CHUNK_BYTES: usize = 512;

/// Returns the position of the first quote or backslash. Most are near, so the first words are searched here before the
/// general search is called.
fn find_quote_or_backslash(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    const HIGHS: u64 = u64::from_le_bytes([0x80; 8]);
    // Sets the high bit of each zero byte of a word; after XOR with a byte, these are the occurrences of that byte.
    let zeros = |word: u64| word.wrapping_sub(ONES) & !word & HIGHS;
    let (words, _) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().take(INLINE_SEARCH_WORDS).enumerate() {
        let word = u64::from_le_bytes(*word);
        // Only the lowest set bit is reliable.
        let mask = zeros(word ^ (ONES * u64::from(b'"'))) | zeros(word ^ (ONES * u64::from(b'\\')));
        if mask != 0 {
            return Some(index * 8 + mask.trailing_zeros() as usize / 8);
        }
    }
    let searched = words.len().min(INLINE_SEARCH_WORDS) * 8;
    Some(searched + memchr2(b'"', b'\\', &bytes[searched..])?)
}

/// The receiver of the values that are read.
pub(crate) trait ValueSink {
    /// Receives a scalar with its dotted path. `array` is the number of the outermost array that holds it, or 0.
    fn scalar(&mut self, path: &str, array: u32, item: ValueItem) -> Result<(), SlowPath>;
    /// Receives the beginning of an object or array with its path.
    fn container(&mut self, path: &str, array: u32, is_object: bool) -> Result<(), SlowPath>;
}

/// The optional JSON escapes that a line uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Escapes {
    /// Whether the line has a `\u` escape; `has_slashes` is set for `\/`.
    pub(crate) has_unicode: bool,
    pub(crate) has_slashes: bool,
}

/// Reads a line that is one JSON object. Items hold positions in that line.
pub(crate) fn scan_object(line: &str, path: &mut String, sink: &mut impl ValueSink) -> Result<Escapes, SlowPath> {
    let bytes = line.as_bytes();
    // Control characters are invalid inside strings and unusual between the tokens of one line. Accents that are
    // separate from their letters must first be joined with them, which the slow path does.
    let is_refused = |byte: u8| (byte < 0x20) | (byte == ACCENT_LEAD_BYTES[0]) | (byte == ACCENT_LEAD_BYTES[1]);
    let has_refused = |chunk: &[u8]| chunk.iter().fold(false, |any_refused, byte| any_refused | is_refused(*byte));
    if bytes.chunks(CHUNK_BYTES).any(has_refused) {
        return Err(SlowPath);
    }
    path.clear();
    let mut scanner = JsonScanner {
        line,
        bytes,
        position: 0,
        path,
        arrays: 0,
        values: 0,
        elements: 0,
        escapes: Escapes::default(),
        sink,
    };
    scanner.skip_spaces();
    scanner.expect(b'{')?;
    scanner.read_object(0, 0)?;
    scanner.skip_spaces();
    if scanner.position == bytes.len() { Ok(scanner.escapes) } else { Err(SlowPath) }
}

struct JsonScanner<'a, S> {
    line: &'a str,
    bytes: &'a [u8],
    position: usize,
    path: &'a mut String,
    arrays: u32,
    values: usize,
    elements: usize,
    escapes: Escapes,
    sink: &'a mut S,
}

impl<S: ValueSink> JsonScanner<'_, S> {
    fn peek(&self) -> u8 {
        self.bytes.get(self.position).copied().unwrap_or(0)
    }

    fn skip_spaces(&mut self) {
        while self.peek() == b' ' {
            self.position += 1;
        }
    }

    fn expect(&mut self, byte: u8) -> Result<(), SlowPath> {
        if self.peek() != byte {
            return Err(SlowPath);
        }
        self.position += 1;
        Ok(())
    }

    /// Reads the rest of an object after the opening brace.
    fn read_object(&mut self, depth: usize, array: u32) -> Result<(), SlowPath> {
        self.skip_spaces();
        if self.peek() == b'}' {
            self.position += 1;
            return Ok(());
        }
        loop {
            self.skip_spaces();
            self.expect(b'"')?;
            let (start, end, escaped) = self.read_string()?;
            if escaped || start == end {
                return Err(SlowPath);
            }
            self.skip_spaces();
            self.expect(b':')?;
            let parent_len = self.path.len();
            if parent_len > 0 {
                self.path.push('.');
            }
            self.path.push_str(&self.line[start..end]);
            if self.path.len() > PATH_BYTES_MAX {
                return Err(SlowPath);
            }
            self.read_value(depth + 1, array)?;
            self.path.truncate(parent_len);
            self.skip_spaces();
            match self.peek() {
                b',' => self.position += 1,
                b'}' => {
                    self.position += 1;
                    return Ok(());
                }
                _ => return Err(SlowPath),
            }
        }
    }

    /// Reads the rest of an array after the opening bracket.
    fn read_array(&mut self, depth: usize, array: u32) -> Result<(), SlowPath> {
        self.skip_spaces();
        if self.peek() == b']' {
            self.position += 1;
            return Ok(());
        }
        loop {
            self.elements += 1;
            if self.elements > ELEMENTS_MAX {
                return Err(SlowPath);
            }
            self.read_value(depth + 1, array)?;
            self.skip_spaces();
            match self.peek() {
                b',' => self.position += 1,
                b']' => {
                    self.position += 1;
                    return Ok(());
                }
                _ => return Err(SlowPath),
            }
        }
    }

    fn read_value(&mut self, depth: usize, array: u32) -> Result<(), SlowPath> {
        self.values += 1;
        if depth > DEPTH_MAX || self.values > VALUES_MAX {
            return Err(SlowPath);
        }
        self.skip_spaces();
        let item = match self.peek() {
            b'"' => {
                self.position += 1;
                let (start, end, escaped) = self.read_string()?;
                ValueItem::new(start, end, if escaped { ValueKind::Escaped } else { ValueKind::Text })
            }
            b'{' => {
                self.position += 1;
                self.sink.container(self.path, array, true)?;
                return self.read_object(depth, array);
            }
            b'[' => {
                self.position += 1;
                self.sink.container(self.path, array, false)?;
                let array = if array == 0 {
                    self.arrays += 1;
                    self.arrays
                } else {
                    array
                };
                return self.read_array(depth, array);
            }
            b't' => self.read_keyword("true", ValueKind::Bool)?,
            b'f' => self.read_keyword("false", ValueKind::Bool)?,
            b'n' => self.read_keyword("null", ValueKind::Null)?,
            _ => self.read_number()?,
        };
        self.sink.scalar(self.path, array, item)
    }

    fn read_keyword(&mut self, word: &str, kind: ValueKind) -> Result<ValueItem, SlowPath> {
        let start = self.position;
        self.position += word.len();
        if self.bytes.get(start..self.position) == Some(word.as_bytes()) {
            Ok(ValueItem::new(start, self.position, kind))
        } else {
            Err(SlowPath)
        }
    }

    /// Reads the rest of a string after the opening quote. Returns its start, its end and whether it has escapes.
    fn read_string(&mut self) -> Result<(usize, usize, bool), SlowPath> {
        let start = self.position;
        let mut escaped = false;
        loop {
            let rest = self.bytes.get(self.position..).ok_or(SlowPath)?;
            let offset = find_quote_or_backslash(rest).ok_or(SlowPath)?;
            if rest[offset] == b'"' {
                let end = self.position + offset;
                self.position = end + 1;
                return Ok((start, end, escaped));
            }
            escaped = true;
            match rest.get(offset + 1) {
                Some(b'"' | b'\\' | b'b' | b'f' | b'n' | b'r' | b't') => self.position += offset + 2,
                Some(b'/') => {
                    self.escapes.has_slashes = true;
                    self.position += offset + 2;
                }
                Some(b'u') => {
                    let digits = rest.get(offset + 2..offset + 6).ok_or(SlowPath)?;
                    // Surrogates (`\uD800` to `\uDFFF`) are valid only in pairs, which the slow path checks.
                    let is_surrogate = digits[0] | 0x20 == b'd' && digits[1] >= b'8';
                    if is_surrogate || !digits.iter().all(u8::is_ascii_hexdigit) {
                        return Err(SlowPath);
                    }
                    self.escapes.has_unicode = true;
                    self.position += offset + 6;
                }
                _ => return Err(SlowPath),
            }
        }
    }

    fn skip_digits(&mut self) -> usize {
        let start = self.position;
        while self.peek().is_ascii_digit() {
            self.position += 1;
        }
        self.position - start
    }

    fn read_number(&mut self) -> Result<ValueItem, SlowPath> {
        let start = self.position;
        let is_negative = self.peek() == b'-';
        self.position += usize::from(is_negative);
        let has_leading_zero = self.peek() == b'0';
        let integer_digits = self.skip_digits();
        if integer_digits == 0 || (has_leading_zero && integer_digits > 1) {
            return Err(SlowPath);
        }
        // More than 18 digits may overflow an i64; these numbers and `-0` are reformatted like fractions.
        let mut kind = if integer_digits > 18 || (is_negative && has_leading_zero) {
            ValueKind::Fraction
        } else {
            ValueKind::Number
        };
        if self.peek() == b'.' {
            self.position += 1;
            kind = ValueKind::Fraction;
            if self.skip_digits() == 0 {
                return Err(SlowPath);
            }
        }
        if matches!(self.peek(), b'e' | b'E') || self.position - start > NUMBER_CHARACTERS_MAX {
            return Err(SlowPath);
        }
        Ok(ValueItem::new(start, self.position, kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_scanner_finds_first_quote_or_backslash_at_any_offset() {
        // These bytes differ from the searched ones by one bit or by one.
        for filler in [b'a', b'!', b'#', b'\'', b'[', b']', 0x7f, 0x80, 0xa2, 0xdc, 0xff] {
            for size in 0..80 {
                let mut bytes = vec![filler; size];
                assert_eq!(find_quote_or_backslash(&bytes), None);
                for offset in (0..size).rev() {
                    bytes[offset] = if offset % 3 == 0 { b'\\' } else { b'"' };
                    assert_eq!(find_quote_or_backslash(&bytes), Some(offset), "{filler} {size}");
                }
            }
        }
    }
}
