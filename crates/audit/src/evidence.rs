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
pub const FORMAT: &str = "holdfast-evidence/1";

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bundle {
    pub format: String,
    /// The evidence, exactly as it was hashed. It has a [`Subject`] in its member `subject`.
    pub content: Box<RawValue>,
    /// The entry of the audit log, exactly as it was hashed.
    pub leaf: String,
    /// The index of the entry.
    pub index: u64,
    pub proofs: Vec<Proof>,
}

/// A checkpoint with its signatures, and the hashes from the entry's sibling up to its root.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Proof {
    pub checkpoint: String,
    pub hashes: Vec<Hash>,
}

/// The scope of a bundle. Times are in Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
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
pub struct Verdict {
    pub subject: Option<Subject>,
    /// The name of the log with the entry.
    pub origin: String,
    pub entry: Option<AuditEvent>,
    /// The time of each verified countersignature in Unix seconds, by the name of its key.
    pub countersigned: BTreeMap<String, u64>,
    pub faults: Vec<Fault>,
}

/// A reason not to trust a bundle. Texts may come from the file, and so contain any character.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("the file is changed, or is no bundle of evidence: {0}")]
    Unreadable(String),
    #[error("the file is changed: it is not laid out as it was exported")]
    Layout,
    #[error("the content is changed: its SHA-256 is not the one in the audit log's entry")]
    Content,
    #[error("the audit log's entry or its proof is changed: the signed checkpoint does not include the entry")]
    Entry,
    #[error("a checkpoint is changed: {0}")]
    Checkpoint(CheckpointError),
    #[error("there is no key for {0}: obtain it from that region")]
    NoKey(String),
    #[error("the key for {0} is wrong: the bundle is signed under that name with another key")]
    WrongKey(String),
    #[error("{0} has the same key as the region of the log, so its countersignature proves nothing")]
    SharedKey(String),
    #[error("the countersignature of {0} is changed: it does not verify")]
    Countersignature(String),
    #[error("the countersignature of {0} is missing: export again once that region is reachable and signs")]
    NotCountersigned(String),
}

/// Returns the name among the `fields` of an audit log entry that commits to a bundle's content.
pub fn commitment(content: &RawValue) -> String {
    format!("sha256:{}", hex::encode(sha256(content.get().as_bytes())))
}

impl Bundle {
    /// Encodes the bundle as a file. Verification accepts only this exact layout.
    pub fn encode(&self) -> Vec<u8> {
        let mut file = serde_json::to_vec_pretty(self).expect("a bundle always serializes to JSON");
        file.push(b'\n');
        file
    }
}

/// Verifies a file. Each region that has a key, or that the bundle lists, must have signed or countersigned it.
pub fn verify(file: &[u8], keys: &[CosignerKey]) -> Verdict {
    #[derive(Deserialize)]
    struct Content {
        subject: Subject,
    }
    let unreadable = |why: String| Verdict { faults: vec![Fault::Unreadable(why)], ..Verdict::default() };
    let bundle = match serde_json::from_slice::<Bundle>(file) {
        Ok(bundle) if bundle.format == FORMAT => bundle,
        Ok(_) => return unreadable(format!("its format is not {FORMAT}")),
        Err(error) => return unreadable(error.to_string()),
    };
    let Some(origin) = bundle.proofs.first().and_then(|proof| proof.checkpoint.lines().next()) else {
        return unreadable("it has no checkpoint".into());
    };
    let mut verdict = Verdict {
        subject: serde_json::from_str::<Content>(bundle.content.get()).ok().map(|content| content.subject),
        origin: origin.to_owned(),
        entry: AuditEvent::decode(bundle.leaf.as_bytes()).ok(),
        ..Verdict::default()
    };
    let is_export = |entry: &&AuditEvent| entry.action == Action::AuditEvidence && entry.outcome == Outcome::Success;
    match verdict.entry.as_ref().filter(is_export) {
        None => verdict.faults.push(Fault::Entry),
        Some(entry) if entry.fields != [commitment(&bundle.content)] => verdict.faults.push(Fault::Content),
        Some(_) if bundle.encode() != file => verdict.faults.push(Fault::Layout),
        Some(_) => {}
    }
    if let Err(fault) = verdict.check_signatures(&bundle, keys) {
        verdict.faults.push(fault);
    }
    verdict.faults.dedup();
    verdict
}

impl Verdict {
    /// Verifies the checkpoints, and adds an error for each missing or invalid countersignature.
    fn check_signatures(&mut self, bundle: &Bundle, keys: &[CosignerKey]) -> Result<(), Fault> {
        let region = self.origin.rsplit_once('/').map_or("", |(region, _)| region);
        let own = keys.iter().find(|key| key.name() == region).ok_or_else(|| Fault::NoKey(region.to_owned()))?;
        let notes = bundle.proofs.iter().map(|proof| open(bundle, proof, own, &self.origin));
        let notes = notes.collect::<Result<Vec<Note>, Fault>>()?;
        for key in keys.iter().filter(|key| key.name() != own.name()) {
            match countersignature(&notes, key, own) {
                Ok(time_seconds) => drop(self.countersigned.insert(key.name().to_owned(), time_seconds)),
                Err(fault) => self.faults.push(fault),
            }
        }
        if let Some(Subject { cluster, regions, .. }) = &self.subject {
            let names = regions.iter().map(|region| format!("holdfast/{cluster}/{region}"));
            self.faults.extend(names.filter(|name| keys.iter().all(|key| key.name() != name)).map(Fault::NoKey));
        }
        Ok(())
    }
}

