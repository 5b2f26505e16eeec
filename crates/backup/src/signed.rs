//! Signed files: a line of JSON, and a line with its signature.
//!
//! Invariant: JSON is parsed only after its signature was verified with the caller's key. The key in the file is never
//! trusted.

use crate::store::Store;
use keyring::{Signature, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::io::{self, Read as _, Write as _};

const SIZE_BYTES_MAX: u64 = 64 << 20;

/// The line after the JSON.
#[derive(Serialize, Deserialize)]
struct Signed {
    key: VerifyingKey,
    signature: Signature,
}

/// The reason why a signed file is rejected.
pub(crate) enum Refused {
    Io(io::Error),
    Malformed,
    NotSigned,
}

/// Signs and stores JSON. `purpose` is signed before it, so that the signature is valid for nothing else.
pub(crate) fn write(store: &dyn Store, name: &str, purpose: &[u8], json: &str, key: &SigningKey) -> io::Result<()> {
    let signature = key.sign(&[purpose, json.as_bytes()].concat());
    let signed = serde_json::to_string(&Signed { key: key.verifying_key(), signature })?;
    let mut upload = store.create(name)?;
    writeln!(upload, "{json}\n{signed}")?;
    upload.commit()
}

/// Verifies a file's signature and parses its JSON. Falls back to earlier versions if it was overwritten or deleted.
/// The name is not signed, so `parse` must refuse the JSON of another file.
pub(crate) fn read<T>(
    store: &dyn Store,
    name: &str,
    (purpose, key): (&[u8], &VerifyingKey),
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, Refused> {
    let read =
        |version: Option<&str>| parse(&read_version(store, (name, version), purpose, key)?).ok_or(Refused::Malformed);
    match read(None) {
        Err(Refused::Io(error)) if error.kind() != io::ErrorKind::NotFound => Err(Refused::Io(error)),
        Err(refused) => store.versions(name).iter().find_map(|version| read(Some(version)).ok()).ok_or(refused),
        found => found,
    }
}

fn read_version(
    store: &dyn Store,
    (name, version): (&str, Option<&str>),
    purpose: &[u8],
    key: &VerifyingKey,
) -> Result<String, Refused> {
    let mut bytes = Vec::new();
    store
        .open(name, version)
        .and_then(|file| file.take(SIZE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(Refused::Io)?;
    let mut lines = str::from_utf8(&bytes).map_err(|_| Refused::Malformed)?.lines();
    let (json, signed) = lines.next().zip(lines.next()).ok_or(Refused::Malformed)?;
    let signed: Signed = serde_json::from_str(signed).map_err(|_| Refused::Malformed)?;
    key.verify(&[purpose, json.as_bytes()].concat(), &signed.signature).map_err(|_| Refused::NotSigned)?;
    Ok(json.to_owned())
}
