//! Signed files: a line of JSON, and a line with its signature.
//!
//! Invariant: JSON is parsed only after its signature was verified with the caller's key. The key in the file is never
//! trusted.

use crate::store::BackupStore;
use keyring::{Signature, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::io::{self, Read as _, Write as _};

const SIZE_BYTES_MAX: u64 = 64 << 20;

/// The line after the JSON.
#[derive(Serialize, Deserialize)]
struct SignatureLine {
    key: VerifyingKey,
    signature: Signature,
}

/// The reason why a signed file is rejected.
pub(crate) enum SignedFileError {
    Io(io::Error),
    Malformed,
    NotSigned,
}

/// Signs and stores JSON. `context` is signed before it, so that the signature is valid for nothing else.
pub(crate) fn write(
    store: &dyn BackupStore,
    name: &str,
    context: &[u8],
    json: &str,
    key: &SigningKey,
) -> io::Result<()> {
    let signature = key.sign(&[context, json.as_bytes()].concat());
    let signature_line = serde_json::to_string(&SignatureLine { key: key.verifying_key(), signature })?;
    let mut upload = store.create(name)?;
    writeln!(upload, "{json}\n{signature_line}")?;
    upload.commit()
}

/// Verifies a file's signature and parses its JSON. Falls back to earlier versions if it was overwritten or deleted.
/// The name is not signed, so `parse` must refuse the JSON of another file.
pub(crate) fn read<T>(
    store: &dyn BackupStore,
    name: &str,
    (context, key): (&[u8], &VerifyingKey),
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, SignedFileError> {
    let read = |version: Option<&str>| {
        parse(&read_version(store, (name, version), context, key)?).ok_or(SignedFileError::Malformed)
    };
    match read(None) {
        Err(SignedFileError::Io(error)) if error.kind() != io::ErrorKind::NotFound => Err(SignedFileError::Io(error)),
        Err(first_error) => store.versions(name).iter().find_map(|version| read(Some(version)).ok()).ok_or(first_error),
        result => result,
    }
}

fn read_version(
    store: &dyn BackupStore,
    (name, version): (&str, Option<&str>),
    context: &[u8],
    key: &VerifyingKey,
) -> Result<String, SignedFileError> {
    let mut bytes = Vec::new();
    store
        .open(name, version)
        .and_then(|file| file.take(SIZE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(SignedFileError::Io)?;
    let mut lines = str::from_utf8(&bytes).map_err(|_| SignedFileError::Malformed)?.lines();
    let (json, signature_line) = lines.next().zip(lines.next()).ok_or(SignedFileError::Malformed)?;
    let signature_line: SignatureLine = serde_json::from_str(signature_line).map_err(|_| SignedFileError::Malformed)?;
    key.verify(&[context, json.as_bytes()].concat(), &signature_line.signature)
        .map_err(|_| SignedFileError::NotSigned)?;
    Ok(json.to_owned())
}
