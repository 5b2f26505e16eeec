//! The transform `redact`: removes confidential data, but keeps what is needed to correlate events.
//!
//! Fields are removed, masked, or replaced by a keyed hash. If several settings name a field, the first of these
//! applies. Patterns are masked in all other fields. The original still contains all data, so it is removed, and
//! `copies` hides a value in the message and in the fields that were derived from it.

mod copies;

pub use copies::MASK;

use super::condition::{ConditionConfig, RecordCondition};
use super::reason::DeadLetterReason;
use super::{Transform, TransformOpenError, TransformOutput, compile_regex};
use crate::record::{Record, event_fields};
use bytes::Bytes;
use copies::Replacements;
use events::event::{Fields, PARSER_FIELD};
use events::normalise::shipper::MESSAGE_FIELDS;
use events::source::text;
use model::sensitive::issued_card_length;
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;
use std::path::{Path, PathBuf};

/// The maximum number of patterns in a transform.
const PATTERNS_MAX: usize = 64;
/// The minimum length of the hash key in its file, in bytes. Shorter keys could be guessed.
const KEY_BYTES_MIN: usize = 16;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RedactConfig {
    /// The fields to remove: names, `name.*` for all fields below a name, or `*.name` for a name at any depth.
    #[serde(default)]
    remove: Vec<String>,
    /// The fields whose values are masked.
    #[serde(default)]
    mask: Vec<String>,
    /// The fields whose values are replaced by a keyed hash. Equal values have equal hashes, so that events can still
    /// be correlated.
    #[serde(default)]
    hash: Vec<String>,
    hash_key: Option<PathBuf>,
    /// The patterns that are masked wherever they occur: `card_number`, `e_mail`, or a regular expression.
    #[serde(default)]
    patterns: Vec<String>,
    /// The condition for events to be redacted; all are by default.
    #[serde(rename = "where")]
    condition: Option<ConditionConfig>,
}

impl RedactConfig {
    pub(super) fn open(&self, folder: &Path) -> Result<RedactTransform, TransformOpenError> {
        let setting_error = |key, reason| Err(TransformOpenError::Setting { key, reason });
        if self.remove.is_empty() && self.mask.is_empty() && self.hash.is_empty() && self.patterns.is_empty() {
            return setting_error("redact", "needs remove, mask, hash or patterns");
        }
        if self.patterns.len() > PATTERNS_MAX {
            return setting_error("patterns", "has at most 64 entries");
        }
        let key = match (&self.hash_key, self.hash.is_empty()) {
            (None, true) => None,
            (Some(_), true) => return setting_error("hash_key", "is for hash = [...]"),
            (None, false) => return setting_error("hash_key", "is needed: a file with a secret of 16 bytes or more"),
            (Some(path), false) => Some(read_key(&folder.join(path))?),
        };
        let pattern = |text: &String| match text.as_str() {
            "card_number" => Ok(RedactPattern::Card),
            "e_mail" => compile_regex("patterns", r"[A-Za-z0-9._%+-]{1,64}@[A-Za-z0-9.-]{1,255}\.[A-Za-z]{2,24}")
                .map(RedactPattern::Regex),
            other => compile_regex("patterns", other).map(RedactPattern::Regex),
        };
        let open = |config: &ConditionConfig| {
            config.compile().map_err(|reason| TransformOpenError::Condition { key: "where".into(), error: reason })
        };
        Ok(RedactTransform {
            remove: self.remove.clone(),
            mask: self.mask.clone(),
            hash: self.hash.clone(),
            hash_key: key,
            pair_pattern: copies::pair_regex(self.remove.iter().chain(&self.mask).chain(&self.hash)),
            patterns: self.patterns.iter().map(pattern).collect::<Result<_, _>>()?,
            condition: self.condition.as_ref().map(open).transpose()?,
        })
    }
}

