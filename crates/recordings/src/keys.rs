//! The keys of recordings: each blob has its own, wrapped by a key of its tenant and bound to the blob's name.
//!
//! A tenant's keys are records of a hidden table. So they exist only in the tenant's regions, encrypted under each
//! node's store key and root key, and are deleted with the tenant. If two regions create the first key concurrently,
//! both keys are kept. The key with the lowest id is the current key. Earlier keys are kept for uploads that were in
//! progress.

use crate::error::{Error, Result};
use crate::row::Blob;
use crate::rows::BucketRows;
use blobs::{BlobName, Id};
use keyring::{SealKey, Secret};
use machine::command::RecordSelection;
use model::index::field_value;
use model::{FieldId, MergeRule, Record, TableId, Value, VersionVector};
use replica::problems::internal_problem;
use replication::{FieldWrite, Op};

/// The hidden table. Its records have the id of a key as their key.
pub const TABLE: TableId = TableId::new(u32::MAX - 1);
const SECRET_FIELD: FieldId = FieldId::new(1);

pub struct TenantKey {
    pub(crate) id: Id,
    key: SealKey,
}

impl TenantKey {
    /// Decodes a record of [`TABLE`].
    pub fn from_record(key: &str, record: &Record) -> Option<Self> {
        let Value::Bytes(secret) = field_value(record, SECRET_FIELD) else { return None };
        Some(Self { id: Id::parse(key)?, key: SealKey::new(&Secret::from_bytes(secret.try_into().ok()?)) })
    }

    /// Returns the key for new blobs. If the tenant has none yet, generates one and also returns the operation that
    /// stores it.
    pub(crate) async fn current(rows: &BucketRows<'_>) -> Result<(Self, Option<Op>)> {
        // A range counts deleted records too, but none is deleted before its tenant.
        let first = RecordSelection::Range { from: String::new(), to: None, after: None, limit: 1 };
        if let Some(existing) = Self::read(rows, first).await? {
            return Ok((existing, None));
        }
        let (key, op) = Self::generate(rows, Id::generate(&*rows.node.world.entropy));
        Ok((key, Some(op)))
    }

    /// Returns the operation that stores a new current key.
    pub(crate) async fn rotation_op(rows: &BucketRows<'_>) -> Result<Op> {
        // The step is random, so that two regions never choose one id.
        let step = 1 + u128::from(rows.node.world.entropy.random_u64());
        let id = u128::from_be_bytes(Self::current(rows).await?.0.id.0).checked_sub(step);
        let id =
            id.ok_or_else(|| internal_problem("cannot rotate tenant key: no lower id is left", &rows.tenant.id))?;
        Ok(Self::generate(rows, Id(id.to_be_bytes())).1)
    }

    fn generate(rows: &BucketRows<'_>, id: Id) -> (Self, Op) {
        let secret = Secret::generate(&*rows.node.world.entropy);
        let write = FieldWrite::Set { value: Value::Bytes(secret.as_bytes().to_vec()), merge: MergeRule::Lww };
        (Self { id, key: SealKey::new(&secret) }, Op::upsert(TABLE, id.to_string(), vec![(SECRET_FIELD, write)]))
    }

    async fn read(rows: &BucketRows<'_>, select: RecordSelection) -> Result<Option<Self>> {
        let pages = rows.query(TABLE, vec![select], VersionVector::new()).await?;
        Ok(pages.iter().flat_map(|pages| &pages.records).find_map(|(key, record)| Self::from_record(key, record)))
    }

    /// Describes a blob that was sealed with `secret`.
    pub(crate) fn wrap(&self, name: BlobName, secret: &Secret, size: u64, hash: [u8; 32]) -> Blob {
        let wrapped_key = self.key.seal_deterministic(secret.as_bytes(), name.to_string().as_bytes());
        Blob { size, hash, tenant_key: self.id, wrapped_key }
    }

    /// Returns the key of a blob, or `None` if this key has not wrapped it under that name.
    pub fn unwrap_key(&self, name: BlobName, blob: &Blob) -> Option<Secret> {
        self.key.unwrap(&blob.wrapped_key, name.to_string().as_bytes()).ok()
    }
}

/// Returns the key of a blob.
pub(crate) async fn load_blob_key(rows: &BucketRows<'_>, id: Id, blob: &Blob) -> Result<Secret> {
    let key = TenantKey::read(rows, RecordSelection::Key(blob.tenant_key.to_string())).await?;
    // A snapshot from another region delivers the keys after the rows. Nodes of the fourth release could also expire
    // keys.
    let reason = "the key of the recording has not arrived in this region; if that lasts, restore the recording";
    let key = key.ok_or_else(|| Error::unavailable(reason))?;
    let secret = key.unwrap_key(rows.blob_name(id), blob);
    secret.ok_or_else(|| internal_problem("cannot unwrap recording key", &rows.blob_name(id)).into())
}
