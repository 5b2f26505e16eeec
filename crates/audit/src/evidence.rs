//! Bundles of evidence, and their verification without a cluster.
//!
//! The SHA-256 of a bundle's content is in an entry of an audit log. Each proof leads from that entry to a checkpoint
//! that the log's region has signed, and another region has countersigned. A bundle must never supply a key.

use std::collections::BTreeMap;

use keyring::mac::sha256;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::checkpoint::{Checkpoint, CheckpointError, CosignerKey, Note, NoteError};
use crate::event::{Action, AuditEvent, Outcome};
use crate::merkle::{Hash, leaf_hash};
use crate::proof::verify_inclusion;

/// The name and the version of the format.
pub const BUNDLE_FORMAT: &str = "holdfast-evidence/1";

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EvidenceBundle {
    pub format: String,
    /// The evidence, exactly as it was hashed. It has a [`EvidenceScope`] in its member `subject`.
    pub content: Box<RawValue>,
    /// The entry of the audit log, exactly as it was hashed.
    pub leaf: String,
    /// The index of the entry.
    pub index: u64,
    pub proofs: Vec<InclusionProof>,
}

/// A checkpoint with its signatures, and the hashes from the entry's sibling up to its root.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InclusionProof {
    pub checkpoint: String,
    pub hashes: Vec<Hash>,
}

/// The scope of a bundle. Times are in Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvidenceScope {
    pub cluster: String,
    /// The names of all regions of the cluster.
    pub regions: Vec<String>,
    /// The tenant; none for the whole cluster.
    pub tenant: Option<String>,
    pub from_ms: u64,
    pub until_ms: u64,
    /// Whether the evidence is based on the data of a sample company.
    pub sample: bool,
}

/// The result of verifying a bundle. Nothing in it is proven unless `errors` is empty.
#[derive(Debug, Default)]
pub struct BundleVerdict {
    pub subject: Option<EvidenceScope>,
    /// The name of the log with the entry.
    pub origin: String,
    pub entry: Option<AuditEvent>,
    /// The time of each verified countersignature in Unix seconds, by the name of its key.
    pub countersignatures: BTreeMap<String, u64>,
    pub errors: Vec<BundleVerifyError>,
}

/// A reason not to trust a bundle. Texts may come from the file, and so contain any character.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BundleVerifyError {
    #[error("the file is changed, or is no bundle of evidence: {0}")]
    Unreadable(String),
    #[error("the file is changed: it is not laid out as it was exported")]
    LayoutChanged,
    #[error("the content is changed: its SHA-256 is not the one in the audit log's entry")]
    ContentChanged,
    #[error("the audit log's entry or its proof is changed: the signed checkpoint does not include the entry")]
    EntryChanged,
    #[error("a checkpoint is changed: {0}")]
    InvalidCheckpoint(CheckpointError),
    #[error("there is no key for {0}: obtain it from that region")]
    MissingKey(String),
    #[error("the key for {0} is wrong: the bundle is signed under that name with another key")]
    WrongKey(String),
    #[error("{0} has the same key as the region of the log, so its countersignature proves nothing")]
    SharedKey(String),
    #[error("the countersignature of {0} is changed: it does not verify")]
    InvalidCountersignature(String),
    #[error("the countersignature of {0} is missing: export again once that region is reachable and signs")]
    NotCountersigned(String),
}

/// Returns the name among the `fields` of an audit log entry that commits to a bundle's content.
pub fn commitment(content: &RawValue) -> String {
    format!("sha256:{}", hex::encode(sha256(content.get().as_bytes())))
}

impl EvidenceBundle {
    /// Encodes the bundle as a file. Verification accepts only this exact layout.
    pub fn encode(&self) -> Vec<u8> {
        let mut file = serde_json::to_vec_pretty(self).expect("a bundle always serializes to JSON");
        file.push(b'\n');
        file
    }
}