fn read_key(path: &Path) -> Result<[u8; 32], TransformOpenError> {
    let text =
        std::fs::read(path).map_err(|error| TransformOpenError::File { path: path.display().to_string(), error })?;
    let secret = text.trim_ascii();
    if secret.len() < KEY_BYTES_MIN {
        return Err(TransformOpenError::Setting { key: "hash_key", reason: "names a file with fewer than 16 bytes" });
    }
    Ok(blake3::derive_key("holdfast pipeline redact 1", secret))
}

pub struct RedactTransform {
    remove: Vec<String>,
    mask: Vec<String>,
    hash: Vec<String>,
    hash_key: Option<[u8; 32]>,
    /// The expression that finds the listed fields in a message.
    pair_pattern: Option<Regex>,
    patterns: Vec<RedactPattern>,
    condition: Option<RecordCondition>,
}

enum RedactPattern {
    Card,
    Regex(Regex),
}

impl Transform for RedactTransform {
    fn apply(&self, mut record: Record, out: &mut TransformOutput) {
        if self.condition.as_ref().is_some_and(|condition| !condition.matches(&record)) {
            return out.pass(record);
        }
        let view = match &record.fields {
            Some(_) => record.view().into_owned(),
            None => match self.view_of_unparsed(&mut record) {
                Ok(Some(view)) => view,
                Ok(None) => return out.pass(record),
                Err(reason) => return out.rejected.push((record, reason)),
            },
        };
        let is_parsed = record.fields.is_some();
        let fields = record.fields.take().unwrap_or_else(|| view.clone());
        record.fields = Some(self.redact_fields(fields, &view, is_parsed));
        record.raw = Bytes::new();
        out.pass(record);
    }
}

impl RedactTransform {
    fn has_listed_fields(&self) -> bool {
        !self.remove.is_empty() || !self.mask.is_empty() || !self.hash.is_empty()
    }

    /// Returns the view of an unparsed record, or `None` if it can stay as it is or was masked as a line.
    fn view_of_unparsed(&self, record: &mut Record) -> Result<Option<Fields>, DeadLetterReason> {
        let is_unchanged = |view: &Fields| self.redact_fields(view.clone(), view, false) == *view;
        let masked = self.mask_text(&text::decode_line(&record.raw)).into_owned();
        let is_masked = masked != text::decode_line(&record.raw);
        if !self.has_listed_fields() && is_masked {
            // Masking breaks JSON where it hits a number, and misses a value with escapes.
            let line = Record { raw: masked.into(), ..record.clone() };
            if record.to_event().is_err() || line.to_event().is_ok() && is_unchanged(&line.view()) {
                *record = line;
                return Ok(None);
            }
        }
        match record.to_event() {
            Err(_) if self.has_listed_fields() => Err(DeadLetterReason::NotParsed),
            Err(_) => Ok(None),
            // The original may have values that did not fit into the view.
            Ok((_, event, missing_parts)) => {
                let view = event_fields(event, missing_parts);
                Ok((is_masked || missing_parts.field || !is_unchanged(&view)).then_some(view))
            }
        }
    }

