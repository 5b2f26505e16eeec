//! Detects the encoding of a text file, and decodes it. No byte is ever replaced: a file with invalid bytes is
//! rejected.

use super::western;
use encoding_rs::{Decoder, DecoderResult, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use events::source::text;
use std::io::{self, BufRead as _, BufReader, Read};

/// The number of bytes that are decoded at once. A longer line is judged in pieces.
const CHUNK_BYTES: u64 = 64 * 1024;
/// One word in this many may be implausible in Western languages, such as a name or a typing error.
const WORDS_PER_IMPLAUSIBLE_WORD: u64 = 20;
const EXAMPLE_ENCODINGS: &str = "windows-1252 (Western Europe), windows-1250 (Central Europe), windows-1251 (Cyrillic), \
    macintosh or shift_jis";

/// An encoding of the WHATWG Encoding Standard. `None` is for files with lines in UTF-8 and lines in Windows-1252.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileEncoding(Option<&'static encoding_rs::Encoding>);

impl std::str::FromStr for FileEncoding {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let label = match name.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
            "macroman" => "macintosh",
            "cp932" => "shift_jis",
            "latin1" => "latin1",
            _ => name,
        };
        let encoding = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        encoding
            .map(|encoding| Self(Some(encoding)))
            .ok_or_else(|| format!("expected a name such as utf-8, {EXAMPLE_ENCODINGS}"))
    }
}

impl FileEncoding {
    /// Reads a whole file to find its encoding.
    ///
    /// # Errors
    /// Fails with advice if the file is neither Unicode nor plausible in Windows-1252.
    pub fn detect(mut reader: impl Read) -> io::Result<Self> {
        let mut prefix = Vec::new();
        (&mut reader).take(4).read_to_end(&mut prefix)?;
        match text::Encoding::detect(&prefix) {
            text::Encoding::Utf16Le => return Ok(Self(Some(UTF_16LE))),
            text::Encoding::Utf16Be => return Ok(Self(Some(UTF_16BE))),
            text::Encoding::Bytes => {}
        }
        EncodingEvidence::collect(io::Cursor::new(prefix).chain(reader))?.to_encoding()
    }

    /// Reads a whole file to check the encoding that the user has specified.
    ///
    /// # Errors
    /// Fails if the file is UTF-8, whose accents this encoding would garble.
    pub fn validate(self, mut reader: impl Read) -> io::Result<Self> {
        let mut prefix = Vec::new();
        (&mut reader).take(3).read_to_end(&mut prefix)?;
        // The decoder obeys a byte-order mark, whatever was named.
        let has_bom = encoding_rs::Encoding::for_bom(&prefix).is_some();
        if has_bom || self.0.is_none_or(|encoding| encoding == UTF_8 || !encoding.is_ascii_compatible()) {
            return Ok(self);
        }
        let evidence = EncodingEvidence::collect(io::Cursor::new(prefix).chain(reader))?;
        if evidence.has_utf8 && !evidence.has_non_utf8 {
            let name = self.name();
            return Err(io::Error::other(format!(
                "the file is UTF-8, which {name} would garble: leave out --encoding"
            )));
        }
        Ok(self)
    }

    /// Returns the first of these numbered lines that speaks against Windows-1252, if [`Self::detect`] would fail.
    pub fn first_non_western_line<'a>(lines: impl Iterator<Item = (u64, &'a [u8])>) -> Option<u64> {
        let mut evidence = EncodingEvidence::default();
        for (line_number, line) in lines {
            evidence.add_line(line, line_number);
        }
        evidence.first_non_western_line()
    }

    pub fn is_unicode(self) -> bool {
        self.0.is_some_and(|encoding| encoding.output_encoding() == UTF_8)
    }

    pub fn name(self) -> &'static str {
        self.0.map_or("UTF-8, with lines in windows-1252", |encoding| encoding.name())
    }

    /// Returns the text for [`super::ImportFile::open`]. Reading fails at bytes that the encoding does not have.
    pub fn decode(self, reader: impl Read + Send + 'static) -> Box<dyn Read + Send> {
        let Some(encoding) = self.0 else { return Box::new(reader) };
        let decoder = encoding.new_decoder();
        Box::new(DecodingReader { reader, decoder, text: String::new(), offset: 0, line: 1, is_done: false })
    }
}

