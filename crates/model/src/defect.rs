//! Defects that tests plant in a node, to show that a checker finds them.
//!
//! Only the simulator and tests turn on the feature `defects`; the packaged program contains none of them.

/// The defect that is planted in a node, if any. Without the feature `defects` it is empty and cannot be set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Planted(#[cfg(feature = "defects")] Option<Defect>);

#[cfg(not(feature = "defects"))]
impl Planted {
    /// No defect.
    pub const NONE: Self = Self();

    /// Always false, so the compiler removes the defective branch.
    #[inline(always)]
    pub fn has(self, _: Defect) -> bool {
        false
    }
}

#[cfg(feature = "defects")]
impl Planted {
    /// No defect.
    pub const NONE: Self = Self(None);

    pub fn has(self, defect: Defect) -> bool {
        self.0 == Some(defect)
    }
}

#[cfg(feature = "defects")]
impl<D: Into<Option<Defect>>> From<D> for Planted {
    fn from(defect: D) -> Self {
        Self(defect.into())
    }
}

/// An artificial defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A restarted leader continues without an election, and loses the writes that it had not synced.
    LeaderRestored,
    /// A restarted node votes at once, although it may have granted a lease before.
    EarlyVotes,
    /// Reports take effect even if their lease has ended.
    Unfenced,
    /// Events that are delivered again are not recognised.
    DeliveryForgotten,
    /// Leaders evaluate before they have applied their log, and the effects are valid in any state.
    BaseIgnored,
    /// Effects are lost if those of the next entry are written in the same batch.
    EffectLost,
    /// Half of the match records are not sent to the region that evaluates correlations across regions.
    TupleLost,
    /// Indexes keep the entries that records had before they changed.
    IndexStale,
    /// Strong tables are written in the region that received the request, and not in the home region.
    HomeIgnored,
    /// Counters fall below zero.
    FloorIgnored,
    /// Versions of records are kept for half of all changes.
    VersionLost,
    /// Writes of a field with a new merge rule go to its original slot instead of the new one.
    PlaceIgnored,
    /// Copies of tables have the records of several moments.
    CopyTorn,
    /// A change feed does not report that changes were purged before its consumer read them.
    GapIgnored,
    /// Snapshots from other regions replace the records that are here.
    JoinBlind,
    /// Tombstones are purged before all regions have them.
    DeletionForgotten,
    /// Tenants and tables are destroyed by a node's own copy of the control plane, without a committed decision.
    Undecided,
    /// A crashed node applies the last entry of the control plane only once a leader has confirmed it.
    CommitForgotten,
    /// An erasure deletes the records that the home region has when it begins, whenever they were written.
    ErasedOnce,
    /// Records expire without waiting for the writes of other regions.
    ExpiryEarly,
    /// A snapshot skips the records after a large one that shrinks while it is sent, and is not verified.
    SnapshotSkips,
    /// A page is read from the live state in several steps.
    PageTorn,
    /// A change feed that waits for changes keeps an outdated definition of its table.
    FeedOutdated,
    /// Each page of a query chooses its index anew.
    IndexRechosen,
    /// A transaction that lacks stock is committed in a region that has it.
    TransactionMoved,
    /// A unique index is acknowledged before all regions know it, and checked while it is still incomplete.
    UniqueEarly,
    /// A region that has lost its disks does not inherit its earlier stock.
    StockOrphaned,
    /// Stock is deleted, and counters are set, against the totals that one region sees.
    CounterBlind,
    /// Changes are stamped by the wall clock alone, whatever they follow.
    ClockOrdered,
    /// A restore keeps objects of the control plane that were deleted after the full backup.
    DeletionNotRestored,
    /// A second restore of a moment gives the regions the incarnations and the timeline of the first.
    TimelineReused,
    /// A restored region erases all that it has written to the keys of an erasure, also new records.
    CutForgotten,
    /// An erasure that has ended is not begun again, although the restored backups have its data.
    ErasedReturns,
    /// A restore keeps versions only of tables that had them in the full backup.
    VersionsNotRestored,
    /// In strict mode, an administrator replaces a person's password without a second person.
    ResetUnreviewed,
    /// A session is bound to its IPv6 network, and not to its address.
    AddressIgnored,
    /// A request may name another tenant than that of its session.
    TenantIgnored,
    /// Every session counts as if it had begun with a second factor.
    FactorIgnored,
    /// A group goes on writing to a partition that it has sealed for a move.
    SealIgnored,
    /// A new replica replaces an old one before it has caught up.
    PromotedEarly,
    /// A node deletes its replica as soon as the topology has another place for it.
    DeletedEarly,
    /// A region that has left a tenant still gets the content of its changes.
    LeaverSupplied,
    /// A partition that was sealed when its leader crashed is neither opened again nor moved.
    SealAbandoned,
    /// An upload is acknowledged before its copies are durable.
    CopiesUnsynced,
    /// A region fetches and keeps the bytes of a tenant that it may not store.
    BytesAbroad,
    /// A listen to a part of a recording is not in the audit log.
    ListenUnrecorded,
    /// A version is purged by the region that got the request, which may not know of its lock.
    PurgedAnywhere,
    /// A write takes effect although its record does not match its `if`.
    ConditionIgnored,
    /// A record is deleted at its time without waiting for the regions that may have moved that time.
    ExtensionIgnored,
    /// A list that merges ranges of indexes has a record once for each of its entries.
    MergedTwice,
}
