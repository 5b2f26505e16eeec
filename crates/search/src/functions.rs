//! SQL functions on the fields of events.
//!
//! `field(fields, 'src_endpoint.port')` returns a field as text. `matches(fields, 'user.name', 'adm*')` compares as
//! Sigma does: it ignores case, and any element of a list may match. `in_network(src_address, '10.0.0.0/8')` tests
//! whether an address is in a network.

use crate::sql::refusal::refusal;
use datafusion::arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use model::Network;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn all_udfs() -> Vec<Arc<ScalarUDF>> {
    [field_udf(), matches_udf(), in_network_udf()].map(Arc::new).to_vec()
}

/// Creates `field(fields, name)`.
pub(super) fn field_udf() -> ScalarUDF {
    ScalarUDF::from(EventFunction::new(FunctionKind::Field, 2))
}
/// Creates `matches(fields, name, pattern)`.
pub(super) fn matches_udf() -> ScalarUDF {
    ScalarUDF::from(EventFunction::new(FunctionKind::Matches, 3))
}
/// Creates `in_network(address, network)`.
pub(super) fn in_network_udf() -> ScalarUDF {
    ScalarUDF::from(EventFunction::new(FunctionKind::InNetwork, 2))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FunctionKind {
    Field,
    Matches,
    InNetwork,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct EventFunction {
    kind: FunctionKind,
    signature: Signature,
}

impl EventFunction {
    fn new(kind: FunctionKind, arity: usize) -> Self {
        let signature = Signature::new(TypeSignature::Exact(vec![DataType::Utf8; arity]), Volatility::Immutable);
        Self { kind, signature }
    }
}

fn constant_text(value: &ColumnarValue) -> Result<String> {
    match value {
        ColumnarValue::Scalar(scalar) => match scalar.try_as_str() {
            Some(Some(text)) => Ok(text.to_owned()),
            _ => Err(refusal("a name or pattern is missing")),
        },
        ColumnarValue::Array(_) => Err(refusal("names and patterns must be constants")),
    }
}

impl ScalarUDFImpl for EventFunction {
    fn name(&self) -> &str {
        match self.kind {
            FunctionKind::Field => "field",
            FunctionKind::Matches => "matches",
            FunctionKind::InNetwork => "in_network",
        }
    }
    fn signature(&self) -> &Signature {
        &self.signature
    }
    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(if self.kind == FunctionKind::Field { DataType::Utf8 } else { DataType::Boolean })
    }
    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [input, constants @ ..] = args.args.as_slice() else {
            return Err(refusal("arguments are missing"));
        };
        let is_scalar = matches!(input, ColumnarValue::Scalar(_));
        let input = input.to_array(if is_scalar { 1 } else { args.number_rows })?;
        let texts = input.as_string_opt::<i32>().ok_or_else(|| refusal("the first argument must be text"))?;
        let constants = constants.iter().map(constant_text).collect::<Result<Vec<String>>>()?;
        let result: ArrayRef = match (self.kind, constants.as_slice()) {
            (FunctionKind::Field, [name]) => {
                let finder = FieldFinder::new(name);
                Arc::new(texts.iter().map(|text| finder.find_text(text?)).collect::<StringArray>())
            }
            (FunctionKind::Matches, [name, pattern]) => {
                let finder = FieldFinder::new(name);
                let pattern = WildcardPattern::new(pattern);
                let evaluate = |text: Option<&str>| finder.find_value(text?).map(|value| pattern.matches_value(&value));
                Arc::new(texts.iter().map(evaluate).collect::<BooleanArray>())
            }
            (FunctionKind::InNetwork, [network]) => {
                let network = Network::parse_cidr(network)
                    .ok_or_else(|| refusal(format!("'{network}' is not a network like 10.0.0.0/8")))?;
                let evaluate =
                    |text: Option<&str>| text?.parse().ok().map(|address| network_contains(network, address));
                Arc::new(texts.iter().map(evaluate).collect::<BooleanArray>())
            }
            _ => return Err(refusal("wrong number of arguments")),
        };
        if is_scalar && !result.is_empty() {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// Returns whether an address is in a network. As in rules, `::ffff:10.0.0.1` is also in `10.0.0.0/8`.
fn network_contains(network: Network, address: IpAddr) -> bool {
    network.contains(address) || network.contains(address.to_canonical())
}

/// Finds one field in the JSON object of all fields.
struct FieldFinder {
    name: String,
    quoted_name: String,
}

impl FieldFinder {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), quoted_name: Value::from(name).to_string() }
    }
    fn find_value(&self, fields: &str) -> Option<Value> {
        // Most events lack most fields, and then need no parsing.
        if !fields.contains(&self.quoted_name) {
            return None;
        }
        let mut parser = serde_json::Deserializer::from_str(fields);
        FieldVisitor(&self.name).deserialize(&mut parser).ok().flatten()
    }
    fn find_text(&self, fields: &str) -> Option<String> {
        match self.find_value(fields)? {
            Value::Null => None,
            Value::String(text) => Some(text),
            other => Some(other.to_string()),
        }
    }
}

/// Reads an object and keeps one of its values.
struct FieldVisitor<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for FieldVisitor<'_> {
    type Value = Option<Value>;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for FieldVisitor<'_> {
    type Value = Option<Value>;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut value = None;
        while let Some(key) = map.next_key::<Cow<'de, str>>()? {
            if key == self.0 {
                value = Some(map.next_value()?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(value)
    }
}

