//! The rows of a bucket, and their form as records.
//!
//! The key of a row is a random id, so tombstones, erasures and the audit log name no recording. The bucket's index
//! orders the rows by a *sort key*: their kind, a name, and for one name the newest first. Each row has one writer at a
//! time, so no merge pairs the bytes of one upload with the metadata of another.

use blobs::Id;
use model::bucket::{LockMode, SORT_FIELDS};
use model::codec::{CodecError, decode, encode};
use model::index::{TEXT_BYTES_MAX, append_value, field_value};
use model::limit::VALUE_BYTES_MAX;
use model::{FieldId, MergeRule, Record, RegionId, TableId, Value};
use replication::{FieldWrite, Op, OpKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The version id of an object that was written without versioning.
pub const NULL_VERSION_ID: &str = "null";

/// The field that a rewrite of a version sets to null, which distinguishes it from an upload in the change log. No row
/// is large enough to use this field.
const REWRITE_MARKER_FIELD: FieldId = FieldId::new(255);

/// New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Row {
    Version(Version),
    /// An upload in parts. Its completion replaces this row by the version.
    Upload(Upload),
    Part(UploadedPart),
    /// The entry by which an erasure finds a version: the `number`th of its subjects.
    Subject {
        subject: String,
        version: Id,
        number: u8,
    },
    /// A version or upload that is purged, and whose parts are still being deleted.
    Discarded(Id),
    /// A version that no request sees any more, and that an erasure deletes. The time is that of the decision.
    Erasing(Version, u64),
}

/// A version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Version {
    pub id: Id,
    pub name: String,
    /// The version's rank within its name. It exceeds the `order` of every version of the name that its region had.
    pub order: u64,
    pub created_ms: u64,
    /// The region that acknowledged it.
    pub region: RegionId,
    /// Whether the version was written without versioning. If so, it replaces the earlier versions that were also
    /// written without versioning.
    pub is_null: bool,
    pub body: VersionBody,
    pub lock: Lock,
}

/// New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum VersionBody {
    Content(Content),
    Marker,
    /// The marker of a deletion in a bucket without versioning. No list shows it.
    Deletion,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Content {
    pub size: u64,
    /// The entity tag, without quotes.
    pub etag: String,
    pub checksum: Option<Checksum>,
    pub metadata: Metadata,
    pub layout: Layout,
}

/// The place of a version's bytes. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Layout {
    /// In one blob, which has the id of the version.
    Whole(Blob),
    /// In the blobs of these parts, in order.
    Parts(Vec<PartRef>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRef {
    pub id: Id,
    pub number: u16,
    pub size: u64,
}

/// The description of a blob, which has the id of its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// The size of the plaintext.
    pub size: u64,
    /// The BLAKE3 hash of the file, by which a node checks its copy without a key.
    pub hash: [u8; 32],
    /// The tenant's key that wraps the blob's own.
    pub tenant_key: Id,
    pub wrapped_key: Vec<u8>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Metadata {
    /// The standard headers that a download repeats, such as `content-type`, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The user-defined metadata, by name in lower case and without `x-amz-meta-`.
    pub user: BTreeMap<String, String>,
}

/// A checksum of S3, kept as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The name in S3, such as `CRC32`.
    pub algorithm: String,
    /// Whether it is made of the checksums of the parts, and not of the bytes.
    pub is_composite: bool,
    /// In base64; empty for an upload that has only chosen its algorithm.
    pub value: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub retention: Option<Retention>,
    /// Whether the version is under a legal hold of its own.
    pub is_held: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub mode: LockMode,
    pub until_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Upload {
    pub id: Id,
    pub name: String,
    pub created_ms: u64,
    /// The only region that adds parts to it, completes or aborts it.
    pub region: RegionId,
    pub metadata: Metadata,
    pub lock: Lock,
    pub checksum: Option<Checksum>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UploadedPart {
    pub id: Id,
    pub upload: Id,
    pub number: u16,
    /// The rank among uploads of the same part number. A later upload has a greater value.
    pub order: u64,
    pub created_ms: u64,
    pub md5: [u8; 16],
    pub checksum: Option<Checksum>,
    pub blob: Blob,
}

impl Blob {
    /// Describes a blob whose key is elsewhere, or is not needed.
    pub fn without_key(size: u64, hash: [u8; 32]) -> Self {
        Self { size, hash, tenant_key: Id::default(), wrapped_key: Vec::new() }
    }
}

impl Metadata {
    /// The user's metadata that names the people in a recording, separated by commas.
    pub const SUBJECT: &'static str = "subject";

    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        let names = self.user.get(Self::SUBJECT).into_iter().flat_map(|list| list.split(','));
        names.map(str::trim).filter(|subject| !subject.is_empty())
    }
}

impl Version {
    /// Returns the id by which S3 knows it.
    pub fn version_id(&self) -> String {
        if self.is_null { NULL_VERSION_ID.into() } else { self.id.to_string() }
    }

    /// Returns `None` for a marker.
    pub const fn content(&self) -> Option<&Content> {
        match &self.body {
            VersionBody::Content(content) => Some(content),
            VersionBody::Marker | VersionBody::Deletion => None,
        }
    }

    pub fn parts(&self) -> &[PartRef] {
        match self.content().map(|content| &content.layout) {
            Some(Layout::Parts(parts)) => parts,
            _ => &[],
        }
    }

    pub fn subject_rows(&self) -> Vec<Row> {
        let subjects = (0..).zip(self.content().into_iter().flat_map(|content| content.metadata.subjects()));
        subjects.map(|(number, subject)| Row::Subject { subject: subject.into(), version: self.id, number }).collect()
    }
}

/// The first byte of a sort key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RowKind {
    Version = 1,
    Upload = 2,
    Part = 3,
    Subject = 4,
    /// Rows that are being removed: discarded, or being erased.
    Removing = 5,
}