#[derive(Default)]
struct EncodingEvidence {
    /// Whether a line has characters in UTF-8 outside ASCII.
    has_utf8: bool,
    /// Whether a line is not UTF-8.
    has_non_utf8: bool,
    /// Whether such a line cannot be Windows-1252 either.
    has_invalid_windows_1252: bool,
    word_count: u64,
    implausible_word_count: u64,
    /// The first line that speaks against Windows-1252.
    first_implausible_line: Option<u64>,
    /// The first line with ð, ý or þ, whose bytes are ğ, ı and ş in Turkish, ţ in Romanian, and š and ž in the Baltic.
    first_icelandic_line: Option<u64>,
    /// Whether a line has other letters of Icelandic, which those languages lack.
    has_icelandic_vowels: bool,
}

impl EncodingEvidence {
    fn collect(reader: impl Read) -> io::Result<Self> {
        let mut reader = BufReader::new(reader);
        let mut line = Vec::new();
        let mut evidence = Self::default();
        let mut line_number = 1;
        loop {
            let length = (&mut reader).take(CHUNK_BYTES).read_until(b'\n', &mut line)?;
            if line.is_empty() {
                return Ok(evidence);
            }
            // A character that the end of a piece cuts belongs to the next piece.
            let is_full = length as u64 == CHUNK_BYTES;
            let partial_character =
                std::str::from_utf8(&line).err().filter(|error| is_full && error.error_len().is_none());
            let rest = line.split_off(partial_character.map_or(line.len(), |error| error.valid_up_to()));
            evidence.add_line(&line, line_number);
            line_number += u64::from(line.ends_with(b"\n"));
            line = rest;
        }
    }

    fn add_line(&mut self, line: &[u8], line_number: u64) {
        if line.is_ascii() {
            return;
        }
        let is_unicode = |letter: char| !letter.is_ascii() && !is_ambiguous_utf8(letter);
        let has_utf8 = line.utf8_chunks().any(|chunk| chunk.valid().chars().any(is_unicode));
        if std::str::from_utf8(line).is_ok() {
            self.has_utf8 |= has_utf8;
            return;
        }
        let (text, _) = WINDOWS_1252.decode_without_bom_handling(line);
        self.has_non_utf8 = true;
        self.has_invalid_windows_1252 |=
            has_utf8 || text.contains(|letter: char| !letter.is_ascii() && letter.is_control());
        self.first_icelandic_line =
            self.first_icelandic_line.or(text.contains(['ð', 'ý', 'þ', 'Ð', 'Ý', 'Þ']).then_some(line_number));
        self.has_icelandic_vowels |= text.contains(['á', 'í', 'ó', 'ú', 'Á', 'Í', 'Ó', 'Ú']);
        for word in western::non_ascii_words(&text) {
            self.word_count += 1;
            self.implausible_word_count += u64::from(!western::is_plausible(word));
        }
        if self.has_invalid_windows_1252 || self.implausible_word_count > 0 {
            self.first_implausible_line.get_or_insert(line_number);
        }
    }

    fn first_non_western_line(&self) -> Option<u64> {
        let implausible = self.first_implausible_line.filter(|_| {
            self.has_invalid_windows_1252 || self.implausible_word_count * WORDS_PER_IMPLAUSIBLE_WORD > self.word_count
        });
        implausible.or(self.first_icelandic_line.filter(|_| !self.has_icelandic_vowels))
    }

    fn to_encoding(&self) -> io::Result<FileEncoding> {
        match self.first_non_western_line() {
            Some(line) => Err(io::Error::other(format!(
                "line {line} is not UTF-8, and does not look like Western European text: --encoding names the \
                     encoding, such as {EXAMPLE_ENCODINGS}; --dry-run shows the result"
            ))),
            _ if !self.has_non_utf8 => Ok(FileEncoding(Some(UTF_8))),
            _ => Ok(FileEncoding((!self.has_utf8).then_some(WINDOWS_1252))),
        }
    }
}

/// Whether the bytes of a character in UTF-8 are also usual in Windows-1252, as in `ß“`, `É»` and `é »`.
fn is_ambiguous_utf8(letter: char) -> bool {
    matches!(letter.encode_utf8(&mut [0; 4]).as_bytes(), [0xc9 | 0xdf, _] | [0xe0 | 0xe9, 0xa0, _])
}

struct DecodingReader<R> {
    reader: R,
    decoder: Decoder,
    text: String,
    /// The number of bytes of `text` that were returned.
    offset: usize,
    /// The line on which `text` ends.
    line: usize,
    is_done: bool,
}

