//! The names of blobs. They say nothing about a recording.

use model::entropy::Entropy;
use model::{TableId, TenantId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The random id of a row of a bucket, and of its blob if it has one. As text it has 32 hexadecimal digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Id(pub [u8; 16]);

impl Id {
    pub fn generate(entropy: &dyn Entropy) -> Self {
        let mut id = Self::default();
        entropy.fill(&mut id.0);
        id
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut id = Self::default();
        hex::decode_to_slice(text, &mut id.0).ok().map(|()| id)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(model::id::HexId::new(u128::from_be_bytes(self.0)).as_str())
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A blob, with the tenant and the bucket that have its row. As text it is `ID-TENANT-BUCKET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlobName {
    pub id: Id,
    pub tenant: TenantId,
    pub bucket: TableId,
}

impl BlobName {
    /// Returns the slot, of 256, which decides the blob's nodes and its folder.
    pub const fn slot(&self) -> u8 {
        self.id.0[0]
    }

    /// Names a file of the archive of events.
    pub const fn in_archive(id: Id) -> Self {
        Self { id, tenant: TenantId::PLATFORM, bucket: model::bucket::ARCHIVE }
    }

    pub fn is_archive(&self) -> bool {
        *self == Self::in_archive(self.id)
    }

    /// Returns the path of the file, relative to a node's folder of blobs.
    pub fn path(&self) -> String {
        format!("{:02x}/{self}", self.slot())
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (id, rest) = text.split_once('-')?;
        let (tenant, bucket) = rest.split_once('-')?;
        let tenant = TenantId::new(tenant.parse().ok()?);
        let bucket = TableId::new(bucket.parse().ok()?);
        Some(Self { id: Id::parse(id)?, tenant, bucket }).filter(|name| name.to_string() == text)
    }
}

impl fmt::Display for BlobName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.id, self.tenant.get(), self.bucket.get())
    }
}
