//! The audit log writer of a group. An entry is stored in the same batch as the operation that it describes.

use crate::compat::{FeatureVersion, replay};
use crate::draft::AuditDraft;
use crate::keys;
use crate::state::known_topology::KnownTopology;
use crate::state::values::decode_frontier;
use crate::view::{StateView, decode_row};
use audit::event::{DetailDigest, Salt};
use audit::merkle::leaf_hash;
use audit::{Action, AuditEvent, Detail, Frontier, Outcome};
use model::NodeId;
use model::codec::encode;
use model::{GroupId, Hlc};
use replication::stamp;
use std::io;
use storage::StateStore;

/// The state for appending to a group's audit log.
#[derive(Clone)]
pub struct AuditLogWriter {
    topology: KnownTopology,
    /// Whether each replica executes the current log entry itself, instead of writing the leader's effects.
    is_replayed: bool,
    region: String,
    group: GroupId,
    /// The right edge of the Merkle tree, which is enough to append and to compute the root.
    frontier: Frontier,
    hlc: Hlc,
    nonce: [u8; 16],
}

impl AuditLogWriter {
    /// Creates an empty log; [`AuditLogWriter::reload`] loads the stored state.
    pub fn new(topology: impl Into<KnownTopology>, region: impl Into<String>, group: GroupId) -> Self {
        Self {
            topology: topology.into(),
            is_replayed: false,
            region: region.into(),
            group,
            frontier: Frontier::new(),
            hlc: Hlc::ZERO,
            nonce: [0; 16],
        }
    }

    /// The number of data groups of a region.
    pub fn groups(&self) -> u16 {
        self.topology.with(|topology| topology.cluster.groups)
    }

    pub(crate) const fn topology(&self) -> &KnownTopology {
        &self.topology
    }

    pub fn reload(&mut self, state_store: &dyn StateStore) -> io::Result<()> {
        (self.frontier, self.hlc) = match state_store.get(keys::META, keys::META_FRONTIER)? {
            Some(bytes) => decode_frontier(&bytes)?,
            None => (Frontier::new(), Hlc::ZERO),
        };
        Ok(())
    }

    /// Stores the state with the batch.
    pub fn save(&self, view: &mut StateView) {
        view.put(keys::META, keys::META_FRONTIER, encode(&(self.frontier.encode(), self.hlc)));
    }

    /// Begins a log entry with the leader's random bytes, from which salts are derived.
    pub fn start_entry(&mut self, nonce: [u8; 16]) {
        self.nonce = nonce;
        self.is_replayed = false;
    }

    /// Like [`Self::start_entry`], for an entry whose commands every replica executes.
    pub(crate) fn start_replayed_entry(&mut self, nonce: [u8; 16]) {
        self.nonce = nonce;
        self.is_replayed = true;
    }

    /// Returns the name of a node for an audit log entry. Replicas may know different topologies, so a replayed entry
    /// names only the founding nodes, which all of them know.
    fn node_name(&self, id: NodeId) -> String {
        self.topology.with(|topology| match topology.founding.node(id) {
            Some((_, founder)) => founder.name.clone(),
            None if self.is_replayed || !topology.is_adopted() || id == NodeId::default() => String::new(),
            None => topology.node_name(id),
        })
    }

    /// Advances the log clock of a group that has no other clock, and returns the new time.
    pub fn advance_clock(&mut self, feature_version: FeatureVersion, leader_wall_ms: u64) -> Hlc {
        self.hlc = if feature_version >= replay::SECOND {
            stamp::next_after(self.hlc, Hlc::ZERO, leader_wall_ms)
        } else {
            stamp::next(self.hlc, leader_wall_ms)
        };
        self.hlc
    }

    pub fn size(&self) -> u64 {
        self.frontier.size()
    }

    /// The size and the root hash.
    pub fn head(&self) -> (u64, [u8; 32]) {
        (self.frontier.size(), *self.frontier.root().as_bytes())
    }

    /// Removes the entries before `before` with their values: only whole tiles, and never the last entry. Their hashes
    /// stay, so that every proof still holds. Returns the first entry that is left.
    pub fn truncate(&self, view: &mut StateView, before: u64) -> u64 {
        let before = before.min(self.frontier.size().saturating_sub(1));
        let first = before - before % u64::from(audit::tile::TILE_WIDTH);
        for keyspace in [keys::AUDIT_LEAF, keys::AUDIT_DETAIL] {
            view.delete_range(keyspace, keys::number(0).into(), keys::number(first).into());
        }
        view.put(keys::META, keys::META_FIRST_AUDIT_ENTRY, encode(&first));
        first
    }