    /// Redacts `fields`. `view` may have further fields, which detection would derive from them. `is_parsed` is set if
    /// transforms have set `fields`.
    fn redact_fields(&self, fields: Fields, view: &Fields, is_parsed: bool) -> Fields {
        let has_derived = copies::has_derived(&fields);
        let has_json = copies::has_json_message(&fields);
        // Nobody has chosen the names of an unparsed event, so a listed name counts at any depth.
        let is_listed = |names: &[String], field: &str| {
            let last = field.rsplit('.').next().unwrap_or_default();
            is_listed(names, field) || !is_parsed && names.iter().any(|name| name.eq_ignore_ascii_case(last))
        };
        let mut copies = Replacements::default();
        let masked = |_: &Value| MASK.to_owned();
        for (name, value) in view {
            if is_listed(&self.remove, name) {
                // A topology may remove a helper field after mapping it to another name. The mapped copy must then stay
                // unmasked.
                if has_derived || has_json || !is_parsed || !fields.contains_key(name) {
                    copies.add(value, &masked);
                }
            } else if is_listed(&self.mask, name) {
                copies.add(value, &masked);
            } else if is_listed(&self.hash, name) {
                copies.add(value, &|value| self.hash_value(value).as_str().unwrap_or(MASK).to_owned());
            }
        }
        let retained = fields.into_iter().filter(|(name, _)| !is_listed(&self.remove, name));
        let redacted = retained.map(|(name, mut value)| {
            if is_listed(&self.mask, &name) {
                return (name, MASK.into());
            }
            if is_listed(&self.hash, &name) {
                return (name, self.hash_value(&value));
            }
            if let Some(pair_pattern) = self.pair_pattern.as_ref().filter(|_| !is_parsed || has_derived) {
                copies::mask_pairs(pair_pattern, &mut value);
            }
            if copies::may_hold_copy(&name, has_derived) {
                copies.apply(&mut value);
            }
            let value = self.mask_value(value);
            (name, value)
        });
        let mut redacted: Fields = redacted.collect();
        // auditd writes values in hexadecimal. Its fields have all that its messages say.
        if redacted.get(PARSER_FIELD).is_some_and(|parser| parser == "auditd") && redacted != *view {
            redacted.retain(|name, _| !MESSAGE_FIELDS.contains(&name.as_str()));
        }
        redacted
    }

    fn hash_value(&self, value: &Value) -> Value {
        let Some(key) = &self.hash_key else { return MASK.into() };
        match value {
            Value::Null => Value::Null,
            Value::Array(values) => values.iter().map(|value| self.hash_value(value)).collect(),
            value => {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                let hash = blake3::keyed_hash(key, text.as_bytes());
                format!("h-{}", &hash.to_hex()[..32]).into()
            }
        }
    }

    fn mask_value(&self, value: Value) -> Value {
        match value {
            Value::String(text) => match self.mask_text(&text) {
                Cow::Borrowed(_) => Value::String(text),
                Cow::Owned(masked) => masked.into(),
            },
            Value::Number(number) => {
                let text = number.to_string();
                match self.mask_text(&text) {
                    Cow::Borrowed(_) => Value::Number(number),
                    Cow::Owned(masked) => masked.into(),
                }
            }
            Value::Array(values) => values.into_iter().map(|value| self.mask_value(value)).collect(),
            Value::Object(object) => object.into_iter().map(|(name, value)| (name, self.mask_value(value))).collect(),
            value @ (Value::Null | Value::Bool(_)) => value,
        }
    }

    /// Masks all patterns in a text. The result is borrowed if nothing matched.
    fn mask_text<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let mut masked = Cow::Borrowed(text);
        for pattern in &self.patterns {
            let next = match pattern {
                RedactPattern::Card => mask_cards(&masked),
                RedactPattern::Regex(regex) => match regex.replace_all(&masked, MASK) {
                    Cow::Borrowed(_) => None,
                    Cow::Owned(text) => Some(text),
                },
            };
            masked = next.map_or(masked, Cow::Owned);
        }
        masked
    }
}

fn is_listed(names: &[String], field: &str) -> bool {
    names.iter().any(|name| match name.strip_suffix(".*") {
        Some(prefix) => field.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('.')),
        None => name == field || name.strip_prefix("*.").is_some_and(|last| field.rsplit('.').next() == Some(last)),
    })
}

/// Masks card numbers except for their last four digits. Returns `None` if there are none.
fn mask_cards(text: &str) -> Option<String> {
    let bytes = text.as_bytes();
    let mut masked = String::new();
    let mut copied = 0;
    let mut offset = 0;
    while offset < bytes.len() {
        match card_length_at(bytes, offset) {
            Some(length) => {
                masked.push_str(&text[copied..offset]);
                masked.push_str("[card …");
                masked.push_str(&text[offset + length - 4..offset + length]);
                masked.push(']');
                offset += length;
                copied = offset;
            }
            None => offset += 1,
        }
    }
    (copied > 0).then(|| masked + &text[copied..])
}

