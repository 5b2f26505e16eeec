//! Encrypts names of files and folders that would reveal something about the data.

use crate::files::FileCipher;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The first character of an encrypted name. No plaintext name begins with it.
const ENCRYPTED_PREFIX: char = '~';
const PURPOSE: &[u8] = b"name";

impl FileCipher {
    /// Returns the name to use on disk. The encryption is deterministic, so a file can be found by its plaintext name.
    pub fn encrypt_name(&self, name: &str) -> String {
        let Some(key) = self.key() else { return name.to_owned() };
        let sealed = key.name_key().seal_deterministic(name.as_bytes(), PURPOSE);
        format!("{ENCRYPTED_PREFIX}{}", URL_SAFE_NO_PAD.encode(sealed))
    }

    /// Reverses [`FileCipher::encrypt_name`]. Returns `None` if the name is encrypted and does not decrypt with this node's key.
    pub fn decrypt_name(&self, name: &str) -> Option<String> {
        let Some(encrypted_name) = name.strip_prefix(ENCRYPTED_PREFIX) else { return Some(name.to_owned()) };
        let sealed = URL_SAFE_NO_PAD.decode(encrypted_name).ok()?;
        String::from_utf8(self.key()?.name_key().open(&sealed, PURPOSE).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::file_cipher;

    #[test]
    fn encrypted_file_name_decrypts_only_with_its_key() {
        let cipher = file_cipher(1);
        let encrypted_name = cipher.encrypt_name("acme");
        assert!(
            !encrypted_name.contains("acme")
                && encrypted_name == cipher.encrypt_name("acme")
                && encrypted_name != cipher.encrypt_name("acmf")
        );
        assert_eq!(cipher.decrypt_name(&encrypted_name).as_deref(), Some("acme"));
        assert_eq!(cipher.decrypt_name("acme").as_deref(), Some("acme"));
        assert_eq!(file_cipher(2).decrypt_name(&encrypted_name), None);
        assert_eq!(FileCipher::plain().decrypt_name(&encrypted_name), None);
        assert_eq!(FileCipher::plain().encrypt_name("acme"), "acme");
        assert!(cipher.encrypt_name(&"x".repeat(128)).len() < 240, "it fits into a folder's name");
    }
}
