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

pub(super) fn all() -> Vec<Arc<ScalarUDF>> {
    [field(), matches(), in_network()].map(Arc::new).to_vec()
}

/// Creates `field(fields, name)`.
pub(super) fn field() -> ScalarUDF {
    ScalarUDF::from(Function::new(Kind::Field, 2))
}
/// Creates `matches(fields, name, pattern)`.
pub(super) fn matches() -> ScalarUDF {
    ScalarUDF::from(Function::new(Kind::Matches, 3))
}
/// Creates `in_network(address, network)`.
pub(super) fn in_network() -> ScalarUDF {
    ScalarUDF::from(Function::new(Kind::InNetwork, 2))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Field,
    Matches,
    InNetwork,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Function {
    kind: Kind,
    signature: Signature,
}

impl Function {
    fn new(kind: Kind, arguments: usize) -> Self {
        let signature = Signature::new(TypeSignature::Exact(vec![DataType::Utf8; arguments]), Volatility::Immutable);
        Self { kind, signature }
    }
}

fn constant(value: &ColumnarValue) -> Result<String> {
    match value {
        ColumnarValue::Scalar(scalar) => match scalar.try_as_str() {
            Some(Some(text)) => Ok(text.to_owned()),
            _ => Err(refusal("a name or pattern is missing")),
        },
        ColumnarValue::Array(_) => Err(refusal("names and patterns must be constants")),
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        match self.kind {
            Kind::Field => "field",
            Kind::Matches => "matches",
            Kind::InNetwork => "in_network",
        }
    }
    fn signature(&self) -> &Signature {
        &self.signature
    }
    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(if self.kind == Kind::Field { DataType::Utf8 } else { DataType::Boolean })
    }
    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [subject, others @ ..] = args.args.as_slice() else {
            return Err(refusal("arguments are missing"));
        };
        let is_scalar = matches!(subject, ColumnarValue::Scalar(_));
        let subject = subject.to_array(if is_scalar { 1 } else { args.number_rows })?;
        let texts = subject.as_string_opt::<i32>().ok_or_else(|| refusal("the first argument must be text"))?;
        let others = others.iter().map(constant).collect::<Result<Vec<String>>>()?;
        let result: ArrayRef = match (self.kind, others.as_slice()) {
            (Kind::Field, [name]) => {
                let finder = Finder::new(name);
                Arc::new(texts.iter().map(|text| finder.text(text?)).collect::<StringArray>())
            }
            (Kind::Matches, [name, pattern]) => {
                let finder = Finder::new(name);
                let pattern = Pattern::new(pattern);
                let evaluate = |text: Option<&str>| finder.value(text?).map(|value| pattern.matches_any(&value));
                Arc::new(texts.iter().map(evaluate).collect::<BooleanArray>())
            }
            (Kind::InNetwork, [network]) => {
                let network = Network::parse_cidr(network)
                    .ok_or_else(|| refusal(format!("'{network}' is not a network like 10.0.0.0/8")))?;
                let evaluate = |text: Option<&str>| text?.parse().ok().map(|address| is_in(network, address));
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
fn is_in(network: Network, address: IpAddr) -> bool {
    network.contains(address) || network.contains(address.to_canonical())
}

/// Finds one field in the JSON object of all fields.
struct Finder {
    name: String,
    quoted: String,
}

impl Finder {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), quoted: Value::from(name).to_string() }
    }
    fn value(&self, fields: &str) -> Option<Value> {
        // Most events lack most fields, and then need no parsing.
        if !fields.contains(&self.quoted) {
            return None;
        }
        let mut parser = serde_json::Deserializer::from_str(fields);
        Field(&self.name).deserialize(&mut parser).ok().flatten()
    }
    fn text(&self, fields: &str) -> Option<String> {
        match self.value(fields)? {
            Value::Null => None,
            Value::String(text) => Some(text),
            other => Some(other.to_string()),
        }
    }
}

/// Reads an object and keeps one of its values.
struct Field<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = Option<Value>;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Option<Value>;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(key) = map.next_key::<Cow<'de, str>>()? {
            if key == self.0 {
                found = Some(map.next_value()?);
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }
}

/// A pattern in which `*` matches any text and `?` any character. Case does not matter. A network also matches its
/// addresses.
struct Pattern(Vec<char>, Option<Network>);

