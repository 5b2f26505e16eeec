//! A JSON reader for one object that does not allocate. It reports every scalar with its position in the line.
//!
//! It accepts JSON in its usual form and refuses the rest with `SlowPath`, so that the full parser reads it. It must
//! never accept a text that is not JSON.

use super::item::{Item, Kind, SlowPath};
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
const NEAR_WORDS: usize = 4;
/// The number of bytes that are checked without a branch, so that the check can be vectorised.
const CHUNK_BYTES: usize = 512;

/// Returns the position of the first quote or backslash. Most are near, so the first words are searched here before the
/// general search is called.
fn end_of_run(bytes: &[u8]) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    const HIGHS: u64 = u64::from_le_bytes([0x80; 8]);
    // Sets the high bit of each zero byte of a word; after XOR with a byte, these are the occurrences of that byte.
    let zeros = |word: u64| word.wrapping_sub(ONES) & !word & HIGHS;
    let (words, _) = bytes.as_chunks::<8>();
    for (number, word) in words.iter().take(NEAR_WORDS).enumerate() {
        let word = u64::from_le_bytes(*word);
        // Only the lowest set bit is reliable.
        let found = zeros(word ^ (ONES * u64::from(b'"'))) | zeros(word ^ (ONES * u64::from(b'\\')));
        if found != 0 {
            return Some(number * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    let near = words.len().min(NEAR_WORDS) * 8;
    Some(near + memchr2(b'"', b'\\', &bytes[near..])?)
}

/// The receiver of the values that are read.
pub(crate) trait Sink {
    /// Receives a scalar with its dotted path. `array` is the number of the outermost array that holds it, or 0.
    fn scalar(&mut self, path: &str, array: u32, item: Item) -> Result<(), SlowPath>;
    /// Receives the beginning of an object or array with its path.
    fn container(&mut self, path: &str, array: u32, is_object: bool) -> Result<(), SlowPath>;
}

/// The optional JSON escapes that a line uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Escapes {
    /// Whether the line has a `\u` escape; `has_slashes` is set for `\/`.
    pub(crate) numbers: bool,
    pub(crate) slashes: bool,
}

/// Reads a line that is one JSON object. Items hold positions in that line.
pub(crate) fn read(line: &str, path: &mut String, sink: &mut impl Sink) -> Result<Escapes, SlowPath> {
    let bytes = line.as_bytes();
    // Control characters are invalid inside strings and unusual between the tokens of one line. Accents that are
    // separate from their letters must first be joined with them, which the slow path does.
    let is_refused = |byte: u8| (byte < 0x20) | (byte == ACCENT_LEAD_BYTES[0]) | (byte == ACCENT_LEAD_BYTES[1]);
    let has_refused = |chunk: &[u8]| chunk.iter().fold(false, |found, byte| found | is_refused(*byte));
    if bytes.chunks(CHUNK_BYTES).any(has_refused) {
        return Err(SlowPath);
    }
    path.clear();
    let mut reader =
        Reader { line, bytes, at: 0, path, arrays: 0, values: 0, elements: 0, escapes: Escapes::default(), sink };
    reader.space();
    reader.expect(b'{')?;
    reader.object(0, 0)?;
    reader.space();
    if reader.at == bytes.len() { Ok(reader.escapes) } else { Err(SlowPath) }
}

struct Reader<'a, S> {
    line: &'a str,
    bytes: &'a [u8],
    at: usize,
    path: &'a mut String,
    arrays: u32,
    values: usize,
    elements: usize,
    escapes: Escapes,
    sink: &'a mut S,
}

