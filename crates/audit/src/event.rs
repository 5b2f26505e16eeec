//! An entry of the audit log: who did what to which resource, from where, and with what outcome.
//!
//! The leaf is compact JSON with its members in a fixed order, readable without this program. It contains no old or new
//! values, only the digest of a [`Detail`] that is stored beside it. So a value can be erased while every proof still
//! holds. A leaf must never exceed [`LEAF_SIZE_BYTES_MAX`] and never hold a value.

mod action;
mod detail;

pub use action::Action;
pub use detail::{Detail, DetailDigest, Salt};

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// The size of the largest leaf in bytes: one less than a bundle's length prefix can express.
pub const LEAF_SIZE_BYTES_MAX: usize = 65_534;
/// The memory reserved for a leaf, in bytes.
const LEAF_CAPACITY_BYTES: usize = 512;
/// Maximum size of a resource in a leaf, in bytes. Longer ones are truncated and marked.
pub const RESOURCE_SIZE_BYTES_MAX: usize = 2_048;
/// Maximum size of every other text in a leaf, in bytes. Longer ones are truncated and marked.
pub const TEXT_SIZE_BYTES_MAX: usize = 256;
/// Maximum size of all field names in a leaf, in bytes. A marker counts the names left out.
pub const FIELDS_SIZE_BYTES_MAX: usize = 4_096;
/// Maximum number of field names in a leaf. A marker counts the names left out.
pub const FIELDS_MAX: usize = 256;
/// The mark at the end of a truncated text, and before the number of names left out.
pub const TRUNCATION_MARKER: char = '…';

/// The outcome of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The action was done.
    Success,
    /// The action was allowed and did not succeed.
    Failure,
    /// The action was not allowed.
    Denied,
}

/// The version of the leaf format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct LeafVersion(());

/// An entry of the audit log. Encoding truncates texts that are longer than the limits of this module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditEvent {
    #[serde(rename = "v")]
    pub version: LeafVersion,
    /// The time in milliseconds since 1970, by the clock of the node that executed the action.
    pub time_ms: u64,
    /// The name of the region that executed the action.
    pub region: String,
    /// The name of the node that executed the action.
    pub node: String,
    /// The Raft group to whose log the entry belongs.
    pub group: u16,
    /// The action that was done or tried.
    pub action: Action,
    pub outcome: Outcome,
    /// The reason for the outcome: a stable identifier, not prose.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The tenant that the action concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The user: the account, or the name that was tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The session's identifier, never its token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// The address of the connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The resource, such as `tables/<table>/records/<key>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The names of the fields that were read or changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// The id of the request that the action was part of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// The digest of the old and new values, which are stored beside the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail_digest: Option<DetailDigest>,
    /// The number of records that were read, if the action reads several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The reason why bytes are not a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LeafError {
    /// The bytes are longer than a leaf may be.
    #[error("leaf too long: {size_bytes} bytes")]
    TooLong { size_bytes: usize },
    /// The bytes are not the JSON of an audit event of a known version.
    #[error("not an audit event")]
    NotAnEvent,
    /// The bytes are an audit event, but not in its canonical form.
    #[error("audit event is not in canonical form")]
    NotCanonical,
}

impl AuditEvent {
    /// Creates an event without optional members.
    pub fn new(
        time_ms: u64,
        region: impl Into<String>,
        node: impl Into<String>,
        group: u16,
        action: Action,
        outcome: Outcome,
    ) -> Self {
        Self {
            version: LeafVersion::default(),
            time_ms,
            region: region.into(),
            node: node.into(),
            group,
            action,
            outcome,
            reason: None,
            tenant: None,
            user: None,
            session: None,
            address: None,
            resource: None,
            fields: Vec::new(),
            request_id: None,
            detail_digest: None,
            count: None,
        }
    }

    /// Encodes the leaf as compact JSON of at most [`LEAF_SIZE_BYTES_MAX`] bytes, whatever the event holds.
    pub fn encode(&self) -> Vec<u8> {
        let event = if self.is_within_limits() { Cow::Borrowed(self) } else { Cow::Owned(self.to_truncated()) };
        let mut leaf = Vec::with_capacity(LEAF_CAPACITY_BYTES);
        serde_json::to_writer(&mut leaf, &*event).expect("an event always serializes to JSON");
        assert!(leaf.len() <= LEAF_SIZE_BYTES_MAX, "truncated event exceeds the leaf size limit");
        leaf
    }

