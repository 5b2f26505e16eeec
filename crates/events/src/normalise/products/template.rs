//! Matches a message against a template like the format string in the product's source code.

/// Returns the user (`%u`) and the address (`%a`) of a message that begins like the format. `%s` is any other text.
///
/// `%a` matches as little as possible and the others as much, so that a client's text cannot imitate a later address.
pub(super) fn extract<'a>(format: &str, message: &'a str) -> Option<(&'a str, &'a str)> {
    let mut parts = format.split('%');
    let mut rest = message.strip_prefix(parts.next()?)?;
    let mut user = "";
    let mut address = "";
    for part in parts {
        match part.split_at_checked(1)? {
            ("a", "") => address = rest,
            ("a", after) => (address, rest) = rest.split_once(after)?,
            ("u", after) => (user, rest) = rest.rsplit_once(after)?,
            (_, after) => (_, rest) = rest.rsplit_once(after)?,
        }
    }
    Some((user, address))
}
