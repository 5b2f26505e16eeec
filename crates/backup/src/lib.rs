//! Backups of a region: their formats, their [`schedule`] on a running node, and [`restore`]s.
//!
//! A backup is a signed [`Manifest`] and the segments that it lists. A [`segment`] has rows of one group's state,
//! compressed and encrypted for the recipients, whose private keys no node has. A [`BackupStore`] holds the files, a
//! [`Catalog`] finds a region's backups there, and a [`Chain`] lists those that restore a point in time. The bytes of
//! recordings are stored beside the backups, in one file for each [`blob`].

pub mod blob;
pub mod bucket;
pub mod catalog;
pub mod chain;
pub mod cipher;
pub mod defects;
mod eras;
mod expiry;
mod forwarding;
mod key_rotation;
pub mod manifest;
pub mod restore;
pub mod schedule;
pub mod segment;
mod signed;
pub mod store;
pub mod test_restore;
pub mod types;

pub use bucket::{BucketAccess, BucketStore, Credentials, TierConfig};
pub use catalog::Catalog;
pub use chain::Chain;
pub use cipher::{Decrypt, Encrypt, Identities, Recipients};
pub use manifest::{Manifest, ManifestError};
pub use segment::{SegmentReader, SegmentWriter};
pub use store::{BackupStore, FolderStore, Upload};

use std::io;
use std::path::Path;
use std::sync::Arc;

/// Opens a store: a folder, or `s3://BUCKET/PREFIX`, which needs `access`.
pub fn open(location: &str, access: Option<&BucketAccess>) -> io::Result<Arc<dyn BackupStore>> {
    match (location.starts_with("s3://"), access) {
        (false, _) => Ok(Arc::new(FolderStore::open(Path::new(location))?)),
        (true, Some(access)) => Ok(Arc::new(BucketStore::open(location, access)?)),
        (true, None) => {
            let reason = format!("{location}: a bucket needs an endpoint and credentials");
            Err(io::Error::new(io::ErrorKind::InvalidInput, reason))
        }
    }
}

/// Formats a point in time as `--at` takes it.
pub fn format_time(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

fn invalid_data(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