impl Pattern {
    fn new(text: &str) -> Self {
        Self(text.to_lowercase().chars().collect(), Network::parse_cidr(text))
    }
    fn matches_any(&self, value: &Value) -> bool {
        match value {
            Value::String(text) => {
                self.matches(text) || self.1.is_some_and(|network| text.parse().is_ok_and(|one| is_in(network, one)))
            }
            Value::Array(values) => values.iter().any(|value| !value.is_array() && self.matches_any(value)),
            other => self.matches(&other.to_string()),
        }
    }
    /// Matches greedily; on a mismatch the last `*` takes one more character. The time is O(pattern * text).
    fn matches(&self, text: &str) -> bool {
        let text: Vec<char> = text.to_lowercase().chars().collect();
        let mut index = 0;
        let mut at = 0;
        let mut backtrack = None;
        while at < text.len() {
            match self.0.get(index) {
                Some('*') => {
                    backtrack = Some((index + 1, at));
                    index += 1;
                }
                Some(wanted) if *wanted == '?' || *wanted == text[at] => (index, at) = (index + 1, at + 1),
                _ => match backtrack {
                    Some((after, from)) => {
                        index = after;
                        at = from + 1;
                        backtrack = Some((after, from + 1));
                    }
                    None => return false,
                },
            }
        }
        self.0[index..].iter().all(|rest| *rest == '*')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn patterns_compare_as_sigma_does() {
        for (pattern, text, fits) in [
            ("adm*", "Administrator", true),
            ("*SH?", "/bin/shx", true),
            ("a?c", "ac", false),
            ("", "", true),
            ("*", "", true),
            ("ab", "abc", false),
            ("*a*b*", "xxaxxbxx", true),
        ] {
            assert_eq!(Pattern::new(pattern).matches(text), fits, "{pattern} on {text}");
        }
    }

    #[test]
    fn a_network_matches_its_addresses_and_its_own_text() {
        let fits = |value: Value| Pattern::new("10.0.0.0/8").matches_any(&value);
        assert!(fits("10.0.0.0/8".into()) && fits(vec!["192.0.2.1", "10.1.2.3"].into()) && !fits("11.0.0.1".into()));
    }

    #[test]
    fn a_field_is_found_however_it_is_written() {
        let fields = r#"{"a.b":"x","list":["One",2],"n":5,"u":null,"wanted":"\"n\":"}"#;
        assert_eq!(Finder::new("n").text(fields).as_deref(), Some("5"));
        assert_eq!(Finder::new("u").text(fields), None);
        assert_eq!(Finder::new("missing").text(fields), None);
        let list = Finder::new("list").value(fields).unwrap();
        assert!(Pattern::new("one").matches_any(&list) && Pattern::new("2").matches_any(&list));
    }

    #[test]
    fn networks_have_their_addresses() {
        let has = |network: &str, address: &str| is_in(Network::parse_cidr(network).unwrap(), address.parse().unwrap());
        assert!(has("10.0.0.0/8", "::ffff:10.0.0.1") && !has("10.0.0.0/8", "::ffff:11.0.0.1"));
        assert!(has("10.0.0.0/8", "10.255.0.1") && !has("10.0.0.0/8", "11.0.0.1"));
        assert!(has("0.0.0.0/0", "1.2.3.4") && has("::/0", "::1") && !has("::/0", "1.2.3.4"));
        assert!(has("2001:db8::/32", "2001:db8::1") && !has("2001:db8::/32", "2001:db9::1"));
        assert!(Network::parse_cidr("10.0.0.0/33").is_none());
    }

    proptest! {
        #[test]
        fn arbitrary_texts_never_panic(
            name in "\\PC{0,12}", fields in "\\PC{0,80}", pattern in "[a*?]{0,12}", text in "[aA]{0,20}"
        ) {
            let _ = Finder::new(&name).value(&fields);
            let _ = Network::parse_cidr(&text);
            let regex = regex_of(&pattern);
            let expected = regex_fits(&regex, &text.to_lowercase());
            prop_assert_eq!(Pattern::new(&pattern).matches(&text), expected);
        }
    }

    fn regex_of(pattern: &str) -> Vec<char> {
        pattern.chars().collect()
    }
    /// A simple recursive implementation of wildcards, to compare with.
    fn regex_fits(pattern: &[char], text: &str) -> bool {
        match (pattern.first(), text.chars().next()) {
            (None, None) => true,
            (None, Some(_)) => false,
            (Some('*'), next) => {
                regex_fits(&pattern[1..], text) || next.is_some_and(|c| regex_fits(pattern, &text[c.len_utf8()..]))
            }
            (Some(_), None) => false,
            (Some(wanted), Some(c)) => {
                (*wanted == '?' || *wanted == c) && regex_fits(&pattern[1..], &text[c.len_utf8()..])
            }
        }
    }
}
