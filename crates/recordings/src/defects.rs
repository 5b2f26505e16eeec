//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// An upload is acknowledged before its copies are durable.
pub const COPIES_UNSYNCED: Defect = Defect::named("copies-unsynced");
/// A region fetches and keeps the bytes of a tenant that it may not store.
pub const BYTES_ABROAD: Defect = Defect::named("bytes-abroad");
/// A listen to a part of a recording is not in the audit log.
pub const LISTEN_UNRECORDED: Defect = Defect::named("listen-unrecorded");
/// A version is purged by the region that got the request, which may not know of its lock.
pub const PURGED_ANYWHERE: Defect = Defect::named("purged-anywhere");
/// A rotation names the new key in a row, and leaves its blob's key under the old one.
pub const KEY_NOT_REWRAPPED: Defect = Defect::named("key-not-rewrapped");
/// A change of tags is acknowledged, and not stored.
pub const TAGS_DROPPED: Defect = Defect::named("tags-dropped");
/// Copies become stubs although their object was not read back.
pub const OBJECT_UNREAD: Defect = Defect::named("object-unread");
/// A purge leaves the object of its blob.
pub const OBJECT_KEPT: Defect = Defect::named("object-kept");
/// The feed of a bucket reports a change of a lock or of tags as an upload.
pub const REWRITE_ANNOUNCED: Defect = Defect::named("rewrite-announced");
