//! Reads and writes headers as text.

use http::{HeaderMap, HeaderValue};

/// Returns the value of a header. An empty one counts as absent, as it does for `s3s`.
pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok().filter(|value| !value.is_empty())
}

/// Sets a header, unless the value has a character that no header may have. `name` is in lower case.
pub fn set(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

/// Encodes a name for a URL. Not every client takes `+` for a space.
pub fn escape(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('+', "%20").replace("%2F", "/")
}
