//! JSON events: one object in each line, but also lists, objects over several lines, and objects that only wrap a list
//! of events.
//!
//! The module is pure: it takes a body and returns its events and errors. An invalid line does not affect the others.

use super::text;
use crate::event::{RAW_SIZE_BYTES_MAX, RejectReason};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The maximum number of events and invalid lines in one body.
pub const LINES_MAX: usize = 100_000;
/// The number of failed attempts to read an object over several lines. After them each line is read on its own.
const MULTILINE_FAILURES_MAX: u32 = 16;
/// The keys that an envelope, an object that only wraps a list of events, may have beside the list.
const ENVELOPE_KEYS: [&str; 27] = [
    "kind",
    "apiVersion",
    "etag",
    "metadata",
    "meta",
    "response_metadata",
    "@odata.context",
    "@odata.nextLink",
    "@odata.count",
    "nextPageToken",
    "next_page_token",
    "nextToken",
    "NextToken",
    "next_token",
    "next_cursor",
    "nextCursor",
    "cursor",
    "next",
    "previous",
    "paging",
    "pagination",
    "has_more",
    "hasMore",
    "total",
    "count",
    "offset",
    "limit",
];

/// An event or an invalid line of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyItem {
    /// The line at which it begins, from 1.
    pub line: u64,
    /// The object, or the line without one.
    pub bytes: Bytes,
    /// The reason why it is not an event.
    pub reason: Option<RejectReason>,
}

/// Returns up to `count_max` events and invalid lines of a body in order, and any rest as one invalid line.
pub fn parse_body(body: &Bytes, count_max: usize) -> Vec<BodyItem> {
    let body = text::normalise_document(body.clone());
    let mut parser = BodyParser {
        body: &body,
        offset: 0,
        line: 1,
        line_end: 0,
        multiline_failures_left: MULTILINE_FAILURES_MAX,
        items: Vec::new(),
    };
    while parser.offset < body.len() {
        if parser.items.len() >= count_max {
            parser.emit(body.len(), Some(RejectReason::TooLarge { limit_bytes: body.len() as u64 }));
            break;
        }
        parser.step();
    }
    parser.items
}

struct BodyParser<'a> {
    body: &'a Bytes,
    offset: usize,
    line: u64,
    /// The end of the line of the last object. A list may have all its objects in one line.
    line_end: usize,
    multiline_failures_left: u32,
    items: Vec<BodyItem>,
}

impl BodyParser<'_> {
    fn step(&mut self) {
        let rest = &self.body[self.offset..];
        match rest[0] {
            b'{' => self.parse_object(),
            b'\n' => (self.offset, self.line) = (self.offset + 1, self.line + 1),
            // These separate the events of a list; 0x1e is the separator of RFC 7464.
            b',' | b']' | 0x1e => self.offset += 1,
            // Must skip all the white space that `reject_line` trims, or that would find an empty line and not advance.
            byte if byte.is_ascii_whitespace() => self.offset += 1,
            b'[' if is_list(&rest[1..]) => self.offset += 1,
            _ => self.reject_line(),
        }
    }

    /// Reads the object at the cursor: from the current line or, if it does not end there, from several lines.
    fn parse_object(&mut self) {
        let rest = &self.body[self.offset..];
        if self.line_end <= self.offset {
            self.line_end = self.offset + memchr::memchr(b'\n', rest).unwrap_or(rest.len());
        }
        let line_end = self.line_end - self.offset;
        let size = match first_value_len(&rest[..line_end]) {
            Err(error) if error.is_eof() && line_end < rest.len() && self.multiline_failures_left > 0 => {
                let multiline_size = first_value_len(rest);
                self.multiline_failures_left -= u32::from(multiline_size.is_err());
                multiline_size
            }
            size => size,
        };
        let Ok(size) = size else { return self.reject_line() };
        let object = self.body.slice(self.offset..self.offset + size);
        if let Some(events) = unwrap_envelope(&object) {
            for event in events {
                let reason = size_error(event.len());
                self.items.push(BodyItem { line: self.line, bytes: object.slice_ref(event), reason });
            }
            self.advance(size);
        } else {
            self.emit(self.offset + size, size_error(size));
        }
    }

    /// Records the rest of a line that holds no object.
    fn reject_line(&mut self) {
        let rest = &self.body[self.offset..];
        let line = rest[..memchr::memchr(b'\n', rest).unwrap_or(rest.len())].trim_ascii_end();
        let reason = size_error(line.len()).unwrap_or_else(|| match serde_json::from_slice::<IgnoredAny>(line) {
            Ok(_) => RejectReason::NotAnObject,
            Err(error) => RejectReason::NotJson { column: error.column() as u64 },
        });
        self.emit(self.offset + line.len(), Some(reason));
    }

    /// Records the bytes from the cursor to `end` and moves past them.
    fn emit(&mut self, end: usize, reason: Option<RejectReason>) {
        self.items.push(BodyItem { line: self.line, bytes: self.body.slice(self.offset..end), reason });
        self.advance(end - self.offset);
    }

    fn advance(&mut self, size: usize) {
        let consumed = &self.body[self.offset..self.offset + size];
        self.line += memchr::memchr_iter(b'\n', consumed).count() as u64;
        self.offset += size;
    }
}

