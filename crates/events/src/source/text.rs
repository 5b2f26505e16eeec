//! Text encodings of programs and people: byte-order marks, UTF-16, and bytes that are not UTF-8.
//!
//! The module is pure. Text in UTF-8 without a mark, by far the most common case, is not copied.

use bytes::Bytes;
use std::borrow::Cow;
use unicode_normalization::UnicodeNormalization;

const BOM: &[u8] = b"\xef\xbb\xbf";
/// The first bytes of combining accents (U+0300 to U+036F) in UTF-8.
pub const ACCENT_LEAD_BYTES: [u8; 2] = [0xcc, 0xcd];
/// The characters of Windows-1252 in the range in which Latin-1 has control characters.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{fffd}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{fffd}', 'Ž', '\u{fffd}', '\u{fffd}',
    '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{fffd}', 'ž', 'Ÿ',
];

/// The encoding of a whole file or body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8 or an encoding with one byte for each character. [`decode_line()`] distinguishes them.
    Bytes,
    /// UTF-16 with the lower byte first, as Windows writes it.
    Utf16Le,
    /// UTF-16 with the higher byte first.
    Utf16Be,
}

impl Encoding {
    /// Detects the encoding from the first four bytes: by a byte-order mark, or by the zeros that plain letters have in
    /// UTF-16.
    pub fn detect(prefix: &[u8]) -> Self {
        match prefix {
            [0xff, 0xfe, ..] => Self::Utf16Le,
            [0xfe, 0xff, ..] => Self::Utf16Be,
            [(1..), 0, (1..), 0, ..] => Self::Utf16Le,
            [0, (1..), 0, (1..), ..] => Self::Utf16Be,
            _ => Self::Bytes,
        }
    }

    /// Converts bytes to UTF-8, up to the last complete character. Invalid ones become replacement characters.
    pub fn decode(self, bytes: Bytes) -> Bytes {
        let to_unit = match self {
            Self::Bytes => return bytes,
            Self::Utf16Le => u16::from_le_bytes,
            Self::Utf16Be => u16::from_be_bytes,
        };
        let mut units: Vec<u16> = bytes.as_chunks().0.iter().map(|pair| to_unit(*pair)).collect();
        // The other half of this surrogate pair has not arrived yet.
        units.pop_if(|last| (0xd800..0xdc00).contains(last));
        let characters = char::decode_utf16(units).map(|result| result.unwrap_or(char::REPLACEMENT_CHARACTER));
        characters.collect::<String>().into()
    }

    /// Returns the number of original bytes that were decoded to these.
    pub fn encoded_len(self, decoded: &[u8]) -> usize {
        if self == Self::Bytes {
            return decoded.len();
        }
        // Each byte that is not a continuation begins a character. Characters of four bytes have two units in UTF-16.
        decoded.iter().map(|byte| 2 * usize::from(byte & 0xc0 != 0x80) + 2 * usize::from(*byte >= 0xf0)).sum()
    }
}

/// Converts a whole file or body to UTF-8 without a mark and with newlines as line ends. Encodings with one byte for
/// each character are kept.
pub fn normalise_document(document: Bytes) -> Bytes {
    let decoded = Encoding::detect(&document).decode(document);
    let text = if decoded.starts_with(BOM) { decoded.slice(BOM.len()..) } else { decoded };
    // Old Macs, and spreadsheets on new ones, end lines with a carriage return.
    if memchr::memchr(b'\n', &text).is_none() && text[..text.len().saturating_sub(1)].contains(&b'\r') {
        return text.iter().map(|byte| if *byte == b'\r' { b'\n' } else { *byte }).collect();
    }
    text
}

/// Returns the text of a whole file that is not read line by line.
pub fn decode_document(bytes: Vec<u8>) -> String {
    decode_line(&normalise_document(bytes.into())).into_owned()
}

