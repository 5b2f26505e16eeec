//! Validation of names that become parts of paths, so that no peer can refer to a file outside a directory.

use std::io;

/// Maximum length of the name of a state store or a checkpoint file, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// Accepts letters, digits, `.`, `-` and `_`, not starting with a dot, at most
/// [`NAME_BYTES_MAX`] bytes; anything else is `InvalidInput`.
pub(crate) fn validate(name: &str) -> io::Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    let fits = (1..=NAME_BYTES_MAX).contains(&name.len());
    if fits && !name.starts_with('.') && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let excerpt: String = name.chars().take(NAME_BYTES_MAX).collect();
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("{excerpt:?} is not a valid file or state store name")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn file_name_validation_rejects_paths_and_special_characters() {
        for good in ["000012.sst", "MANIFEST-000005", "g65535", "CURRENT", "a_b-c.d"] {
            assert!(validate(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "../x", "a/b", "/etc/passwd", "a\\b", "a\0b", ".hidden", "ä", &"x".repeat(65)] {
            assert!(validate(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn valid_file_name_is_single_path_component(name: String) {
            if validate(&name).is_ok() {
                let path = std::path::Path::new(&name);
                let parts: Vec<_> = path.components().collect();
                prop_assert!(matches!(parts[..], [std::path::Component::Normal(_)]));
            }
        }
    }
}