    /// Appends an audit log entry with the time `hlc`.
    pub fn append(&mut self, view: &mut StateView, draft: &AuditDraft, hlc: Hlc) {
        let index = self.frontier.size();
        let detail = draft.values.as_ref().map(|(old, new)| self.salted_detail(index, old.as_deref(), new.as_deref()));
        let encoded = detail.as_ref().map(Detail::encode);
        let outcome = match &draft.refused {
            None => Outcome::Success,
            Some(_) if draft.action == Action::Denied => Outcome::Denied,
            Some(_) => Outcome::Failure,
        };
        let node = self.node_name(draft.node);
        let action = draft.action.clone();
        let event = AuditEvent {
            reason: draft.refused.clone(),
            tenant: draft.tenant.clone(),
            user: draft.user.clone(),
            session: draft.session.map(|session| session.to_string()),
            address: draft.address.clone(),
            resource: draft.resource.clone(),
            fields: draft.fields.clone(),
            request_id: draft.request_id.clone(),
            detail_digest: encoded.as_deref().map(DetailDigest::from_encoded),
            count: detail.as_ref().filter(|_| action == Action::RecordQuery).and_then(count_records_read),
            ..AuditEvent::new(hlc.wall_ms(), self.region.as_str(), node, self.group.get(), action, outcome)
        };
        let leaf = event.encode();
        self.frontier.append(leaf_hash(&leaf), |node, hash| {
            view.put(keys::AUDIT_NODE, node.to_key(), *hash.as_bytes());
        });
        if let Some(encoded) = encoded {
            view.put(keys::AUDIT_DETAIL, keys::number(index), encoded);
        }
        view.put(keys::AUDIT_LEAF, keys::number(index), leaf);
    }

    /// Returns the old and new values, which are stored beside the entry. After they are erased, the salt prevents
    /// short values from being guessed from their digest.
    fn salted_detail(&self, index: u64, old: Option<&str>, new: Option<&str>) -> Detail {
        let json = |text: Option<&str>| text.and_then(|text| serde_json::from_str(text).ok());
        let seed = [self.nonce.as_slice(), &index.to_be_bytes()].concat();
        let salt = blake3::derive_key("holdfast audit detail salt 1", &seed);
        let salt = Salt::from_bytes(*salt.first_chunk().expect("a key has 32 bytes"));
        Detail { old: json(old), new: json(new), salt }
    }
}

/// Returns the first entry that an audit log still has.
pub fn first_audit_entry(state_store: &dyn StateStore) -> io::Result<u64> {
    Ok(state_store.get(keys::META, keys::META_FIRST_AUDIT_ENTRY)?.as_deref().map(decode_row).transpose()?.unwrap_or(0))
}

/// Returns the number of records that the reader saw. A query in SQL has the number in place of their list.
fn count_records_read(detail: &Detail) -> Option<u64> {
    let listed = detail.new.as_ref()?;
    listed.as_array().map(|records| records.len() as u64).or_else(|| listed.as_u64())
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::normalise::normalise;
    use events::{Position, RawEvent, SourceKind};

    #[test]
    fn audit_and_events_crates_use_same_name_for_sent_match_action() {
        assert_eq!(Action::MatchRecordSent.as_str(), events::match_record::SENT_ACTION);
    }

    #[test]
    fn every_audit_action_normalises_to_ocsf_event() {
        let outcomes = [(Outcome::Success, 1), (Outcome::Failure, 2), (Outcome::Denied, 2)];
        let others = [Action::parse("of.another.version")];
        for action in Action::ALL.iter().chain(&others) {
            for (outcome, status) in outcomes {
                let event = AuditEvent::new(7, "eu", "eu-1", 1, action.clone(), outcome);
                let text = || Some("x".to_owned());
                let full = AuditEvent {
                    reason: text(),
                    tenant: text(),
                    user: text(),
                    session: text(),
                    address: text(),
                    resource: text(),
                    fields: vec!["a".into(), "b".into()],
                    request_id: text(),
                    detail_digest: Some(DetailDigest::from_encoded(b"")),
                    count: Some(2),
                    ..event.clone()
                };
                for event in [event, full] {
                    let raw = RawEvent {
                        source: SourceKind::Audit,
                        received_ms: 8,
                        position: Some(Position { stream: "audit/eu-1".into(), sequence: 1 }),
                        bytes: event.encode().into(),
                    };
                    let normalised = normalise(&raw).unwrap_or_else(|reject| panic!("{event:?}: {}", reject.reason));
                    assert_eq!(normalised.text("api.operation"), Some(action.as_str()));
                    assert_eq!(normalised.fields["status_id"], status, "{event:?}");
                }
            }
        }
    }
}