/// Verifies a file. Each region that has a key, or that the bundle lists, must have signed or countersigned it.
pub fn verify(file: &[u8], keys: &[CosignerKey]) -> BundleVerdict {
    #[derive(Deserialize)]
    struct Content {
        subject: EvidenceScope,
    }
    let unreadable = |reason: String| BundleVerdict {
        errors: vec![BundleVerifyError::Unreadable(reason)],
        ..BundleVerdict::default()
    };
    let bundle = match serde_json::from_slice::<EvidenceBundle>(file) {
        Ok(bundle) if bundle.format == BUNDLE_FORMAT => bundle,
        Ok(_) => return unreadable(format!("its format is not {BUNDLE_FORMAT}")),
        Err(error) => return unreadable(error.to_string()),
    };
    let Some(origin) = bundle.proofs.first().and_then(|proof| proof.checkpoint.lines().next()) else {
        return unreadable("it has no checkpoint".into());
    };
    let mut verdict = BundleVerdict {
        subject: serde_json::from_str::<Content>(bundle.content.get()).ok().map(|content| content.subject),
        origin: origin.to_owned(),
        entry: AuditEvent::decode(bundle.leaf.as_bytes()).ok(),
        ..BundleVerdict::default()
    };
    let is_export = |entry: &&AuditEvent| entry.action == Action::AuditEvidence && entry.outcome == Outcome::Success;
    match verdict.entry.as_ref().filter(is_export) {
        None => verdict.errors.push(BundleVerifyError::EntryChanged),
        Some(entry) if entry.fields != [commitment(&bundle.content)] => {
            verdict.errors.push(BundleVerifyError::ContentChanged)
        }
        Some(_) if bundle.encode() != file => verdict.errors.push(BundleVerifyError::LayoutChanged),
        Some(_) => {}
    }
    if let Err(verify_error) = verdict.check_signatures(&bundle, keys) {
        verdict.errors.push(verify_error);
    }
    verdict.errors.dedup();
    verdict
}

impl BundleVerdict {
    /// Verifies the checkpoints, and adds an error for each missing or invalid countersignature.
    fn check_signatures(&mut self, bundle: &EvidenceBundle, keys: &[CosignerKey]) -> Result<(), BundleVerifyError> {
        let region = self.origin.rsplit_once('/').map_or("", |(region, _)| region);
        let region_key = keys
            .iter()
            .find(|key| key.name() == region)
            .ok_or_else(|| BundleVerifyError::MissingKey(region.to_owned()))?;
        let notes = bundle.proofs.iter().map(|proof| verify_proof(bundle, proof, region_key, &self.origin));
        let notes = notes.collect::<Result<Vec<Note>, BundleVerifyError>>()?;
        for key in keys.iter().filter(|key| key.name() != region_key.name()) {
            match verify_countersignature(&notes, key, region_key) {
                Ok(time_seconds) => drop(self.countersignatures.insert(key.name().to_owned(), time_seconds)),
                Err(verify_error) => self.errors.push(verify_error),
            }
        }
        if let Some(EvidenceScope { cluster, regions, .. }) = &self.subject {
            let names = regions.iter().map(|region| format!("holdfast/{cluster}/{region}"));
            self.errors.extend(
                names.filter(|name| keys.iter().all(|key| key.name() != name)).map(BundleVerifyError::MissingKey),
            );
        }
        Ok(())
    }
}

/// Returns the note of a checkpoint that the region has signed, and that includes the bundle's entry.
fn verify_proof(
    bundle: &EvidenceBundle,
    proof: &InclusionProof,
    key: &CosignerKey,
    origin: &str,
) -> Result<Note, BundleVerifyError> {
    let invalid_checkpoint = |error: NoteError| BundleVerifyError::InvalidCheckpoint(error.into());
    let checkpoint = match Checkpoint::open(&proof.checkpoint, &key.to_log_key(origin).map_err(invalid_checkpoint)?) {
        Err(CheckpointError::Note(NoteError::NotSigned)) => {
            return Err(BundleVerifyError::WrongKey(key.name().to_owned()));
        }
        opened => opened.map_err(BundleVerifyError::InvalidCheckpoint)?,
    };
    let leaf = leaf_hash(bundle.leaf.as_bytes());
    verify_inclusion(&leaf, bundle.index, checkpoint.size, &proof.hashes, &checkpoint.root)
        .map_err(|_| BundleVerifyError::EntryChanged)?;
    Note::parse(&proof.checkpoint).map_err(invalid_checkpoint)
}

/// Returns the time at which a key has countersigned one of the notes, in Unix seconds.
fn verify_countersignature(
    notes: &[Note],
    key: &CosignerKey,
    region_key: &CosignerKey,
) -> Result<u64, BundleVerifyError> {
    let name = key.name().to_owned();
    if key.is_same_key(region_key) {
        return Err(BundleVerifyError::SharedKey(name));
    }
    let note = notes.iter().find(|note| note.signatures().iter().any(|line| line.name() == name));
    match note.map(|note| key.verify(note)) {
        Some(Ok(time_seconds)) => Ok(time_seconds),
        Some(Err(NoteError::NotSigned)) => Err(BundleVerifyError::WrongKey(name)),
        Some(Err(_)) => Err(BundleVerifyError::InvalidCountersignature(name)),
        None => Err(BundleVerifyError::NotCountersigned(name)),
    }
}

#[cfg(test)]
mod tests {
    use keyring::{Secret, SigningKey};
    use proptest::prelude::*;

    use super::*;
    use crate::checkpoint::{NoteSigner, cosign};
    use crate::merkle::node_hash;