/// A pattern in which `*` matches any text and `?` any character. Case does not matter. A network also matches its
/// addresses.
struct WildcardPattern(Vec<char>, Option<Network>);

impl WildcardPattern {
    fn new(text: &str) -> Self {
        Self(text.to_lowercase().chars().collect(), Network::parse_cidr(text))
    }
    fn matches_value(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => {
                self.matches(text)
                    || self
                        .1
                        .is_some_and(|network| text.parse().is_ok_and(|address| network_contains(network, address)))
            }
            Value::Array(values) => values.iter().any(|value| !value.is_array() && self.matches_value(value)),
            other => self.matches(&other.to_string()),
        }
    }
    /// Matches greedily; on a mismatch the last `*` takes one more character. The time is O(pattern * text).
    fn matches(&self, text: &str) -> bool {
        let text: Vec<char> = text.to_lowercase().chars().collect();
        let mut pattern_index = 0;
        let mut text_index = 0;
        let mut backtrack = None;
        while text_index < text.len() {
            match self.0.get(pattern_index) {
                Some('*') => {
                    backtrack = Some((pattern_index + 1, text_index));
                    pattern_index += 1;
                }
                Some(expected) if *expected == '?' || *expected == text[text_index] => {
                    (pattern_index, text_index) = (pattern_index + 1, text_index + 1)
                }
                _ => match backtrack {
                    Some((pattern_resume, text_resume)) => {
                        pattern_index = pattern_resume;
                        text_index = text_resume + 1;
                        backtrack = Some((pattern_resume, text_resume + 1));
                    }
                    None => return false,
                },
            }
        }
        self.0[pattern_index..].iter().all(|character| *character == '*')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn wildcard_patterns_follow_sigma_semantics() {
        for (pattern, text, expected) in [
            ("adm*", "Administrator", true),
            ("*SH?", "/bin/shx", true),
            ("a?c", "ac", false),
            ("", "", true),
            ("*", "", true),
            ("ab", "abc", false),
            ("*a*b*", "xxaxxbxx", true),
        ] {
            assert_eq!(WildcardPattern::new(pattern).matches(text), expected, "{pattern} on {text}");
        }
    }

    #[test]
    fn cidr_pattern_matches_contained_addresses_and_its_own_text() {
        let is_match = |value: Value| WildcardPattern::new("10.0.0.0/8").matches_value(&value);
        assert!(
            is_match("10.0.0.0/8".into())
                && is_match(vec!["192.0.2.1", "10.1.2.3"].into())
                && !is_match("11.0.0.1".into())
        );
    }

    #[test]
    fn event_field_lookup_reads_values_of_any_json_type() {
        let fields = r#"{"a.b":"x","list":["One",2],"n":5,"u":null,"wanted":"\"n\":"}"#;
        assert_eq!(FieldFinder::new("n").find_text(fields).as_deref(), Some("5"));
        assert_eq!(FieldFinder::new("u").find_text(fields), None);
        assert_eq!(FieldFinder::new("missing").find_text(fields), None);
        let list = FieldFinder::new("list").find_value(fields).unwrap();
        assert!(WildcardPattern::new("one").matches_value(&list) && WildcardPattern::new("2").matches_value(&list));
    }

    #[test]
    fn network_contains_only_its_addresses() {
        let contains = |network: &str, address: &str| {
            network_contains(Network::parse_cidr(network).unwrap(), address.parse().unwrap())
        };
        assert!(contains("10.0.0.0/8", "::ffff:10.0.0.1") && !contains("10.0.0.0/8", "::ffff:11.0.0.1"));
        assert!(contains("10.0.0.0/8", "10.255.0.1") && !contains("10.0.0.0/8", "11.0.0.1"));
        assert!(contains("0.0.0.0/0", "1.2.3.4") && contains("::/0", "::1") && !contains("::/0", "1.2.3.4"));
        assert!(contains("2001:db8::/32", "2001:db8::1") && !contains("2001:db8::/32", "2001:db9::1"));
        assert!(Network::parse_cidr("10.0.0.0/33").is_none());
    }

    proptest! {
        #[test]
        fn wildcard_matcher_agrees_with_reference_on_arbitrary_text(
            name in "\\PC{0,12}", fields in "\\PC{0,80}", pattern in "[a*?]{0,12}", text in "[aA]{0,20}"
        ) {
            let _ = FieldFinder::new(&name).find_value(&fields);
            let _ = Network::parse_cidr(&text);
            let pattern_chars = to_chars(&pattern);
            let expected = reference_matches(&pattern_chars, &text.to_lowercase());
            prop_assert_eq!(WildcardPattern::new(&pattern).matches(&text), expected);
        }
    }

    fn to_chars(pattern: &str) -> Vec<char> {
        pattern.chars().collect()
    }
    /// A simple recursive implementation of wildcards, to compare with.
    fn reference_matches(pattern: &[char], text: &str) -> bool {
        match (pattern.first(), text.chars().next()) {
            (None, None) => true,
            (None, Some(_)) => false,
            (Some('*'), next) => {
                reference_matches(&pattern[1..], text)
                    || next.is_some_and(|c| reference_matches(pattern, &text[c.len_utf8()..]))
            }
            (Some(_), None) => false,
            (Some(expected), Some(c)) => {
                (*expected == '?' || *expected == c) && reference_matches(&pattern[1..], &text[c.len_utf8()..])
            }
        }
    }
}