    /// Decodes a leaf. It must be exactly what [`AuditEvent::encode`] produces for the event.
    pub fn decode(leaf: &[u8]) -> Result<Self, LeafError> {
        if leaf.len() > LEAF_SIZE_BYTES_MAX {
            return Err(LeafError::TooLong { size_bytes: leaf.len() });
        }
        let event: Self = serde_json::from_slice(leaf).map_err(|_| LeafError::NotAnEvent)?;
        if event.encode() == leaf { Ok(event) } else { Err(LeafError::NotCanonical) }
    }

    fn texts(&self) -> [Option<&str>; 8] {
        [
            Some(&self.region),
            Some(&self.node),
            self.reason.as_deref(),
            self.tenant.as_deref(),
            self.user.as_deref(),
            self.session.as_deref(),
            self.address.as_deref(),
            self.request_id.as_deref(),
        ]
    }

    fn is_within_limits(&self) -> bool {
        self.texts().into_iter().flatten().all(|text| text.len() <= TEXT_SIZE_BYTES_MAX)
            && self.resource.as_ref().is_none_or(|text| text.len() <= RESOURCE_SIZE_BYTES_MAX)
            && fields_are_within_limits(&self.fields)
    }

    fn to_truncated(&self) -> Self {
        let truncate_optional = |text: &Option<String>| text.as_deref().map(|text| truncate(text, TEXT_SIZE_BYTES_MAX));
        Self {
            region: truncate(&self.region, TEXT_SIZE_BYTES_MAX),
            node: truncate(&self.node, TEXT_SIZE_BYTES_MAX),
            action: self.action.clone(),
            reason: truncate_optional(&self.reason),
            tenant: truncate_optional(&self.tenant),
            user: truncate_optional(&self.user),
            session: truncate_optional(&self.session),
            address: truncate_optional(&self.address),
            resource: self.resource.as_deref().map(|text| truncate(text, RESOURCE_SIZE_BYTES_MAX)),
            fields: truncate_fields(&self.fields),
            request_id: truncate_optional(&self.request_id),
            ..*self
        }
    }
}

impl TryFrom<u8> for LeafVersion {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        if number == 1 { Ok(Self(())) } else { Err("unknown version") }
    }
}

impl From<LeafVersion> for u8 {
    fn from(_: LeafVersion) -> Self {
        1
    }
}

/// Returns the text, truncated and marked if it is too long.
fn truncate(text: &str, size_bytes_max: usize) -> String {
    if text.len() <= size_bytes_max {
        return text.to_owned();
    }
    let mut end = size_bytes_max - TRUNCATION_MARKER.len_utf8();
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{TRUNCATION_MARKER}", &text[..end])
}

fn fields_are_within_limits(fields: &[String]) -> bool {
    fields.len() <= FIELDS_MAX && fields.iter().map(String::len).sum::<usize>() <= FIELDS_SIZE_BYTES_MAX
}

