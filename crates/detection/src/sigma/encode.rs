//! Encoded forms of texts, as attackers use them: UTF-16 and base64, at every offset.

use super::pattern::{DASHES, PatternToken};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

/// The maximum number of consecutive encodings.
pub(super) const ENCODINGS_MAX: usize = 3;
/// The maximum total number of characters in all texts that one text with widened dashes stands for.
const WIDENED_CHARACTERS_MAX: usize = 1024 * 1024;

/// An encoding that a modifier names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Utf16Le,
    Utf16Be,
    Utf16,
    Base64,
    Base64Offset,
}

impl Encoding {
    pub(super) fn from_modifier(word: &str) -> Option<Self> {
        Some(match word {
            "wide" | "utf16le" => Self::Utf16Le,
            "utf16be" => Self::Utf16Be,
            "utf16" => Self::Utf16,
            "base64" => Self::Base64,
            "base64offset" => Self::Base64Offset,
            _ => return None,
        })
    }
    /// Returns whether the encoding is base64, which is valid only with its exact case.
    pub(super) fn is_base64(self) -> bool {
        matches!(self, Self::Base64 | Self::Base64Offset)
    }
}

/// Returns all encoded forms of a text. A widened dash is replaced by each of the characters that it stands for.
///
/// # Errors
/// Returns the requirement that the text does not meet.
pub(super) fn encoded_forms(
    tokens: &[PatternToken],
    encodings: &[Encoding],
) -> Result<Vec<Vec<PatternToken>>, &'static str> {
    let mut forms = Vec::new();
    for text in expand_dashes(tokens)? {
        for bytes in encode(&text, encodings) {
            if bytes.is_empty() {
                return Err("long enough to encode independently of the surrounding text");
            }
            let text = String::from_utf8(bytes).map_err(|_| "ASCII, or encoded with base64 as well")?;
            forms.push(text.chars().map(PatternToken::Literal).collect());
        }
    }
    Ok(forms)
}

/// Returns the texts that tokens without wildcards stand for.
fn expand_dashes(tokens: &[PatternToken]) -> Result<Vec<String>, &'static str> {
    let mut texts = vec![String::new()];
    for token in tokens {
        match token {
            PatternToken::Literal(character) => texts.iter_mut().for_each(|text| text.push(*character)),
            PatternToken::Dash if texts.len() * DASHES.len() * tokens.len() > WIDENED_CHARACTERS_MAX => {
                return Err("shorter, or have fewer dashes");
            }
            PatternToken::Dash => {
                let with_dashes = |text: &String| DASHES.map(|dash| format!("{text}{dash}"));
                texts = texts.iter().flat_map(with_dashes).collect();
            }
            PatternToken::AnySequence | PatternToken::AnyCharacter => {
                return Err("without wildcards, which have no meaning in encoded text");
            }
        }
    }
    Ok(texts)
}

/// Returns all forms of a text after consecutive encodings.
fn encode(text: &str, encodings: &[Encoding]) -> Vec<Vec<u8>> {
    let mut forms = vec![text.as_bytes().to_vec()];
    for encoding in encodings {
        forms = forms
            .into_iter()
            .flat_map(|bytes| match encoding {
                Encoding::Utf16Le => vec![utf16(&bytes, u16::to_le_bytes, &[])],
                Encoding::Utf16Be => vec![utf16(&bytes, u16::to_be_bytes, &[])],
                Encoding::Utf16 => vec![utf16(&bytes, u16::to_le_bytes, &[0xff, 0xfe])],
                Encoding::Base64 => vec![STANDARD.encode(&bytes).into_bytes()],
                Encoding::Base64Offset => (0..3).map(|offset| base64_at(&bytes, offset)).collect(),
            })
            .collect();
    }
    forms
}

fn utf16(bytes: &[u8], to_bytes: impl Fn(u16) -> [u8; 2], byte_order_mark: &[u8]) -> Vec<u8> {
    let mut wide = byte_order_mark.to_vec();
    wide.extend(String::from_utf8_lossy(bytes).encode_utf16().flat_map(to_bytes));
    wide
}

/// Returns the bytes as they appear inside base64 after `offset` other bytes, without the characters that also depend
/// on neighbouring bytes.
fn base64_at(bytes: &[u8], offset: usize) -> Vec<u8> {
    let mut shifted = vec![b' '; offset];
    shifted.extend_from_slice(bytes);
    let encoded = STANDARD_NO_PAD.encode(&shifted).into_bytes();
    // These many leading characters contain bits of the `offset` bytes before.
    let start = [0, 2, 3][offset];
    let end = encoded.len() - usize::from(!shifted.len().is_multiple_of(3));
    encoded.get(start..end).unwrap_or_default().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64offset_modifier_produces_forms_from_sigma_specification() {
        let forms: Vec<String> =
            (0..3).map(|offset| String::from_utf8(base64_at(b"foobar", offset)).unwrap()).collect();
        assert_eq!(forms, ["Zm9vYmFy", "Zvb2Jhc", "mb29iYX"]);
    }
}
