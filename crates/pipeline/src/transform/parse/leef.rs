//! A parser for LEEF, QRadar's Log Event Extended Format (versions 1 and 2): five fields separated by bars, then
//! key-value pairs separated by tabs. In version 2, a sixth field may set another delimiter between pairs.
//!
//! Text before `LEEF:`, such as a syslog header, is skipped.

use crate::transform::reason::DeadLetterReason;
use events::RejectReason;
use events::event::{FIELDS_MAX, Fields};

const HEADER_FIELDS: [&str; 5] = ["version", "vendor", "product", "product_version", "event_id"];

pub(super) fn parse(text: &str) -> Result<Fields, DeadLetterReason> {
    let start = text.find("LEEF:").ok_or(DeadLetterReason::NotLeef("LEEF: is missing"))?;
    let mut rest = &text[start + "LEEF:".len()..];
    let mut fields = Fields::new();
    for name in HEADER_FIELDS {
        let (value, after) =
            rest.split_once('|').ok_or(DeadLetterReason::NotLeef("the header has fewer than five fields"))?;
        fields.insert(format!("leef.{name}"), value.trim().into());
        rest = after;
    }
    let mut separator = '\t';
    // Some products use version 2 without the field for the delimiter.
    if fields["leef.version"].as_str().is_some_and(|version| version.starts_with('2'))
        && let Some((field, after)) = rest.split_once('|').filter(|(field, _)| !field.contains('='))
    {
        separator = parse_delimiter(field).unwrap_or(separator);
        rest = after;
    }
    for pair in rest.split(separator) {
        let Some((key, value)) = pair.split_once('=') else { continue };
        if fields.len() >= FIELDS_MAX {
            return Err(RejectReason::TooManyFields.into());
        }
        fields.insert(key.trim().to_owned(), value.trim().into());
    }
    Ok(fields)
}

/// Parses a delimiter: the character itself, such as `^`, or its code, such as `x5E` or `0x5E`.
fn parse_delimiter(field: &str) -> Option<char> {
    let mut characters = field.chars();
    match (characters.next(), characters.next()) {
        (single, None) => single,
        _ => {
            let digits = field.trim_start_matches('0').strip_prefix(['x', 'X'])?;
            u32::from_str_radix(digits, 16).ok().and_then(char::from_u32)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn leef_parser_splits_pairs_at_delimiter_named_in_header() {
        for line in [
            "<13>Jun 15 02:04:59 h LEEF:1.0|Acme|Wall|1.0|100|src=192.0.2.7\tmsg=a = b c\tempty=",
            "LEEF:2.0|Acme|Wall|1.0|100|^|src=192.0.2.7^msg=a = b c^empty=",
            "LEEF:2.0|Acme|Wall|1.0|100|x7C|src=192.0.2.7|msg=a = b c|empty=",
            "LEEF:2.0|Acme|Wall|1.0|100|0x5e|src=192.0.2.7^msg=a = b c^empty=",
            "LEEF:2.0|Acme|Wall|1.0|100||src=192.0.2.7\tmsg=a = b c\tempty=",
            "LEEF:2.0|Acme|Wall|1.0|100|src=192.0.2.7\tmsg=a = b c\tempty=",
        ] {
            let mut fields = json!(parse(line).unwrap());
            fields["leef.version"].take();
            let expected = json!({"leef.version": null, "leef.vendor": "Acme", "leef.product": "Wall",
                "leef.product_version": "1.0", "leef.event_id": "100", "src": "192.0.2.7", "msg": "a = b c", "empty": ""});
            assert_eq!(fields, expected, "{line}");
        }
        assert!(parse("LEEF:1.0|Acme|Wall|1.0").is_err() && parse("CEF:0|a|b|c|d|e|5|").is_err());
    }
}
