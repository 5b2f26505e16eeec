//! Encrypts names of files and folders that would reveal something about the data.

use crate::files::Files;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The first character of an encrypted name. No plaintext name begins with it.
const MARK: char = '~';
const PURPOSE: &[u8] = b"name";

impl Files {
    /// Returns the name to use on disk. The encryption is deterministic, so a file can be found by its plaintext name.
    pub fn hide(&self, name: &str) -> String {
        let Some(key) = self.key() else { return name.to_owned() };
        let sealed = key.names().seal_deterministic(name.as_bytes(), PURPOSE);
        format!("{MARK}{}", URL_SAFE_NO_PAD.encode(sealed))
    }

    /// Reverses [`Files::hide`]. Returns `None` if the name is encrypted and does not decrypt with this node's key.
    pub fn reveal(&self, name: &str) -> Option<String> {
        let Some(hidden) = name.strip_prefix(MARK) else { return Some(name.to_owned()) };
        let sealed = URL_SAFE_NO_PAD.decode(hidden).ok()?;
        String::from_utf8(self.key()?.names().open(&sealed, PURPOSE).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::encrypted;

    #[test]
    fn a_name_comes_back_with_its_key_only() {
        let files = encrypted(1);
        let hidden = files.hide("acme");
        assert!(!hidden.contains("acme") && hidden == files.hide("acme") && hidden != files.hide("acmf"));
        assert_eq!(files.reveal(&hidden).as_deref(), Some("acme"));
        assert_eq!(files.reveal("acme").as_deref(), Some("acme"));
        assert_eq!(encrypted(2).reveal(&hidden), None);
        assert_eq!(Files::plain().reveal(&hidden), None);
        assert_eq!(Files::plain().hide("acme"), "acme");
        assert!(files.hide(&"x".repeat(128)).len() < 240, "it fits into a folder's name");
    }
}