/// Returns the length of the card number that begins at a position. Digits after a `+` are a telephone number.
fn card_length_at(bytes: &[u8], offset: usize) -> Option<usize> {
    if bytes[..offset].last().is_some_and(|before| before.is_ascii_digit() || *before == b'+') {
        return None;
    }
    issued_card_length(&bytes[offset..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::SourceKind;
    use model::sensitive::is_luhn_valid;
    use proptest::prelude::*;
    use serde_json::json;

    fn record(fields: Option<Value>, raw: &str) -> Record {
        let fields = fields.map(|object| object.as_object().unwrap().clone().into_iter().collect());
        Record {
            source: SourceKind::Syslog,
            received_ms: 1_781_489_104_000,
            position: None,
            tenant: None,
            raw: raw.to_owned().into(),
            fields,
        }
    }

    fn run(config: &str, record: Record) -> Record {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("key"), "0123456789abcdef\n").unwrap();
        let redact = toml::from_str::<RedactConfig>(config).unwrap().open(folder.path()).unwrap();
        let mut out = TransformOutput::default();
        redact.apply(record, &mut out);
        out.passed.pop().unwrap().1
    }

    #[test]
    fn listed_fields_and_raw_line_are_redacted() {
        let config = "remove = ['secret', 'http.*']\nmask = ['user.phone']\nhash = ['user.name', 'other.name']\nhash_key = 'key'";
        let event = json!({"secret": "s", "http.cookie": "c", "httpd": "stays", "user.phone": "1", "user.name": "ann", "other.name": "ann"});
        let after = run(config, record(Some(event), "s c 1 ann"));
        let fields = after.fields();
        assert_eq!(fields.keys().collect::<Vec<_>>(), ["httpd", "other.name", "user.name", "user.phone"]);
        assert_eq!(fields["user.phone"], MASK);
        assert_eq!(fields["user.name"], fields["other.name"]);
        assert!(after.raw.is_empty() && !json!(fields).to_string().contains("ann"));
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(mask_cards(text).as_deref().unwrap_or(text), expected);
    }

    #[test]
    fn card_numbers_are_detected_by_check_digit() {
        check("paid with 4111 1111 1111 1111 today", "paid with [card …1111] today");
        check("pan=4111-1111-1111-1111;", "pan=[card …1111];");
        check("5500005555555559 and 340000000000009", "[card …5559] and [card …0009]");
        check("1 4111111111111111 2", "1 [card …1111] 2");
        check("4111111111111112", "4111111111111112");
        check("at 1795467600000 ms", "at 1795467600000 ms");
        check("41111111111111111111111", "41111111111111111111111");
        check("é4111111111111111é", "é[card …1111]é");
    }

    #[test]
    fn redact_masks_patterns_in_strings_numbers_and_lists() {
        let config = "patterns = ['card_number', 'e_mail', 'tok_\\w+']";
        let line = run(config, record(None, "ann@example.org paid 4111111111111111 tok_abc"));
        assert_eq!(line.raw, "[redacted] paid [card …1111] [redacted]");
        let event = json!({"n": 4_111_111_111_111_111_u64, "list": ["tok_1", "fine"], "plain": 5});
        let after = run(config, record(Some(event), ""));
        assert_eq!(json!(after.fields), json!({"n": "[card …1111]", "list": [MASK, "fine"], "plain": 5}));
    }

    #[test]
    fn telephone_numbers_are_not_masked_as_cards() {
        for last in 0..10 {
            for number in
                [format!("+491713920001{last}"), format!("491713920001{last}"), format!("0044207946012{last}")]
            {
                check(&number, &number);
            }
        }
    }

    #[test]
    fn redact_removes_every_copy_of_secret_from_unparsed_event() {
        let failed = "<38>Jun 15 02:04:59 web1 sshd[812]: Failed password for s3cret from 203.0.113.9 port 4022 ssh2";
        for (config, source, raw) in [
            (
                "where = { event = 'login' }\nmask = ['password']",
                SourceKind::Ndjson,
                r#"{"event":"login","password":"s3cret"}"#,
            ),
            ("mask = ['password']", SourceKind::Ndjson, r#"{"log":"{\"password\":\"s3cret\\\"x\"}"}"#),
            ("remove = ['password']", SourceKind::Syslog, "<14>app: login user=ann password=s3cret"),
            ("hash = ['user.name']\nhash_key = 'key'", SourceKind::Syslog, failed),
            ("mask = ['password']", SourceKind::Syslog, r#"<14>app: {"req":{"body":{"password":"s3cret"}}}"#),
            ("mask = ['Authorization']", SourceKind::Syslog, "<14>app: got Authorization: Bearer s3cret"),
            (
                "mask = ['password']",
                SourceKind::Syslog,
                "<85>h sudo: a : TTY=pts/0 ; USER=b ; COMMAND=/bin/db --password=s3cret",
            ),
            ("remove = ['user.name']", SourceKind::Syslog, failed),
            ("patterns = ['s3cret']", SourceKind::Ndjson, r#"{"a":"s\u0033cret"}"#),
        ] {
            let (stored, event, _) = run(config, Record { source, ..record(None, raw) }).to_event().unwrap();
            let dump = format!("{stored:?} {event:?}");
            assert!(!dump.contains("cret"), "{config}: {dump}");
            assert_eq!(event.class_uid, if raw == failed { 3002 } else { 0 });
        }
    }

    #[test]
    fn redacted_field_does_not_reappear_from_json_message() {
        let parsed = json!({"message": r#"{"password":"s3cret"}"#, "password": "s3cret"});
        let event = run("remove = ['password']", record(Some(parsed), "")).to_event().unwrap().1;
        assert!(!format!("{event:?}").contains("cret"));
    }

    #[test]
    fn redaction_removes_secret_from_derived_fields() {
        let request =
            r#"203.0.113.9 - - [15/Jun/2026:04:04:59 +0200] "GET /a?b=c&password=s3cret HTTP/1.1" 200 1 "-" "-""#;
        let hexadecimal = hex::encode_upper("db\0--password=s3cret");
        let command = format!("type=PROCTITLE msg=audit(1781489099.000:47): proctitle={hexadecimal}");
        for line in [request, &command] {
            let (stored, event, _) = run("mask = ['password']", record(None, line)).to_event().unwrap();
            let dump = format!("{stored:?} {event:?}");
            assert!(event.is_understood() && !dump.contains("s3cret") && !dump.contains(&hexadecimal), "{dump}");
        }
    }

    #[test]
    fn redact_leaves_event_without_secrets_unchanged() {
        let line = record(None, "<14>app: started");
        assert_eq!(run("mask = ['password']\npatterns = ['e_mail']", line.clone()), line);
    }

    #[test]
    fn redact_rejects_unparsable_event_instead_of_leaking_it() {
        let redact = toml::from_str::<RedactConfig>("remove = ['a']").unwrap().open(Path::new(".")).unwrap();
        let mut out = TransformOutput::default();
        redact.apply(Record { source: SourceKind::Ndjson, ..record(None, "{\"a\":1") }, &mut out);
        assert_eq!((out.passed.len(), out.rejected.len()), (0, 1));
    }

    proptest! {
        #[test]
        fn card_numbers_are_masked_with_or_without_spaces(mut digits in proptest::collection::vec(0..10_u8, 15), is_grouped in any::<bool>(), before in "[^0-9+]{0,5}", after in "[^0-9]{0,5}") {
            digits[0] = 4;
            let check = (0..10).find(|check| is_luhn_valid(&[digits.as_slice(), &[*check]].concat())).unwrap();
            digits.push(check);
            let number: String = digits.iter().map(|digit| char::from(b'0' + digit)).collect();
            let written = if is_grouped { format!("{} {} {} {}", &number[..4], &number[4..8], &number[8..12], &number[12..]) } else { number };
            let masked = mask_cards(&format!("{before}{written}{after}"));
            prop_assert!(masked.is_some_and(|masked| !masked.contains(&written)));
        }
        #[test]
        fn card_masking_never_panics_on_arbitrary_text(text in "[0-9 \\-é]{0,60}") {
            let _ = mask_cards(&text);
        }
    }
}