fn size_error(size: usize) -> Option<RejectReason> {
    (size > RAW_SIZE_BYTES_MAX).then_some(RejectReason::TooLarge { limit_bytes: RAW_SIZE_BYTES_MAX as u64 })
}

/// Returns whether a list of events may follow an opening bracket.
fn is_list(rest: &[u8]) -> bool {
    matches!(rest.trim_ascii_start(), [] | [b'{' | b'[' | b']', ..])
}

/// Returns the size of the JSON value at the beginning of some bytes.
///
/// # Errors
/// Returns the parser's error. [`serde_json::Error::is_eof`] tells whether the end of the value is missing.
pub fn first_value_len(bytes: &[u8]) -> serde_json::Result<usize> {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter::<IgnoredAny>();
    match values.next() {
        Some(Err(error)) => Err(error),
        _ => Ok(values.byte_offset()),
    }
}

/// Returns the events in an envelope, such as CloudTrail's `{"Records":[…]}` or Kubernetes' `EventList`.
fn unwrap_envelope(object: &Bytes) -> Option<Vec<&[u8]>> {
    if !may_be_envelope(object) {
        return None;
    }
    let members: BTreeMap<Cow<'_, str>, &RawValue> = serde_json::from_slice(object).ok()?;
    let holds_objects = |value: &&RawValue| {
        let list = value.get().strip_prefix('[').map(str::trim_start);
        list.is_some_and(|list| list.starts_with('{'))
    };
    // An envelope has exactly one list of objects, and no other keys than those of `ENVELOPE_KEYS`.
    let mut lists = members.iter().filter(|(_, value)| holds_objects(value));
    let (Some((name, list)), None) = (lists.next(), lists.next()) else { return None };
    if !members.keys().all(|other| other == name || ENVELOPE_KEYS.contains(&&**other)) {
        return None;
    }
    let events: Vec<&RawValue> = serde_json::from_str(list.get()).ok()?;
    events
        .iter()
        .all(|event| event.get().starts_with('{'))
        .then(|| events.iter().map(|event| event.get().as_bytes()).collect())
}

/// Returns whether an object may be an envelope, by its first member. This quick check excludes nearly all objects.
fn may_be_envelope(object: &[u8]) -> bool {
    let check = || {
        let key = object.strip_prefix(b"{")?.trim_ascii_start().strip_prefix(b"\"")?;
        let (key, rest) = key.split_at(memchr::memchr(b'"', key)?);
        let value = rest[1..].trim_ascii_start().strip_prefix(b":")?.trim_ascii_start();
        let is_list = value.strip_prefix(b"[").is_some_and(|list| list.trim_ascii_start().starts_with(b"{"));
        let is_envelope_key = ENVELOPE_KEYS.iter().any(|name| name.as_bytes() == key);
        // An event of Kubernetes begins with its kind, and one of OCSF with its metadata.
        Some(is_list || is_envelope_key && key != b"metadata" && !value.starts_with(b"\"Event\""))
    };
    check().unwrap_or(false)
}

