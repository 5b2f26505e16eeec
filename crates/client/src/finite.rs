//! Conversions to JSON that refuse NaN and the infinities. `serde_json` makes `null` of them, which clears a field.

use castaway::cast;
use serde::Serialize;
use serde::ser::{self, Error as _};
use serde_json::{Error, Map, Value};

const NOT_FINITE: &str = "NaN or an infinite number cannot be sent: give a finite number, or None for no value";

/// Fails if a value has a number that is not finite, at any depth.
pub(crate) fn check(value: &impl Serialize) -> Result<(), Error> {
    value.serialize(Check)
}

pub(crate) fn to_value(value: &impl Serialize) -> Result<Value, String> {
    check(value).and_then(|()| serde_json::to_value(value)).map_err(|error| error.to_string())
}

/// Builds a JSON object from names and values of any type: `object! {"city": city, "score": 0.5}?`.
///
/// It fails with [`Error::Settings`](crate::Error::Settings) for NaN or an infinity at any depth, of which `json!` would
/// make `null`.
#[macro_export]
macro_rules! object {
    ($($name:tt: $value:expr),* $(,)?) => {
        $crate::Object::default()$(.with(::core::convert::AsRef::<str>::as_ref(&$name), &$value))*.finish()
    };
}

/// The state of [`object!`].
#[derive(Debug, Default)]
#[must_use]
pub struct Object {
    members: Map<String, Value>,
    error: Option<String>,
}

impl Object {
    /// Adds a member.
    pub fn with(mut self, name: &str, value: &impl Serialize) -> Self {
        match to_value(value) {
            Ok(value) => drop(self.members.insert(name.to_owned(), value)),
            Err(reason) => self.error = Some(format!("{name}: {reason}")),
        }
        self
    }

    /// Returns the object.
    ///
    /// # Errors
    /// The fault of a member.
    pub fn finish(self) -> Result<Value, crate::Error> {
        self.error.map_or(Ok(self.members.into()), |reason| Err(crate::Error::Settings(reason)))
    }
}

/// Converts the value of a field. `Into` hides the number, so the type has to tell whether a `null` is meant.
pub(crate) fn convert<T: Into<Value>>(field: &str, value: T) -> Result<Value, String> {
    macro_rules! checked_as {
        ($($item:ty),*) => {
            checked_as!(@ $($item, Option<$item>, Vec<$item>, Option<Vec<$item>>, Vec<Vec<$item>>),*)
        };
        (@ $($known:ty),*) => { None$(.or_else(|| cast!(&value, &$known).ok().map(check)))* };
    }
    let checked = checked_as!(Option<f32>, Option<f64>);
    let value = value.into();
    match checked {
        Some(Err(error)) => Err(format!("{field}: {error}")),
        None if has_null_for_number(std::any::type_name::<T>(), &value) => {
            Err(format!("{field}: {NOT_FINITE}; a list with None must be a Vec"))
        }
        _ => Ok(value),
    }
}

/// Returns whether a value has `null` where the type of this name has a floating-point number, or an option of one.
fn has_null_for_number(name: &str, value: &Value) -> bool {
    match (name.split_once(['<', '[']), value) {
        (None, _) => value.is_null() && matches!(name.split(['>', ']', ';']).next(), Some("f32" | "f64")),
        (Some((outer, inner)), _) if outer.ends_with("Option") => has_null_for_number(inner, value),
        (Some((_, inner)), Value::Array(items)) => items.iter().any(|item| has_null_for_number(inner, item)),
        _ => false,
    }
}

/// A serializer that only looks at floating-point numbers.
struct Check;

macro_rules! accept {
    ($type:ty = $result:expr; $($method:ident($($argument:ty),*))*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$type, Error> { Ok($result) })*
    };
}

macro_rules! descend {
    ($receiver:ty; $($method:ident($($argument:ty),*))*) => {
        $(fn $method<T: Serialize + ?Sized>(self: $receiver, $(_: $argument,)* value: &T) -> Result<(), Error> {
            value.serialize(Check)
        })*
    };
}

macro_rules! compound {
    ($($name:ident { $($methods:tt)* })*) => {
        $(impl ser::$name for Check {
            type Ok = ();
            type Error = Error;
            descend! { &mut Self; $($methods)* }
            accept! { () = (); end() }
        })*
    };
}

impl ser::Serializer for Check {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Result<(), Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<(), Error> {
        if number.is_finite() { Ok(()) } else { Err(Error::custom(NOT_FINITE)) }
    }

    accept! { () = ();
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_none() serialize_unit() serialize_unit_struct(&str) serialize_unit_variant(&str, u32, &str)
    }
    accept! { Self = Self;
        serialize_seq(Option<usize>) serialize_tuple(usize) serialize_tuple_struct(&str, usize)
        serialize_map(Option<usize>) serialize_struct(&str, usize)
        serialize_tuple_variant(&str, u32, &str, usize) serialize_struct_variant(&str, u32, &str, usize)
    }
    descend! { Self; serialize_some() serialize_newtype_struct(&str) serialize_newtype_variant(&str, u32, &str) }
}

compound! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(&str) }
    SerializeStructVariant { serialize_field(&str) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_json_conversion_rejects_nan_and_infinity() {
        for number in [1.5, f32::NAN, f32::NEG_INFINITY] {
            let converted = [
                convert("a", number),
                convert("a", Some(f64::from(number))),
                convert("a", vec![None, Some(number)]),
                convert("a", Some(vec![Some(number)])),
                convert("a", vec![vec![Some(number)]]),
                convert("a", Some(vec![[number]])),
                convert("a", &[f64::from(number)][..]),
                convert("a", [Some(number)]),
                convert("a", &[Some(number)][..]),
                convert("a", Some(Some(number))),
                object! {"a": [(1, Some(number))], "b": "text"}.map_err(|error| error.to_string()),
            ];
            assert_eq!(converted.map(|value| value.is_ok()), [number.is_finite(); 11]);
        }
        for none in [convert("a", None::<f64>), convert("a", None::<Vec<f64>>), convert("a", Value::Null)] {
            assert_eq!(none, Ok(Value::Null));
        }
    }
}