/// Returns the text of a line. Bytes that are not UTF-8 are read as Windows-1252. If the line also has valid characters
/// outside ASCII, such bytes are damage and become replacement characters. Combining accents, which macOS writes, are
/// joined with their letters.
pub fn decode_line(bytes: &[u8]) -> Cow<'_, str> {
    let bytes = bytes.strip_prefix(BOM).unwrap_or(bytes);
    match simdutf8::basic::from_utf8(bytes) {
        Ok(text) if memchr::memchr2(ACCENT_LEAD_BYTES[0], ACCENT_LEAD_BYTES[1], bytes).is_some() => {
            Cow::Owned(text.nfc().collect())
        }
        Ok(text) => Cow::Borrowed(text),
        Err(_) if bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii()) => String::from_utf8_lossy(bytes),
        Err(_) => Cow::Owned(bytes.iter().map(|byte| decode_windows_1252(*byte)).collect()),
    }
}

fn decode_windows_1252(byte: u8) -> char {
    match byte {
        0x80..0xa0 => WINDOWS_1252[usize::from(byte - 0x80)],
        _ => char::from(byte),
    }
}

/// Folds a text to lower case, character by character, for comparisons between rules and events.
pub fn fold_case(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            Cow::Owned(text.to_ascii_lowercase())
        } else {
            Cow::Borrowed(text)
        }
    } else {
        Cow::Owned(text.chars().flat_map(fold_character_case).collect())
    }
}

/// Folds one character to lower case. The long s becomes an s, as in regular expressions that ignore case.
pub fn fold_character_case(character: char) -> impl Iterator<Item = char> {
    if character == 'ſ' { 's'.to_lowercase() } else { character.to_lowercase() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Bytes {
        text.encode_utf16().flat_map(to_bytes).collect::<Vec<u8>>().into()
    }

    #[test]
    fn lines_decode_from_utf8_and_windows_1252() {
        assert_eq!(decode_line("Müller".as_bytes()), "Müller");
        assert_eq!(decode_line("Mu\u{308}ller".as_bytes()), "Müller");
        assert_eq!(decode_line(b"\xef\xbb\xbfa"), "a");
        assert_eq!(decode_line(b"login of M\xfcller, \x8010"), "login of Müller, €10");
        assert_eq!(decode_line(b"M\xc3\xbcller \xff, cut at \xc3"), "Müller \u{fffd}, cut at \u{fffd}");
    }

    #[test]
    fn documents_decode_with_or_without_bom() {
        for text in ["{\"a\":\"Müller 😀\"}\r\n", "{}"] {
            let with_bom = format!("\u{feff}{text}");
            for bytes in [
                Bytes::from(text.to_owned()),
                with_bom.clone().into(),
                utf16(&with_bom, u16::to_le_bytes),
                utf16(&with_bom, u16::to_be_bytes),
                utf16(text, u16::to_le_bytes),
                utf16(text, u16::to_be_bytes),
            ] {
                assert_eq!(normalise_document(bytes.clone()), text, "{bytes:?}");
            }
        }
        assert_eq!(normalise_document(Bytes::from_static(b"a\rb\r")), "a\nb\n");
        assert_eq!(decode_document(b"M\xfcller\rann".to_vec()), "Müller\nann");
    }

    proptest! {
        #[test]
        fn utf16_encoded_len_equals_bytes_consumed_by_decoding(text in "\\PC{0,20}", cut in 0_usize..9) {
            let bytes = utf16(&text, u16::to_be_bytes);
            let bytes = bytes.slice(..bytes.len().saturating_sub(cut));
            let decoded = Encoding::Utf16Be.decode(bytes.clone());
            prop_assert!(text.as_bytes().starts_with(&decoded));
            let remaining = bytes.len() - Encoding::Utf16Be.encoded_len(&decoded);
            prop_assert!(remaining < 4, "{remaining} bytes are left");
        }
        #[test]
        fn text_decoding_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
            decode_line(&bytes);
            normalise_document(bytes.into());
        }
    }
}