impl<R: Read> DecodingReader<R> {
    fn fill(&mut self) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.is_done = (&mut self.reader).take(CHUNK_BYTES).read_to_end(&mut bytes)? == 0;
        self.offset = 0;
        self.text.clear();
        self.text.reserve(self.decoder.max_utf8_buffer_length(bytes.len()).unwrap_or_default());
        let (result, _) = self.decoder.decode_to_string_without_replacement(&bytes, &mut self.text, self.is_done);
        self.line += memchr::memchr_iter(b'\n', self.text.as_bytes()).count();
        if matches!(result, DecoderResult::InputEmpty) {
            return Ok(());
        }
        let line = self.line;
        let name = self.decoder.encoding().name();
        Err(io::Error::other(format!("line {line} is not {name}: fix it, or name another encoding with --encoding")))
    }
}

impl<R: Read> Read for DecodingReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.offset == self.text.len() && !self.is_done {
            self.fill()?;
        }
        let mut rest = &self.text.as_bytes()[self.offset..];
        let length = rest.read(out)?;
        self.offset += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decode_bytes(bytes: &[u8], name: Option<&str>) -> io::Result<String> {
        let encoding = name.map_or_else(|| FileEncoding::detect(bytes), |name| Ok(name.parse().unwrap()))?;
        io::read_to_string(encoding.decode(io::Cursor::new(bytes.to_vec())))
    }

    fn encode_as(text: &str, name: &str) -> Vec<u8> {
        name.parse::<FileEncoding>().unwrap().0.unwrap().encode(text).0.into_owned()
    }

    #[test]
    fn western_european_text_is_detected_as_windows_1252() {
        let texts = "Müller|Straße|MÜLLER|Françoise Lefèvre|cœur|Muñoz|¿Qué?|Conceição|Simões|Søren Kjær|Åsa|Þórður|\
            Niccolò|Forlì|O’Brien|Ann’s|dell’arte|£5|5 m³|20 °C|€|nº 1|„Gruß“ für|Mo–Fr|Škoda|Hämäläinen|José|\
            João|irmã|Guimarães|Inês|forêt|pêche|Août|bûche|Michèle|Bjørn|Frøya|Sæther|Siân";
        for text in texts.split('|') {
            assert_eq!(decode_bytes(&encode_as(text, "cp1252"), None).unwrap(), text);
        }
    }

    #[test]
    fn non_western_text_requires_explicit_encoding() {
        for (name, texts) in [
            ("windows-1250", "Łukasz|Dvořák|Michał|Kamiński|Wiśniewski|Dąbrowski|Němec|Černý|Jiří|Petrović|Győr"),
            ("windows-1250", "Brăila|Ioniţă|Będzin|Częstochowa|Zięba|Szűcs|Kovačová|Břeclav|Přerov|Třinec|Đukan"),
            ("windows-1254", "Yılmaz|Doğan|Şahin|İzmir"),
            ("windows-1257", "Šiauliai|Žukauskas|Bērziņš"),
            ("iso-8859-15", "5 €|cœur"),
            ("windows-1251", "Иван Петров|Лев"),
            ("shift_jis", "山田太郎|田中|さくら|タナカ"),
            ("mac-roman", "Müller|José|Köln|Bär|Muñoz|García|López|Straße|François|Genève"),
        ] {
            for text in texts.split('|').map(|text| format!("key,name\n1,{text}\n")) {
                let message = decode_bytes(&encode_as(&text, name), None).expect_err(&text).to_string();
                assert!(message.contains("line 2") && message.contains("--encoding"), "{message}");
                assert_eq!(decode_bytes(&encode_as(&text, name), Some(name)).unwrap(), text);
            }
        }
        assert!(
            decode_bytes(b"a\nM\xfcller\n", Some("utf-8")).unwrap_err().to_string().contains("line 2 is not UTF-8")
        );
    }

    #[test]
    fn encoding_option_is_rejected_if_file_is_actually_utf8() {
        let encoding: FileEncoding = "windows-1250".parse().unwrap();
        assert!(encoding.validate("Dvořák".as_bytes()).unwrap_err().to_string().contains("leave out --encoding"));
        for file in [encode_as("Dvořák", "windows-1250"), b"Ann".to_vec(), "\u{feff}Dvořák".as_bytes().to_vec()] {
            assert_eq!(encoding.validate(file.as_slice()).unwrap(), encoding);
        }
    }

    #[test]
    fn long_utf8_line_is_decoded_without_splitting_characters() {
        let text = "€".repeat(50_000);
        assert!(decode_bytes(text.as_bytes(), None).unwrap() == text);
    }

    proptest! {
        #[test]
        fn encoding_detection_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
            let _ = decode_bytes(&bytes, None);
        }
    }
}