    const ORIGIN: &str = "holdfast/c/eu/0";

    fn signing_key(seed: u8) -> SigningKey {
        SigningKey::from_seed(Secret::from_bytes([seed; 32]))
    }

    fn cosigner_key(region: &str, seed: u8) -> CosignerKey {
        CosignerKey::new("c", region, signing_key(seed).verifying_key()).unwrap()
    }

    /// Returns a bundle of the region `eu`, whose key has the seed 1. The key of `us` has the seed 2.
    fn bundle_file(is_countersigned: bool) -> Vec<u8> {
        let subject =
            EvidenceScope { cluster: "c".into(), regions: vec!["eu".into(), "us".into()], ..EvidenceScope::default() };
        let content = serde_json::value::to_raw_value(&serde_json::json!({"subject": subject, "state": "failed"}));
        let content = content.unwrap();
        let mut entry = AuditEvent::new(5, "eu", "eu-1", 0, Action::AuditEvidence, Outcome::Success);
        entry.fields = vec![commitment(&content)];
        let leaf = String::from_utf8(entry.encode()).unwrap();
        let sibling = leaf_hash(b"first");
        let checkpoint = Checkpoint::new(ORIGIN, 2, node_hash(&sibling, &leaf_hash(leaf.as_bytes())));
        let note = checkpoint.sign(&NoteSigner::new(ORIGIN, signing_key(1)).unwrap()).unwrap();
        let note = if is_countersigned { cosign(note, &cosigner_key("us", 2), &signing_key(2), 9) } else { note };
        let proofs = vec![InclusionProof { checkpoint: note.to_string(), hashes: vec![sibling] }];
        EvidenceBundle { format: BUNDLE_FORMAT.into(), content, leaf, index: 1, proofs }.encode()
    }

    #[test]
    fn evidence_bundle_verification_reports_each_kind_of_error() {
        let keys = [cosigner_key("eu", 1), cosigner_key("us", 2)];
        let us = || "holdfast/c/us".to_owned();
        let verdict = verify(&bundle_file(true), &keys);
        assert_eq!((verdict.errors, verdict.countersignatures), (vec![], BTreeMap::from([(us(), 9)])));
        let errors_after_edit = |old: &str, new: &str| {
            verify(String::from_utf8(bundle_file(true)).unwrap().replace(old, new).as_bytes(), &keys).errors
        };
        assert_eq!(errors_after_edit("failed", "passed"), [BundleVerifyError::ContentChanged]);
        assert_eq!(errors_after_edit("eu-1", "eu-2"), [BundleVerifyError::EntryChanged]);
        assert_eq!(errors_after_edit("\"index\": 1", "\"index\":  1"), [BundleVerifyError::LayoutChanged]);
        assert_eq!(verify(&bundle_file(false), &keys).errors, [BundleVerifyError::NotCountersigned(us())]);
        let errors_with_keys = |keys: &[CosignerKey]| verify(&bundle_file(true), keys).errors;
        assert_eq!(
            errors_with_keys(&[cosigner_key("eu", 3), cosigner_key("us", 2)]),
            [BundleVerifyError::WrongKey("holdfast/c/eu".into())]
        );
        assert_eq!(
            errors_with_keys(&[cosigner_key("eu", 1), cosigner_key("us", 3)]),
            [BundleVerifyError::WrongKey(us())]
        );
        assert_eq!(
            errors_with_keys(&[cosigner_key("eu", 1), cosigner_key("us", 1)]),
            [BundleVerifyError::SharedKey(us())]
        );
        assert_eq!(errors_with_keys(&[cosigner_key("eu", 1)]), [BundleVerifyError::MissingKey(us())]);
    }

    #[test]
    fn evidence_bundle_with_any_changed_byte_is_rejected() {
        let keys = [cosigner_key("eu", 1), cosigner_key("us", 2)];
        let original = bundle_file(true);
        for offset in 0..original.len() {
            let mut changed = original.clone();
            changed[offset] ^= 1;
            assert!(!verify(&changed, &keys).errors.is_empty(), "byte {offset}");
        }
    }

    proptest! {
        #[test]
        fn evidence_bundle_verification_rejects_arbitrary_input(bytes in any::<Vec<u8>>(), checkpoint in "(.|\n|— |/){0,100}") {
            let keys = [cosigner_key("eu", 1)];
            prop_assert!(!verify(&bytes, &keys).errors.is_empty());
            let _ = checkpoint.parse::<CosignerKey>();
            let mut bundle: EvidenceBundle = serde_json::from_slice(&bundle_file(true)).unwrap();
            bundle.proofs[0].checkpoint = checkpoint;
            prop_assert!(!verify(&bundle.encode(), &keys).errors.is_empty());
        }
    }
}