/// A range of sort keys, without its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySpan {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl RowKind {
    /// Returns the rows whose names begin with `prefix`. No text has the byte `0xff`.
    pub fn prefix_span(self, prefix: &str) -> KeySpan {
        let from = [&[self as u8], prefix.as_bytes()].concat();
        KeySpan { to: [&from[..], &[0xff]].concat(), from }
    }

    /// Returns the rows of one name. No name has a zero byte.
    pub fn name_span(self, name: &str) -> KeySpan {
        let key_ending_in = |end: u8| [&[self as u8], name.as_bytes(), &[end]].concat();
        KeySpan { from: key_ending_in(0), to: key_ending_in(1) }
    }
}

impl UploadedPart {
    /// Returns the name under which the uploads of one part are sorted.
    pub fn sort_name(upload: Id, number: u16) -> String {
        format!("{upload}{number:05}")
    }
}

/// Returns the position of a sort key in the bucket's index. Positions are ordered as the sort keys are.
pub fn index_key(sort_key: &[u8]) -> Vec<u8> {
    let mut key = Vec::new();
    let mut pieces = sort_key.chunks(TEXT_BYTES_MAX);
    for _ in 0..SORT_FIELDS {
        append_value(&mut key, &pieces.next().map_or(Value::Null, |piece| Value::Bytes(piece.to_vec())));
    }
    key
}

impl Row {
    /// Returns the key of its record.
    pub fn key(&self) -> String {
        match self {
            Self::Version(Version { id, .. })
            | Self::Erasing(Version { id, .. }, _)
            | Self::Upload(Upload { id, .. })
            | Self::Part(UploadedPart { id, .. })
            | Self::Discarded(id) => id.to_string(),
            Self::Subject { version, number, .. } => Self::subject_key(*version, *number),
        }
    }

    /// Returns the blob of this row, with its id.
    pub const fn blob(&self) -> Option<(Id, &Blob)> {
        match self {
            Self::Version(version) | Self::Erasing(version, _) => match version.content() {
                Some(Content { layout: Layout::Whole(blob), .. }) => Some((version.id, blob)),
                _ => None,
            },
            Self::Part(part) => Some((part.id, &part.blob)),
            Self::Upload(_) | Self::Subject { .. } | Self::Discarded(_) => None,
        }
    }

    pub fn sort_key(&self) -> Vec<u8> {
        let (span, rank) = match self {
            Self::Version(version) => (RowKind::Version.name_span(&version.name), !version.order),
            Self::Upload(upload) => (RowKind::Upload.name_span(&upload.name), upload.created_ms),
            Self::Part(part) => {
                (RowKind::Part.name_span(&UploadedPart::sort_name(part.upload, part.number)), !part.order)
            }
            Self::Subject { subject, .. } => (RowKind::Subject.name_span(subject), 0),
            Self::Discarded(_) | Self::Erasing(..) => (RowKind::Removing.name_span(""), 0),
        };
        [&span.from[..], &rank.to_be_bytes()].concat()
    }

    /// Returns the fields of its record: the pieces of the sort key, then those of the encoded row.
    fn fields(&self) -> BTreeMap<FieldId, Value> {
        let sort_key = self.sort_key();
        let encoded = encode(self);
        let pieces =
            (1..).zip(sort_key.chunks(TEXT_BYTES_MAX)).chain((SORT_FIELDS + 1..).zip(encoded.chunks(VALUE_BYTES_MAX)));
        pieces.map(|(id, piece)| (FieldId::new(id), Value::Bytes(piece.to_vec()))).collect()
    }

