//! The inventory: every place where a tenant's data can be, and how each place carries each obligation.
//!
//! The manual's table, the record of processing, the certificate of erasure and the search for a person are made from
//! it. Each kind of stored row names its place in [`crate::kinds`], and the simulator looks for a person in all of
//! them.

use Enforcement::{Enforced, Exempt};

/// The way in which a place carries one obligation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// The platform enforces it, as the text says.
    Enforced(&'static str),
    /// It does not apply there, for this reason.
    Exempt(&'static str),
}

impl Enforcement {
    pub const fn is_enforced(self) -> bool {
        matches!(self, Enforced(_))
    }

    pub const fn text(self) -> &'static str {
        let (Enforced(text) | Exempt(text)) = self;
        text
    }
}

/// The rules of one place.
#[derive(Clone, Copy, Debug)]
pub struct Obligations {
    /// Only the purposes and recipients that may have a category get its data.
    pub category: Enforcement,
    pub retention: Enforcement,
    pub hold: Enforcement,
    pub restriction: Enforcement,
    /// The erasure of a person. The erasure of a whole tenant reaches every place except audit entries, alerts and
    /// backups.
    pub erasure: Enforcement,
    pub search: Enforcement,
}

/// Declares the places, so that none can be missing from [`Place::ALL`], or lack a rule.
macro_rules! places {
    ($($place:ident $name:literal { $($obligation:ident: $rule:expr,)+ })+) => {
        /// A place where a tenant's data can be.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Place {
            $($place,)+
        }

        impl Place {
            pub const ALL: &[Self] = &[$(Self::$place,)+];

            /// Returns the name in the manual and in reports.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$place => $name,)+
                }
            }

            pub const fn obligations(self) -> Obligations {
                match self {
                    $(Self::$place => Obligations { $($obligation: $rule,)+ },)+
                }
            }
        }
    };
}

