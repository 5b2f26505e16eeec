//! The handlers of requests about buckets and their objects.
//!
//! Each begins with [`Recordings::authorize_bucket`](crate::Recordings::authorize_bucket), which checks the session's rights, and audits
//! what it shows or changes.

mod buckets;
mod delete;
mod erase;
mod incoming;
mod list;
mod listen;
mod lock;
mod malware;
mod multipart;
mod put;
mod restore;
mod restriction;
mod rotate;
mod tags;

pub use crate::tags::Tags;
pub use buckets::Bucket;
pub use delete::DeleteOutcome;
pub use incoming::{BLOB_BYTES_MAX, UploadWriter};
pub use list::{ListPage, ListRequest, ListedVersion};
pub(crate) use listen::resolve_version;
pub use listen::{Download, throttle};
pub use multipart::UploadCompletion;
pub use put::{NewObject, Precondition};
pub use restore::{RestoreStep, RestoredPart};