    /// Returns the operation that writes this row, and clears the remaining fields of `old` if it replaces one.
    pub fn to_op(&self, table: TableId, old: Option<&Self>) -> Op {
        let mut fields = self.fields();
        for id in old.into_iter().flat_map(|old| old.fields().into_keys()) {
            fields.entry(id).or_insert(Value::Null);
        }
        if let (Self::Version(_), Some(Self::Version(_))) = (self, old) {
            fields.insert(REWRITE_MARKER_FIELD, Value::Null);
        }
        let set = |(id, value)| (id, FieldWrite::Set { value, merge: MergeRule::Lww });
        Op::upsert(table, self.key(), fields.into_iter().map(set).collect())
    }

    /// Returns whether an operation writes a version that existed, as for a lock, tags or a new key.
    pub fn is_rewrite(op: &Op) -> bool {
        matches!(&op.kind, OpKind::Upsert { fields } if fields.iter().any(|(id, _)| *id == REWRITE_MARKER_FIELD))
    }

    /// Returns the key of the row for a version's subject with this number.
    pub fn subject_key(version: Id, number: u8) -> String {
        format!("{version}s{number}")
    }

    /// Decodes a record of a bucket that exists.
    pub fn from_record(record: &Record) -> Result<Self, CodecError> {
        Self::from_fields(|id| field_value(record, id))
    }

    /// Decodes the row that an operation on a bucket writes. Returns `None` for a deletion.
    pub fn from_op(op: &Op) -> Option<Self> {
        let OpKind::Upsert { fields } = &op.kind else { return None };
        let value = |id| match fields.iter().find(|(field_id, _)| *field_id == id) {
            Some((_, FieldWrite::Set { value, .. })) => value.clone(),
            _ => Value::Null,
        };
        Self::from_fields(value).ok()
    }

    fn from_fields(value: impl Fn(FieldId) -> Value) -> Result<Self, CodecError> {
        let piece = |id| if let Value::Bytes(piece) = value(FieldId::new(id)) { Some(piece) } else { None };
        decode(&(SORT_FIELDS + 1..).map_while(piece).collect::<Vec<_>>().concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn marker(name: &str, order: u64) -> Row {
        let id = Id::default();
        let name = name.to_owned();
        let region = RegionId::new(1);
        let body = VersionBody::Marker;
        let lock = Lock::default();
        Row::Version(Version { id, name, order, created_ms: 0, region, is_null: false, body, lock })
    }

    proptest! {
        #[test]
        fn bucket_index_sorts_long_names_like_s3(
            prefix_length in 0..1_020_usize, left in "[\u{1}a/é]{0,2}", right in "[\u{1}a/é]{0,2}", orders: (u64, u64),
        ) {
            let left = "x".repeat(prefix_length) + &left;
            let right = "x".repeat(prefix_length) + &right;
            let position = |name: &str, order| index_key(&marker(name, order).sort_key());
            let expected = (&left, !orders.0).cmp(&(&right, !orders.1));
            prop_assert_eq!(position(&left, orders.0).cmp(&position(&right, orders.1)), expected);
            let contains_left = |span: KeySpan| (index_key(&span.from)..index_key(&span.to)).contains(&position(&left, orders.0));
            prop_assert_eq!(contains_left(RowKind::Version.name_span(&right)), left == right);
            prop_assert_eq!(contains_left(RowKind::Version.prefix_span(&right)), left.starts_with(&right));
        }
    }

    #[test]
    fn metadata_of_largest_recording_fits_in_one_transaction() {
        let parts = (1..=10_000).map(|number| PartRef { id: Id([9; 16]), number, size: 5 << 30 }).collect();
        let Row::Version(version) = marker(&"x".repeat(1_024), 1) else { unreachable!() };
        let metadata = Metadata::default();
        let layout = Layout::Parts(parts);
        let body = VersionBody::Content(Content { size: 1, etag: String::new(), checksum: None, metadata, layout });
        let row = Row::Version(Version { body, ..version });
        let table = TableId::new(1);
        let op = row.to_op(table, None);
        assert_eq!(replication::op::validate_ops(std::slice::from_ref(&op)), Ok(()));
        assert!(op.weight() < model::limit::TRANSACTION_BYTES_MAX / 2);
        assert_eq!(Row::from_op(&op).as_ref(), Some(&row));
        let discarded = Row::Discarded(Id::default());
        assert_eq!(Row::from_op(&discarded.to_op(table, Some(&row))), Some(discarded));
    }
}