// `docs/generate.py` reads this list.
places! {
    Records "records" {
        category: Enforced("each field has one, and each read for a recipient is checked"),
        retention: Enforced("the table's period or the agreement's `retention`, from the last write"),
        hold: Enforced("none expires"),
        restriction: Enforced("nobody reads or changes them, and they do not expire"),
        erasure: Enforced("deleted at once, in all regions"),
        search: Enforced("keys and all fields, retired ones too"),
    }
    Versions "versions" {
        category: Enforced("that of the field"),
        retention: Enforced("the table's `history_days`"),
        hold: Enforced("every table keeps them, and none is purged"),
        restriction: Enforced("hidden and kept with the record"),
        erasure: Enforced("purged"),
        search: Enforced("like records"),
    }
    Conflicts "conflicts" {
        category: Enforced("that of the field"),
        retention: Enforced("the period `conflicts`"),
        hold: Enforced("none is purged"),
        restriction: Enforced("hidden"),
        erasure: Enforced("purged"),
        search: Enforced("both values"),
    }
    Changes "change log" {
        category: Enforced("that of the field, in the feed"),
        retention: Enforced("the period `changes`, or `missing-changes` while a region is away"),
        hold: Exempt("versions keep the values, and the log has other tenants' changes too"),
        restriction: Enforced("the feed leaves them out"),
        erasure: Enforced("the erasure ends only once the log has dropped them"),
        search: Exempt("the audit log has the same values"),
    }
    Responses "stored responses" {
        category: Enforced("a retry is checked like a read"),
        retention: Enforced("a day"),
        hold: Exempt("they only repeat a record for the retry of its write"),
        restriction: Enforced("a retry shows no restricted record"),
        erasure: Enforced("purged"),
        search: Exempt("the audit log has the same values"),
    }
    Indexes "indexes" {
        category: Enforced("a query needs the right to read its fields"),
        retention: Enforced("an entry goes with its value"),
        hold: Enforced("an entry stays with its value"),
        restriction: Enforced("queries leave the record out"),
        erasure: Enforced("deleted with the record"),
        search: Exempt("the records have the same values"),
    }
    Counters "totals of counters" {
        category: Enforced("that of the field"),
        retention: Exempt("regions subtract from them, so they outlast the record until its table is destroyed"),
        hold: Enforced("none is purged"),
        restriction: Enforced("hidden with the record"),
        erasure: Exempt("no route shows them, but regions need them until the table is destroyed"),
        search: Exempt("a sum identifies nobody"),
    }
    Copies "copied, restored and dropped tables" {
        category: Enforced("that of the source, also after a correction there"),
        retention: Enforced("the period and the ages of the source; once dropped, the period `dropped-tables`"),
        hold: Enforced("none expires or is destroyed"),
        restriction: Enforced("it covers the key in all of them"),
        erasure: Enforced("the key is erased in all that were made from the table"),
        search: Enforced("like records"),
    }
    Recordings "recordings" {
        category: Enforced("that of the bucket, and of the buckets that it was copied from"),
        retention: Enforced("the bucket's period or the agreement's `retention`, from the first upload"),
        hold: Enforced("none is purged, even if it is overwritten"),
        restriction: Enforced("nobody plays or replaces them, and readers' lists leave them out"),
        erasure: Enforced("all versions and copies with their files, once no lock keeps them"),
        search: Enforced("names and metadata, but not the sound"),
    }
    Objects "recordings in object storage" {
        category: Enforced("that of the recording; the agreement must name the store's recipient, who cannot decrypt it"),
        retention: Enforced("an object goes with its recording"),
        hold: Enforced("an object stays with its recording"),
        restriction: Enforced("only the recording leads to its object"),
        erasure: Enforced("the key goes with the recording, and the object as soon as the store responds"),
        search: Exempt("they have only the encrypted sound"),
    }
    AuditValues "old and new values in the audit log" {
        category: Enforced("an auditor's purpose must allow that of the field"),
        retention: Enforced("the agreement's `audit_values`, or the period `audit-log`"),
        hold: Enforced("none is purged"),
        restriction: Exempt("auditors see them, so that no administrator can hide a change"),
        erasure: Enforced("purged, and the key is removed from lists"),
        search: Enforced("all values"),
    }
    AuditEntries "entries of the audit log" {
        category: Exempt("they have names and keys, but no values"),
        retention: Enforced("the period `audit-log`"),
        hold: Enforced("none is purged"),
        restriction: Exempt("they show who has used the record"),
        erasure: Exempt("a changed entry would break the log's proofs, so keep personal data out of keys"),
        search: Enforced("keys are counted"),
    }
    Events "events and their archive" {
        category: Enforced("`security-events`, for each sink"),
        retention: Enforced("the agreement's `event_retention`, or the archive's `retention_days`, also in object storage"),
        hold: Enforced("the archive keeps all days"),
        restriction: Exempt("they are evidence of attacks, which the attacker must not hide"),
        erasure: Exempt("they are evidence of attacks, which the attacker must not wipe"),
        search: Enforced("counted"),
    }
    Buffers "buffers of the pipeline" {
        category: Enforced("checked as an event leaves for a sink"),
        retention: Enforced("an hour after the delivery"),
        hold: Exempt("they only carry events to the archive and to sinks"),
        restriction: Exempt("they have events, which are evidence"),
        erasure: Exempt("they have events, and drop them an hour after their delivery"),
        search: Exempt("their events are counted once they have arrived"),
    }
    DeadLetters "dead letters" {
        category: Enforced("checked when they are replayed"),
        retention: Enforced("the agreement's `event_retention`, or until the size limit pushes them out"),
        hold: Enforced("none expires, but the size limit applies"),
        restriction: Exempt("they have events, which are evidence"),
        erasure: Exempt("they have events, which are evidence; an operator can delete them"),
        search: Exempt("their events are counted once they are replayed"),
    }
    Alerts "alerts, incidents and tickets" {
        category: Enforced("`security-events`, for each notification"),
        retention: Exempt("they are the record of how attacks were handled, and stay as long as the cluster"),
        hold: Enforced("none is purged"),
        restriction: Exempt("they are evidence of attacks"),
        erasure: Exempt("they are evidence of attacks"),
        search: Enforced("alerts, incidents and blocks are counted"),
    }
    SavedSearches "saved searches" {
        category: Exempt("they have an analyst's words, and no results"),
        retention: Exempt("analysts keep and delete them, at most 200 for a tenant"),
        hold: Exempt("they have no results, and the audit log has each search that ran"),
        restriction: Exempt("they have no results"),
        erasure: Enforced("a request deletes those that name the person"),
        search: Enforced("counted"),
    }
    Accounts "accounts and registers" {
        category: Exempt("they describe the tenant's staff, and not its records"),
        retention: Exempt("the audit log refers to them, so they stay until the tenant is erased"),
        hold: Enforced("ended grants are kept"),
        restriction: Exempt("they decide about access"),
        erasure: Exempt("a person who leaves is deactivated, and the audit log refers to the login"),
        search: Exempt("they describe the tenant's staff, and not its customers"),
    }
    Backups "backups" {
        category: Enforced("the agreement must name their recipient, who cannot decrypt them"),
        retention: Enforced("`keep_days` and two intervals between full backups"),
        hold: Exempt("the cluster itself keeps the held data"),
        restriction: Enforced("a restore brings the record back restricted"),
        erasure: Enforced("every restore repeats it, and the certificate names the day on which they expire"),
        search: Exempt("nodes cannot read them, so an erasure searches again after a restore"),
    }
}
