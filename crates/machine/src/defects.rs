//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// Checkpoints take effect even if their lease has ended.
pub const UNFENCED: Defect = Defect::named("unfenced");
/// Events that are delivered again are not recognised.
pub const DEDUP_SKIPPED: Defect = Defect::named("delivery-forgotten");
/// Leaders evaluate before they have applied their log, and the effects are valid in any state.
pub const BASE_IGNORED: Defect = Defect::named("base-ignored");
/// Effects are lost if those of the next entry are written in the same batch.
pub const EFFECT_LOST: Defect = Defect::named("effect-lost");
/// Indexes keep the entries that records had before they changed.
pub const INDEX_STALE: Defect = Defect::named("index-stale");
/// Counters fall below zero.
pub const FLOOR_IGNORED: Defect = Defect::named("floor-ignored");
/// Versions of records are kept for half of all changes.
pub const VERSION_LOST: Defect = Defect::named("version-lost");
/// Writes of a field with a new merge rule go to its original slot instead of the new one.
pub const NEW_SLOT_IGNORED: Defect = Defect::named("place-ignored");
/// Copies of tables have the records of several points in time.
pub const COPY_TORN: Defect = Defect::named("copy-torn");
/// A change feed does not report that changes were purged before its consumer read them.
pub const GAP_IGNORED: Defect = Defect::named("gap-ignored");
/// Snapshots from other regions replace the records that are here.
pub const SNAPSHOT_OVERWRITES: Defect = Defect::named("join-blind");
/// A snapshot skips the records after a large one that shrinks while it is sent, and is not verified.
pub const SNAPSHOT_SKIPS: Defect = Defect::named("snapshot-skips");
/// A page is read from the live state in several steps.
pub const PAGE_TORN: Defect = Defect::named("page-torn");
/// A unique index is acknowledged before all regions know it, and checked while it is still incomplete.
pub const UNIQUE_EARLY: Defect = Defect::named("unique-early");
/// A region that has lost its disks does not inherit its earlier stock.
pub const STOCK_ORPHANED: Defect = Defect::named("stock-orphaned");
/// Stock is deleted, and counters are set, against the totals that one region sees.
pub const COUNTER_BLIND: Defect = Defect::named("counter-blind");
/// Changes are stamped by the wall clock alone, whatever they follow.
pub const CLOCK_ORDERED: Defect = Defect::named("clock-ordered");
/// A restored region erases all that it has written to the keys of an erasure, also new records.
pub const FIRST_FENCE_IGNORED: Defect = Defect::named("cut-forgotten");
/// An erasure that has ended is not begun again, although the restored backups have its data.
pub const ERASURE_NOT_RESTARTED: Defect = Defect::named("erased-returns");
/// A group goes on writing to a partition that it has sealed for a move.
pub const SEAL_IGNORED: Defect = Defect::named("seal-ignored");
/// A region that has left a tenant still gets the content of its changes.
pub const CONTENT_SENT_TO_FORMER_REGION: Defect = Defect::named("leaver-supplied");
/// A list that merges ranges of indexes has a record once for each of its entries.
pub const MERGED_TWICE: Defect = Defect::named("merged-twice");
/// A region that has lost its disks serves the tenants that only it had as empty.
pub const GAPS_NOT_RECORDED: Defect = Defect::named("loss-unnoted");
/// A region assumes that its history matches the cluster's if it has made as many changes as the other regions know of,
/// without comparing their hashes.
pub const CHAINS_UNCOMPARED: Defect = Defect::named("chains-uncompared");
/// The comparison of replicas looks at the keys of rows only.
pub const VALUES_UNHASHED: Defect = Defect::named("values-unhashed");
/// The records of a copy begin their retention period again.
pub const AGE_RENEWED: Defect = Defect::named("age-renewed");
