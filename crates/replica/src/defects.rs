//! Bugs that tests plant in this crate. Their branches are compiled out of the product.

use model::Defect;

/// A session is bound to its IPv6 network, and not to its address.
pub const ADDRESS_IGNORED: Defect = Defect::named("address-ignored");
/// A request may name another tenant than that of its session.
pub const TENANT_IGNORED: Defect = Defect::named("tenant-ignored");
/// Every session counts as if it had begun with a second factor.
pub const FACTOR_IGNORED: Defect = Defect::named("factor-ignored");
/// A role that is limited to some fields sees all.
pub const FIELDS_IGNORED: Defect = Defect::named("fields-ignored");
/// Entries of the audit log lack their session's user.
pub const ACTOR_UNRECORDED: Defect = Defect::named("actor-unrecorded");
/// A node that starts does not look at the last backup, although its region may be rolled back.
pub const BACKUPS_UNCOMPARED: Defect = Defect::named("backups-uncompared");
/// The status takes regions for equal if their links are live.
pub const REGIONS_UNCOMPARED: Defect = Defect::named("regions-uncompared");
/// The account of a recipient gets recordings of any category.
pub const RECIPIENT_IGNORED: Defect = Defect::named("recipient-ignored");
/// Restrictions do not cover copied and restored tables.
pub const COPY_UNRESTRICTED: Defect = Defect::named("copy-unrestricted");