impl<S: Sink> Reader<'_, S> {
    fn peek(&self) -> u8 {
        self.bytes.get(self.at).copied().unwrap_or(0)
    }

    fn space(&mut self) {
        while self.peek() == b' ' {
            self.at += 1;
        }
    }

    fn expect(&mut self, byte: u8) -> Result<(), SlowPath> {
        if self.peek() != byte {
            return Err(SlowPath);
        }
        self.at += 1;
        Ok(())
    }

    /// Reads the rest of an object after the opening brace.
    fn object(&mut self, depth: usize, array: u32) -> Result<(), SlowPath> {
        self.space();
        if self.peek() == b'}' {
            self.at += 1;
            return Ok(());
        }
        loop {
            self.space();
            self.expect(b'"')?;
            let (start, end, escaped) = self.string()?;
            if escaped || start == end {
                return Err(SlowPath);
            }
            self.space();
            self.expect(b':')?;
            let outer = self.path.len();
            if outer > 0 {
                self.path.push('.');
            }
            self.path.push_str(&self.line[start..end]);
            if self.path.len() > PATH_BYTES_MAX {
                return Err(SlowPath);
            }
            self.value(depth + 1, array)?;
            self.path.truncate(outer);
            self.space();
            match self.peek() {
                b',' => self.at += 1,
                b'}' => {
                    self.at += 1;
                    return Ok(());
                }
                _ => return Err(SlowPath),
            }
        }
    }

    /// Reads the rest of an array after the opening bracket.
    fn array(&mut self, depth: usize, array: u32) -> Result<(), SlowPath> {
        self.space();
        if self.peek() == b']' {
            self.at += 1;
            return Ok(());
        }
        loop {
            self.elements += 1;
            if self.elements > ELEMENTS_MAX {
                return Err(SlowPath);
            }
            self.value(depth + 1, array)?;
            self.space();
            match self.peek() {
                b',' => self.at += 1,
                b']' => {
                    self.at += 1;
                    return Ok(());
                }
                _ => return Err(SlowPath),
            }
        }
    }

    fn value(&mut self, depth: usize, array: u32) -> Result<(), SlowPath> {
        self.values += 1;
        if depth > DEPTH_MAX || self.values > VALUES_MAX {
            return Err(SlowPath);
        }
        self.space();
        let item = match self.peek() {
            b'"' => {
                self.at += 1;
                let (start, end, escaped) = self.string()?;
                Item::new(start, end, if escaped { Kind::Escaped } else { Kind::Text })
            }
            b'{' => {
                self.at += 1;
                self.sink.container(self.path, array, true)?;
                return self.object(depth, array);
            }
            b'[' => {
                self.at += 1;
                self.sink.container(self.path, array, false)?;
                let array = if array == 0 {
                    self.arrays += 1;
                    self.arrays
                } else {
                    array
                };
                return self.array(depth, array);
            }
            b't' => self.word("true", Kind::Flag)?,
            b'f' => self.word("false", Kind::Flag)?,
            b'n' => self.word("null", Kind::Null)?,
            _ => self.number()?,
        };
        self.sink.scalar(self.path, array, item)
    }

    fn word(&mut self, word: &str, kind: Kind) -> Result<Item, SlowPath> {
        let start = self.at;
        self.at += word.len();
        if self.bytes.get(start..self.at) == Some(word.as_bytes()) {
            Ok(Item::new(start, self.at, kind))
        } else {
            Err(SlowPath)
        }
    }

    /// Reads the rest of a string after the opening quote. Returns its start, its end and whether it has escapes.
    fn string(&mut self) -> Result<(usize, usize, bool), SlowPath> {
        let start = self.at;
        let mut escaped = false;
        loop {
            let rest = self.bytes.get(self.at..).ok_or(SlowPath)?;
            let offset = end_of_run(rest).ok_or(SlowPath)?;
            if rest[offset] == b'"' {
                let end = self.at + offset;
                self.at = end + 1;
                return Ok((start, end, escaped));
            }
            escaped = true;
            match rest.get(offset + 1) {
                Some(b'"' | b'\\' | b'b' | b'f' | b'n' | b'r' | b't') => self.at += offset + 2,
                Some(b'/') => {
                    self.escapes.slashes = true;
                    self.at += offset + 2;
                }
                Some(b'u') => {
                    let digits = rest.get(offset + 2..offset + 6).ok_or(SlowPath)?;
                    // Surrogates (`\uD800` to `\uDFFF`) are valid only in pairs, which the slow path checks.
                    let is_surrogate = digits[0] | 0x20 == b'd' && digits[1] >= b'8';
                    if is_surrogate || !digits.iter().all(u8::is_ascii_hexdigit) {
                        return Err(SlowPath);
                    }
                    self.escapes.numbers = true;
                    self.at += offset + 6;
                }
                _ => return Err(SlowPath),
            }
        }
    }

    fn digits(&mut self) -> usize {
        let start = self.at;
        while self.peek().is_ascii_digit() {
            self.at += 1;
        }
        self.at - start
    }

    fn number(&mut self) -> Result<Item, SlowPath> {
        let start = self.at;
        let is_negative = self.peek() == b'-';
        self.at += usize::from(is_negative);
        let begins_with_zero = self.peek() == b'0';
        let whole = self.digits();
        if whole == 0 || (begins_with_zero && whole > 1) {
            return Err(SlowPath);
        }
        // More than 18 digits may overflow an i64; these numbers and `-0` are reformatted like fractions.
        let mut kind = if whole > 18 || (is_negative && begins_with_zero) { Kind::Fraction } else { Kind::Number };
        if self.peek() == b'.' {
            self.at += 1;
            kind = Kind::Fraction;
            if self.digits() == 0 {
                return Err(SlowPath);
            }
        }
        if matches!(self.peek(), b'e' | b'E') || self.at - start > NUMBER_CHARACTERS_MAX {
            return Err(SlowPath);
        }
        Ok(Item::new(start, self.at, kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_quote_or_backslash_is_found_wherever_it_is() {
        // These bytes differ from the searched ones by one bit or by one.
        for other in [b'a', b'!', b'#', b'\'', b'[', b']', 0x7f, 0x80, 0xa2, 0xdc, 0xff] {
            for size in 0..80 {
                let mut bytes = vec![other; size];
                assert_eq!(end_of_run(&bytes), None);
                for offset in (0..size).rev() {
                    bytes[offset] = if offset % 3 == 0 { b'\\' } else { b'"' };
                    assert_eq!(end_of_run(&bytes), Some(offset), "{other} {size}");
                }
            }
        }
    }
}