/// Passes the events of a line or record to `on_event`. Nearly always this is the record itself. A record without events is
/// passed unchanged.
pub fn for_each_event(record: Bytes, mut on_event: impl FnMut(Bytes)) {
    // Fast path for a single object: `}{` would be the seam between two.
    let is_single_object = matches!(record[..], [b'{', .., b'}']) && memchr::memmem::find(&record, b"}{").is_none();
    if is_single_object && !may_be_envelope(&record) {
        return on_event(record);
    }
    parse_body(&record, LINES_MAX).into_iter().for_each(|item| on_event(item.bytes));
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the events, and the labels and lines of the errors.
    fn events_and_errors(body: &str) -> (Vec<String>, Vec<(&'static str, u64)>) {
        let items = parse_body(&Bytes::from(body.to_owned()), LINES_MAX);
        let text = |item: &BodyItem| String::from_utf8(item.bytes.to_vec()).unwrap();
        let events = items.iter().filter(|item| item.reason.is_none()).map(text).collect();
        let errors = items.iter().filter_map(|item| Some((item.reason.as_ref()?.label(), item.line)));
        (events, errors.collect())
    }

    #[test]
    fn ndjson_parser_continues_after_blank_line() {
        for space in (0..=u8::MAX).filter(u8::is_ascii_whitespace) {
            let items = parse_body(&[&[space][..], b"\n{\"a\":1}"].concat().into(), 10);
            assert!(matches!(items[..], [BodyItem { reason: None, .. }]), "{space}: {items:?}");
        }
    }

    #[test]
    fn ndjson_parser_continues_after_invalid_line() {
        let (events, errors) = events_and_errors("{\"a\":1}\n\n[1]\nnot json\n{\"b\":2}\n{\"c\":\n7\n{\"d\":4}");
        assert_eq!(events, ["{\"a\":1}", "{\"b\":2}", "{\"d\":4}"]);
        assert_eq!(errors, [("not_an_object", 3), ("not_json", 4), ("not_json", 6), ("not_an_object", 7)]);
    }

    #[test]
    fn json_events_are_extracted_from_lists_and_envelopes() {
        let two_events = ["{\"a\":1}", "{\"b\":[2]}"];
        for body in [
            "{\"a\":1}\n{\"b\":[2]}\n",
            "{\"a\":1}{\"b\":[2]}",
            "[{\"a\":1},{\"b\":[2]}]",
            "[\n  {\"a\":1},\n  {\"b\":[2]}\n]\n",
            "[{\"a\":1}\n,{\"b\":[2]}\n",
            "\u{feff}{\"a\":1},\r\n{\"b\":[2]},\r\n",
            "\u{1e}{\"a\":1}\n\u{1e}{\"b\":[2]}\n",
            "{\"Records\":[{\"a\":1},{\"b\":[2]}]}",
            "{\n \"records\": [\n{\"a\":1},\n{\"b\":[2]}\n]\n}",
            "{\"kind\":\"EventList\",\"apiVersion\":\"audit.k8s.io/v1\",\"metadata\":{},\"items\":[{\"a\":1},{\"b\":[2]}]}",
            "{\"@odata.context\":\"x\",\"value\":[{\"a\":1},{\"b\":[2]}]}",
            "{\"offset\":0,\"limit\":9,\"total\":2,\"records\":[{\"a\":1},{\"b\":[2]}]}",
        ] {
            assert_eq!(events_and_errors(body), (two_events.map(str::to_owned).to_vec(), Vec::new()), "{body}");
        }
        let pretty = "{\n  \"a\": {\n    \"b\": 1\n  }\n}";
        let expected = (vec![pretty.to_owned(), "{\"c\":2}".to_owned()], vec![("not_json", 7)]);
        assert_eq!(events_and_errors(&format!("{pretty}\n{{\"c\":2}}\nx")), expected);
    }

    #[test]
    fn json_event_with_array_field_is_parsed_as_one_event() {
        for event in [
            r#"{"items":[{"sku":1},{"sku":2}],"order":7}"#,
            r#"{"kind":"Event","level":"Metadata","objectRefs":[{"a":1}]}"#,
            r#"{"Records":[]}"#,
            r#"{"Records":["a"]}"#,
            r#"{"tags":["a","b"]}"#,
        ] {
            assert_eq!(events_and_errors(event), (vec![event.to_owned()], Vec::new()), "{event}");
        }
    }

    #[test]
    fn ndjson_parser_bounds_work_on_unterminated_objects() {
        let body = "{\"a\":[\n".repeat(200_000);
        let (events, errors) = events_and_errors(&body);
        assert_eq!((events.len(), errors.len()), (0, LINES_MAX + 1));
    }

    proptest! {
        #[test]
        fn ndjson_parser_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
            parse_body(&bytes.into(), LINES_MAX);
        }
        #[test]
        fn ndjson_parser_discards_only_brackets_commas_and_whitespace(body in "([a-z{}\\[\\]\":, 0-9]{0,9}\n){0,20}") {
            let output: String = parse_body(&body.clone().into(), LINES_MAX).iter().map(|item| String::from_utf8_lossy(&item.bytes).into_owned()).collect();
            let strip_separators = |text: &str| text.replace(|c: char| c.is_whitespace() || "[],".contains(c), "");
            prop_assert_eq!(strip_separators(&output), strip_separators(&body));
        }
    }
}