/// Returns as many names as fit. If some are left out, a last one counts them.
fn truncate_fields(fields: &[String]) -> Vec<String> {
    /// The size of a marker with the largest count, in bytes.
    const MARKER_SIZE_BYTES_MAX: usize = 3 + 20;
    if fields_are_within_limits(fields) {
        return fields.to_vec();
    }
    let mut size_bytes = MARKER_SIZE_BYTES_MAX;
    let fits = |name: &&String| {
        size_bytes += name.len();
        size_bytes <= FIELDS_SIZE_BYTES_MAX
    };
    let mut names: Vec<_> = fields.iter().take(FIELDS_MAX - 1).take_while(fits).cloned().collect();
    names.push(format!("{TRUNCATION_MARKER}{}", fields.len() - names.len()));
    names
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn sample_event() -> AuditEvent {
        let mut event = AuditEvent::new(1_700_000_000_123, "eu", "eu-1", 3, Action::RecordPatch, Outcome::Success);
        event.tenant = Some("acme".into());
        event.user = Some("ana".into());
        event.session = Some("00ff".into());
        event.address = Some("192.0.2.7".into());
        event.resource = Some("tables/orders/records/o-1".into());
        event.fields = vec!["state".into(), "total".into()];
        event.request_id = Some("r-1".into());
        event.detail_digest =
            Some(Detail { old: None, new: Some(serde_json::json!(1)), salt: Salt::from_bytes([1; 16]) }.digest());
        event
    }

    #[test]
    fn full_audit_event_encoding_is_stable() {
        let leaf = String::from_utf8(sample_event().encode()).unwrap();
        assert_eq!(
            leaf,
            concat!(
                r#"{"v":1,"time_ms":1700000000123,"region":"eu","node":"eu-1","group":3,"action":"record.patch","#,
                r#""outcome":"success","tenant":"acme","user":"ana","session":"00ff","address":"192.0.2.7","#,
                r#""resource":"tables/orders/records/o-1","fields":["state","total"],"request_id":"r-1","#,
                r#""detail_digest":"6c768ee8044cf9a403983a9294534fb8f9fbf981406f75436487e675c7173607"}"#
            )
        );
        assert_eq!(AuditEvent::decode(leaf.as_bytes()), Ok(sample_event()));
    }

    #[test]
    fn minimal_audit_event_encoding_is_stable() {
        let event = AuditEvent::new(1, "eu", "eu-1", 0, Action::Login, Outcome::Denied);
        let leaf = r#"{"v":1,"time_ms":1,"region":"eu","node":"eu-1","group":0,"action":"login","outcome":"denied"}"#;
        assert_eq!(event.encode(), leaf.as_bytes());
    }

    #[test]
    fn audit_event_decoder_rejects_invalid_and_noncanonical_json() {
        let leaf = String::from_utf8(sample_event().encode()).unwrap();
        let check = |changed: String, error| assert_eq!(AuditEvent::decode(changed.as_bytes()), Err(error));
        check(leaf.replace(":1,", ": 1,"), LeafError::NotCanonical);
        check(leaf.replace("\"v\":1", "\"v\":2"), LeafError::NotAnEvent);
        check(leaf.replace("\"tenant\"", "\"tenancy\""), LeafError::NotAnEvent);
        check(" ".repeat(LEAF_SIZE_BYTES_MAX + 1), LeafError::TooLong { size_bytes: LEAF_SIZE_BYTES_MAX + 1 });
    }

    #[test]
    fn oversized_audit_event_is_truncated_to_size_limit() {
        let longest_text = || "\u{1}".repeat(100_000);
        let mut event = AuditEvent::new(
            u64::MAX,
            longest_text(),
            longest_text(),
            u16::MAX,
            Action::parse(&longest_text()),
            Outcome::Success,
        );
        for text in [&mut event.reason, &mut event.tenant, &mut event.user, &mut event.session, &mut event.address] {
            *text = Some(longest_text());
        }
        event.resource = Some(longest_text());
        event.request_id = Some(longest_text());
        event.detail_digest = self::sample_event().detail_digest;
        for fields in [vec!["\u{1}".repeat(16); 10_000], vec!["\u{1}".repeat(15); 256], vec![longest_text()]] {
            event.fields = fields;
            let leaf = event.encode();
            let decoded = AuditEvent::decode(&leaf).unwrap();
            assert!(decoded.user.unwrap().ends_with(TRUNCATION_MARKER));
        }
        assert_eq!(AuditEvent::decode(&event.encode()).unwrap().fields, ["…1"]);
    }

    #[test]
    fn truncated_audit_event_reports_number_of_omitted_fields() {
        let fields: Vec<_> = (0..300).map(|number| format!("f{number}")).collect();
        let names = truncate_fields(&fields);
        assert_eq!(names.len(), FIELDS_MAX);
        assert_eq!(names.last().unwrap(), "…45");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

        #[test]
        fn any_audit_event_fits_size_limit_and_round_trips(
            texts in proptest::collection::vec(proptest::option::of(".{0,400}"), 8),
            fields in proptest::collection::vec(".{0,80}", 0..300),
        ) {
            let mut event = sample_event();
            [event.reason, event.tenant, event.user, event.session, event.address, event.resource, event.request_id] =
                std::array::from_fn(|index| texts[index].clone());
            event.action = Action::parse(texts[7].as_deref().unwrap_or("login"));
            event.fields = fields;
            let leaf = event.encode();
            prop_assert!(leaf.len() <= LEAF_SIZE_BYTES_MAX);
            let decoded = AuditEvent::decode(&leaf).unwrap();
            prop_assert_eq!(decoded.encode(), leaf);
            if event.is_within_limits() {
                prop_assert_eq!(decoded, event);
            }
        }

        #[test]
        fn audit_event_decoder_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), bit in any::<usize>()) {
            let _ = AuditEvent::decode(&bytes);
            let mut leaf = sample_event().encode();
            let bit = bit % (leaf.len() * 8);
            leaf[bit / 8] ^= 1 << (bit % 8);
            let _ = AuditEvent::decode(&leaf);
        }
    }
}
