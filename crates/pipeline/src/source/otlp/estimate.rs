//! Estimates of the memory that a request needs after decoding, made before decoding to prevent memory exhaustion.
//!
//! Pure. An estimate may be too high, but never too low. An empty record takes two bytes in protobuf and three in JSON,
//! but a hundred times that in memory.

use opentelemetry_proto::tonic::common::v1::{AnyValue, EntityRef, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use prost::encoding::{WireType, decode_key, decode_varint};

/// The maximum ratio of a growing list's memory to the size of its elements.
const GROWTH_FACTOR: usize = 2;
/// The initial capacity of a list, in elements.
const CAPACITY_MIN: usize = 4;
/// The maximum nesting of messages, which is also the decoder's limit.
const DEPTH_MAX: usize = 100;
/// The memory of a string or byte list in addition to its bytes.
const STRING_OVERHEAD_BYTES: usize = GROWTH_FACTOR * size_of::<String>();
/// The maximum memory of a JSON object or array. The largest type that it can become is a record.
const JSON_CONTAINER_BYTES: usize = GROWTH_FACTOR * size_of::<LogRecord>();

/// A message type of the protocol.
#[derive(Clone, Copy)]
enum ProtoMessageKind {
    Request,
    ResourceLogs,
    Resource,
    EntityRef,
    ScopeLogs,
    Scope,
    Record,
    Attribute,
    Any,
    Array,
    List,
}

impl ProtoMessageKind {
    /// Returns the message type of a field by its protobuf number; `None` for strings and for unknown fields, which are
    /// skipped.
    const fn field_kind(self, number: u32) -> Option<Self> {
        match (self, number) {
            (Self::Request, 1) => Some(Self::ResourceLogs),
            (Self::ResourceLogs, 1) => Some(Self::Resource),
            (Self::ResourceLogs, 2) => Some(Self::ScopeLogs),
            (Self::Resource, 1) | (Self::Scope, 3) | (Self::Record, 6) | (Self::List, 1) => Some(Self::Attribute),
            (Self::Resource, 3) => Some(Self::EntityRef),
            (Self::ScopeLogs, 1) => Some(Self::Scope),
            (Self::ScopeLogs, 2) => Some(Self::Record),
            (Self::Record, 5) | (Self::Attribute, 2) | (Self::Array, 1) => Some(Self::Any),
            (Self::Any, 5) => Some(Self::Array),
            (Self::Any, 6) => Some(Self::List),
            _ => None,
        }
    }

    /// Returns the memory of an element in a list of this message; 0 if the field is stored in the message itself.
    const fn element_bytes(self, inner: Self) -> usize {
        match (self, inner) {
            (_, Self::ResourceLogs) => size_of::<ResourceLogs>(),
            (_, Self::EntityRef) => size_of::<EntityRef>(),
            (_, Self::ScopeLogs) => size_of::<ScopeLogs>(),
            (_, Self::Record) => size_of::<LogRecord>(),
            (_, Self::Attribute) => size_of::<KeyValue>(),
            (Self::Array, Self::Any) => size_of::<AnyValue>(),
            _ => 0,
        }
    }
}

/// Estimates the memory of a protobuf request after decoding, in bytes. Returns `None` if the request is invalid.
pub(super) fn protobuf_memory(bytes: &[u8]) -> Option<usize> {
    let mut sum = bytes.len();
    add_message_memory(ProtoMessageKind::Request, bytes, DEPTH_MAX, &mut sum)?;
    Some(sum)
}

/// Adds the memory of a message to `sum`. `depth` is the nesting that is still allowed.
fn add_message_memory(kind: ProtoMessageKind, mut bytes: &[u8], depth: usize, sum: &mut usize) -> Option<()> {
    let remaining_depth = depth.checked_sub(1)?;
    // A bit for each kind of element that this message has had.
    let mut seen_lists = 0_u16;
    while !bytes.is_empty() {
        let (number, wire) = decode_key(&mut bytes).ok()?;
        match wire {
            WireType::Varint => drop(decode_varint(&mut bytes).ok()?),
            WireType::SixtyFourBit => bytes = bytes.get(8..)?,
            WireType::ThirtyTwoBit => bytes = bytes.get(4..)?,
            WireType::LengthDelimited => {
                let size = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                let (inner, rest) = bytes.split_at_checked(size)?;
                bytes = rest;
                match kind.field_kind(number) {
                    Some(element) => {
                        // The first element of a list allocates the initial capacity.
                        let bytes = kind.element_bytes(element);
                        let list = 1 << element as u16;
                        let initial = if seen_lists & list == 0 { CAPACITY_MIN } else { 0 };
                        seen_lists |= list;
                        *sum = sum.saturating_add(bytes * (GROWTH_FACTOR + initial));
                        add_message_memory(element, inner, remaining_depth, sum)?;
                    }
                    None => *sum = sum.saturating_add(STRING_OVERHEAD_BYTES),
                }
            }
            // The protocol does not use groups.
            WireType::StartGroup | WireType::EndGroup => return None,
        }
    }
    Some(())
}

/// Estimates the memory of a JSON request after decoding, in bytes. Does not check whether the request is valid.
pub(super) fn json_memory(bytes: &[u8]) -> usize {
    let mut in_string = false;
    let mut is_escaped = false;
    let mut sum = bytes.len();
    for byte in bytes {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if in_string => is_escaped = true,
            b'"' => {
                in_string = !in_string;
                sum = sum.saturating_add(STRING_OVERHEAD_BYTES / 2);
            }
            b'{' | b'[' if !in_string => sum = sum.saturating_add(JSON_CONTAINER_BYTES),
            _ => {}
        }
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
    use opentelemetry_proto::tonic::common::v1::any_value::Value;
    use opentelemetry_proto::tonic::common::v1::{ArrayValue, KeyValueList};
    use proptest::prelude::*;
    use prost::Message;

    fn string_value(text: &str) -> AnyValue {
        AnyValue { value: Some(Value::StringValue(text.to_owned())) }
    }

    fn attribute(value: AnyValue) -> KeyValue {
        KeyValue { key: "key".to_owned(), value: Some(value), ..KeyValue::default() }
    }

    fn request(log_records: Vec<LogRecord>) -> ExportLogsServiceRequest {
        let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
        ExportLogsServiceRequest { resource_logs: vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }] }
    }

    #[test]
    fn otlp_memory_estimate_counts_empty_records_at_decoded_size() {
        let count = 100_000;
        let record_bytes = size_of::<LogRecord>();
        let bomb = request(vec![LogRecord::default(); count]).encode_to_vec();
        assert!(bomb.len() < 2 * count + 32);
        assert!(protobuf_memory(&bomb).unwrap() >= count * record_bytes);
        let scopes =
            format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{}{{}}]}}]}}]}}"#, "{},".repeat(count));
        assert!(json_memory(scopes.as_bytes()) >= count * record_bytes);
        // The decoder also accepts structures written as lists.
        assert!(json_memory(scopes.replace("{}", "[]").as_bytes()) >= count * record_bytes);
    }

    #[test]
    fn otlp_memory_estimate_counts_nested_values() {
        let many = ArrayValue { values: vec![AnyValue::default(); 10_000] };
        let list = KeyValueList { values: vec![attribute(AnyValue { value: Some(Value::ArrayValue(many)) })] };
        let body = Some(AnyValue { value: Some(Value::KvlistValue(list)) });
        let bytes = request(vec![LogRecord { body, ..LogRecord::default() }]).encode_to_vec();
        assert!(protobuf_memory(&bytes).unwrap() >= 10_000 * size_of::<AnyValue>());
        assert!(json_memory(br#""{{{{[[[[\"{{""#) < JSON_CONTAINER_BYTES);
    }

    #[test]
    fn otlp_memory_estimate_is_not_excessive_for_typical_request() {
        let attributes = vec![attribute(string_value("GET /index.html")); 6];
        let body = Some(string_value("10.0.0.1 - - [24/Nov/2026] GET /index.html HTTP/1.1 200 4711"));
        let bytes = request(vec![LogRecord { body, attributes, ..LogRecord::default() }; 1_000]).encode_to_vec();
        let memory = protobuf_memory(&bytes).unwrap();
        let size = bytes.len();
        assert!(memory < 16 * size, "{memory} for {size} bytes exceeds sixteen times the body");
        let line =
            r#"{"body":{"stringValue":"x"},"attributes":[{"key":"http.method","value":{"stringValue":"GET"}}]},"#;
        assert!(json_memory(line.as_bytes()) < 32 * line.len());
    }

    proptest! {
        #[test]
        fn otlp_memory_estimate_is_never_below_decoded_record_size(bytes: Vec<u8>, index: prop::sample::Index, byte: u8) {
            let attributes = vec![attribute(string_value("b")); 3];
            let mut mutated = request(vec![LogRecord { attributes, ..LogRecord::default() }; 3]).encode_to_vec();
            let index = index.index(mutated.len());
            mutated[index] = byte;
            for bytes in [bytes, mutated] {
                json_memory(&bytes);
                let memory = protobuf_memory(&bytes);
                let has_group = bytes.iter().any(|byte| matches!(byte & 7, 3 | 4));
                if let Ok(request) = ExportLogsServiceRequest::decode(bytes.as_slice()) {
                    let records = request.resource_logs.iter().flat_map(|group| &group.scope_logs);
                    let count: usize = records.map(|scope| scope.log_records.len()).sum();
                    prop_assert!(has_group || memory.unwrap() >= count * size_of::<LogRecord>());
                }
            }
        }
    }
}
