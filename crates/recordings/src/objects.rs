//! The handlers of requests about buckets and their objects.
//!
//! Each begins with [`Recordings::bucket`](crate::Recordings::bucket), which checks the session's rights, and audits
//! what it shows or changes.

mod buckets;
mod delete;
mod erase;
mod incoming;
mod list;
mod listen;
mod lock;
mod multipart;
mod put;
mod restore;
mod restriction;
mod rotate;
mod scan;
mod tags;

pub use crate::tags::Tags;
pub use buckets::Bucket;
pub use delete::Deleted;
pub use incoming::{BLOB_BYTES_MAX, Incoming};
pub use list::{Listed, Listing, Page};
pub(crate) use listen::resolve;
pub use listen::{Download, pace};
pub use multipart::Assembly;
pub use put::{NewObject, Precondition};
pub use restore::{RestoreStep, RestoredPart};
