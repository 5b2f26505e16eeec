//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// Strong tables are written in the region that received the request, and not in the home region.
pub const HOME_IGNORED: Defect = Defect::named("home-ignored");
/// Tombstones are purged before all regions have them.
pub const TOMBSTONE_PURGED_EARLY: Defect = Defect::named("deletion-forgotten");
/// Tenants and tables are destroyed by a node's own copy of the control plane, without a committed decision.
pub const DESTROYED_WITHOUT_DECISION: Defect = Defect::named("undecided");
/// An erasure deletes the records that the home region has when it begins, whenever they were written.
pub const ERASED_ONCE: Defect = Defect::named("erased-once");
/// Records expire without waiting for the writes of other regions.
pub const EXPIRY_EARLY: Defect = Defect::named("expiry-early");
/// Records stay after the retention period of their table.
pub const EXPIRY_SKIPPED: Defect = Defect::named("expiry-skipped");
/// A change feed that waits for changes keeps an outdated definition of its table.
pub const FEED_OUTDATED: Defect = Defect::named("feed-outdated");
/// Each page of a query chooses its index anew.
pub const INDEX_RECHOSEN: Defect = Defect::named("index-rechosen");
/// A transaction that lacks stock is committed in a region that has it.
pub const TRANSACTION_MOVED: Defect = Defect::named("transaction-moved");
/// A partition that was sealed when its leader crashed is neither opened again nor moved.
pub const SEAL_ABANDONED: Defect = Defect::named("seal-abandoned");
/// A write takes effect although its record does not match its `if`.
pub const CONDITION_IGNORED: Defect = Defect::named("condition-ignored");
/// A record is deleted at its time without waiting for the regions that may have moved that time.
pub const EXTENSION_IGNORED: Defect = Defect::named("extension-ignored");
/// The search for a person skips the audit log, and so misses overwritten and deleted values.
pub const PAST_UNSEARCHED: Defect = Defect::named("past-unsearched");
/// The search for a person follows neither references nor subjects.
pub const REFERENCES_UNFOLLOWED: Defect = Defect::named("references-unfollowed");
/// The search for the customer 4711 finds the amount 47.11.
pub const TYPES_IGNORED: Defect = Defect::named("types-ignored");
/// An erasure does not resume after a lock has ended, and does not search again after a restore.
pub const ERASURE_ABANDONED: Defect = Defect::named("erasure-abandoned");
/// An erasure is verified while a node that is down still has the data.
pub const VERIFIED_BY_MAJORITY: Defect = Defect::named("verified-by-majority");
/// A table without versions keeps none under a legal hold either.
pub const HOLD_UNVERSIONED: Defect = Defect::named("hold-unversioned");
