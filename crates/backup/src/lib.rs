//! The formats of backups.
//!
//! A backup is a signed [`Manifest`] and the segments that it names. A [`segment`] has rows of one group's state,
//! compressed and encrypted as an age file for recipients only. A [`Store`] keeps them. This crate does not know what
//! the rows mean, and has no identity except the one that a reader brings.

mod age;
pub mod bucket;
pub mod manifest;
pub mod rehearsal;
pub mod segment;
mod signed;
pub mod store;

pub use age::{Decryptor, Encryptor};
pub use bucket::{Access, BucketStore};
pub use manifest::{Manifest, ManifestError};
pub use segment::{SegmentReader, SegmentWriter};
pub use store::{Folder, Store, Upload};

use std::io;
use std::path::Path;

/// Opens a place: a folder, or `s3://BUCKET/PREFIX`, which needs an access.
pub fn open(place: &str, access: Option<&Access>) -> io::Result<Box<dyn Store>> {
    match (place.starts_with("s3://"), access) {
        (false, _) => Ok(Box::new(Folder::open(Path::new(place))?)),
        (true, Some(access)) => Ok(Box::new(BucketStore::open(place, access)?)),
        (true, None) => {
            let reason = format!("{place}: a bucket needs an endpoint and credentials");
            Err(io::Error::new(io::ErrorKind::InvalidInput, reason))
        }
    }
}