/// Returns the note of a checkpoint that the region has signed, and that includes the bundle's entry.
fn open(bundle: &Bundle, proof: &Proof, key: &CosignerKey, origin: &str) -> Result<Note, Fault> {
    let changed = |error: NoteError| Fault::Checkpoint(error.into());
    let checkpoint = match Checkpoint::open(&proof.checkpoint, &key.of_log(origin).map_err(changed)?) {
        Err(CheckpointError::Note(NoteError::NotSigned)) => return Err(Fault::WrongKey(key.name().to_owned())),
        opened => opened.map_err(Fault::Checkpoint)?,
    };
    let leaf = leaf_hash(bundle.leaf.as_bytes());
    verify_inclusion(&leaf, bundle.index, checkpoint.size, &proof.hashes, &checkpoint.root)
        .map_err(|_| Fault::Entry)?;
    Note::parse(&proof.checkpoint).map_err(changed)
}

/// Returns the time at which a key has countersigned one of the notes, in Unix seconds.
fn countersignature(notes: &[Note], key: &CosignerKey, own: &CosignerKey) -> Result<u64, Fault> {
    let name = key.name().to_owned();
    if key.is_same_key(own) {
        return Err(Fault::SharedKey(name));
    }
    let note = notes.iter().find(|note| note.signatures().iter().any(|line| line.name() == name));
    match note.map(|note| key.verify(note)) {
        Some(Ok(time_seconds)) => Ok(time_seconds),
        Some(Err(NoteError::NotSigned)) => Err(Fault::WrongKey(name)),
        Some(Err(_)) => Err(Fault::Countersignature(name)),
        None => Err(Fault::NotCountersigned(name)),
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

    fn secret(seed: u8) -> SigningKey {
        SigningKey::from_seed(Secret::from_bytes([seed; 32]))
    }

    fn key(region: &str, seed: u8) -> CosignerKey {
        CosignerKey::new("c", region, secret(seed).verifying_key()).unwrap()
    }

    /// Returns a bundle of `eu`, whose key has the seed 1. That of `us` has the seed 2.
    fn file(is_countersigned: bool) -> Vec<u8> {
        let subject = Subject { cluster: "c".into(), regions: vec!["eu".into(), "us".into()], ..Subject::default() };
        let content = serde_json::value::to_raw_value(&serde_json::json!({"subject": subject, "state": "failed"}));
        let content = content.unwrap();
        let mut entry = AuditEvent::new(5, "eu", "eu-1", 0, Action::AuditEvidence, Outcome::Success);
        entry.fields = vec![commitment(&content)];
        let leaf = String::from_utf8(entry.encode()).unwrap();
        let sibling = leaf_hash(b"first");
        let checkpoint = Checkpoint::new(ORIGIN, 2, node_hash(&sibling, &leaf_hash(leaf.as_bytes())));
        let note = checkpoint.sign(&NoteSigner::new(ORIGIN, secret(1)).unwrap()).unwrap();
        let note = if is_countersigned { cosign(note, &key("us", 2), &secret(2), 9) } else { note };
        let proofs = vec![Proof { checkpoint: note.to_string(), hashes: vec![sibling] }];
        Bundle { format: FORMAT.into(), content, leaf, index: 1, proofs }.encode()
    }

    #[test]
    fn each_fault_is_named() {
        let keys = [key("eu", 1), key("us", 2)];
        let us = || "holdfast/c/us".to_owned();
        let verdict = verify(&file(true), &keys);
        assert_eq!((verdict.faults, verdict.countersigned), (vec![], BTreeMap::from([(us(), 9)])));
        let changed = |old: &str, new: &str| {
            verify(String::from_utf8(file(true)).unwrap().replace(old, new).as_bytes(), &keys).faults
        };
        assert_eq!(changed("failed", "passed"), [Fault::Content]);
        assert_eq!(changed("eu-1", "eu-2"), [Fault::Entry]);
        assert_eq!(changed("\"index\": 1", "\"index\":  1"), [Fault::Layout]);
        assert_eq!(verify(&file(false), &keys).faults, [Fault::NotCountersigned(us())]);
        let with = |keys: &[CosignerKey]| verify(&file(true), keys).faults;
        assert_eq!(with(&[key("eu", 3), key("us", 2)]), [Fault::WrongKey("holdfast/c/eu".into())]);
        assert_eq!(with(&[key("eu", 1), key("us", 3)]), [Fault::WrongKey(us())]);
        assert_eq!(with(&[key("eu", 1), key("us", 1)]), [Fault::SharedKey(us())]);
        assert_eq!(with(&[key("eu", 1)]), [Fault::NoKey(us())]);
    }

    #[test]
    fn no_byte_can_be_changed() {
        let keys = [key("eu", 1), key("us", 2)];
        let sound = file(true);
        for at in 0..sound.len() {
            let mut changed = sound.clone();
            changed[at] ^= 1;
            assert!(!verify(&changed, &keys).faults.is_empty(), "byte {at}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_is_refused(bytes in any::<Vec<u8>>(), checkpoint in "(.|\n|— |/){0,100}") {
            let keys = [key("eu", 1)];
            prop_assert!(!verify(&bytes, &keys).faults.is_empty());
            let _ = checkpoint.parse::<CosignerKey>();
            let mut bundle: Bundle = serde_json::from_slice(&file(true)).unwrap();
            bundle.proofs[0].checkpoint = checkpoint;
            prop_assert!(!verify(&bundle.encode(), &keys).faults.is_empty());
        }
    }
}
