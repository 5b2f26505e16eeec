//! The audited actions with their stable names. A name is never reused for another action.

use serde::{Deserialize, Serialize};

/// Maximum size of an action's name in bytes. Longer names are truncated.
pub const NAME_SIZE_BYTES_MAX: usize = 64;

/// The name of an action that this version does not know. Only [`Action::parse`] creates one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnknownActionName(String);

macro_rules! actions {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The action that was done or tried.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum Action {
            $($(#[$doc])* $variant,)*
            /// An action of another version, kept by its name.
            Other(UnknownActionName),
        }

        impl Action {
            /// A placeholder with an empty name in the draft of a transaction's event; each record gets the action of
            /// its own change instead. It reaches the audit log only for oversized transactions under the first feature
            /// version.
            pub const OF_EACH_RECORD: Self = Self::Other(UnknownActionName(String::new()));
            /// Every action that this version knows.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the stable name.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Other(name) => &name.0,
                }
            }

            /// Returns the action with a name. A known name never becomes `Other`, so each name has one value.
            pub fn parse(name: &str) -> Self {
                match name {
                    $($name => Self::$variant,)*
                    other => Self::Other(UnknownActionName(super::truncate(other, NAME_SIZE_BYTES_MAX))),
                }
            }
        }
    };
}

actions! {
    /// A session began.
    Login = "login",
    /// A login was refused.
    LoginFailed = "login.failed",
    /// A failed login was also counted against its address, or a login or an unlocking cleared a count.
    LoginCounted = "login.counted",
    /// A one-time code was used.
    LoginCode = "login.code",
    /// A session was ended by its user.
    Logout = "logout",
    /// A session ended without a logout: it expired, or its account was changed.
    SessionEnd = "session.end",
    /// A request was refused because its session is expired, revoked, forged or of another address.
    SessionRefused = "session.refused",
    /// Something other than records was read. The resource says what.
    View = "view",
    /// A record was read by its key.
    RecordView = "record.view",
    /// Records were read by a range of keys, or by their keys from a table that combines reads.
    RecordQuery = "record.query",
    /// A session started to read records of a table on a node. Each read has another entry, which may be written
    /// shortly after the response. If the node dies in between, this entry remains.
    TableOpen = "table.open",
    /// A record was written whole.
    RecordPut = "record.put",
    /// Fields of a record were changed.
    RecordPatch = "record.patch",
    /// A record was deleted.
    RecordDelete = "record.delete",
    /// A dry run checked an operation on a record, and changed nothing.
    RecordCheck = "record.check",
    /// Records of a table were deleted because their retention period was over.
    RecordExpire = "record.expire",
    /// The erasure of records was begun, or some of them were deleted for it.
    RecordErase = "record.erase",
    /// A recording was stored.
    RecordingPut = "recording.put",
    /// An upload in parts was begun, got a part, or was aborted.
    RecordingUpload = "recording.upload",
    /// Bytes of a recording are about to be sent or copied.
    RecordingListen = "recording.listen",
    /// The metadata of a recording was read.
    RecordingView = "recording.view",
    /// Recordings were listed.
    RecordingList = "recording.list",
    /// A recording got a delete marker.
    RecordingDelete = "recording.delete",
    /// A version of a recording was removed for good.
    RecordingPurge = "recording.purge",
    /// The retention or the legal hold of a version was changed.
    RecordingLock = "recording.lock",
    /// A governance retention was bypassed or shortened, or the legal hold of a version was released.
    RecordingUnlock = "recording.unlock",
    /// The tags of a version were replaced.
    RecordingTag = "recording.tag",
    /// A tenant got a new key for its recordings.
    RecordingKeyRotate = "recording_key.rotate",
    /// A node found its copy of a recording damaged.
    RecordingDamage = "recording.damage",
    /// Nothing is left of erased data in a region, or in a part of the audit log.
    DataErased = "data.erased",
    /// The time for restoring a deleted tenant or a dropped table is over, and its data is destroyed.
    DataDestroy = "data.destroy",
    /// A region handed stock to another one.
    StockMove = "stock.move",
    /// All nodes were asked to replace their store keys.
    KeyRotate = "key.rotate",
    /// All nodes were asked to remove deleted data from their files, and to destroy the keys that opened it.
    KeyDestroy = "key.destroy",
    /// A node has begun to remove deleted data from the files of a group.
    DataCompact = "data.compact",
    /// A node has done its part of a rotation.
    KeyReplaced = "key.replaced",
    /// A request was repeated and got the stored result of its first attempt.
    RequestReplay = "request.replay",
    /// A tenant was created.
    TenantCreate = "tenant.create",
    /// A tenant's quota was changed.
    TenantUpdate = "tenant.update",
    /// A tenant was deleted. Its data is destroyed once it can no longer be restored.
    TenantDelete = "tenant.delete",
    /// A deleted tenant was restored.
    TenantRestore = "tenant.restore",
    /// Requests were refused because their tenant had used up its quota.
    QuotaExceeded = "quota.exceeded",
    /// A table was created.
    TableCreate = "table.create",
    /// Fields or indexes of a table were changed.
    TableUpdate = "table.update",
    /// A table was dropped. Its records are hidden.
    TableDelete = "table.delete",
    /// A dropped table was restored.
    TableRestore = "table.restore",
    /// Missing data of a tenant was restored from a backup, or its loss was accepted.
    TenantRecover = "tenant.recover",
    /// A copy of a table was begun, or one of its records was copied.
    TableCopy = "table.copy",
    /// A retention period was changed, or a legal hold was placed or ended.
    RetentionUpdate = "retention.update",
    /// An account was created.
    UserCreate = "user.create",
    /// The person, the roles, the password or the second factor of an account were changed by an administrator.
    UserUpdate = "user.update",
    /// An account was disabled.
    UserDisable = "user.disable",
    /// A disabled account was enabled.
    UserEnable = "user.enable",
    /// An administrator ended the lockout of an account.
    UserUnlock = "user.unlock",
    /// An account was closed permanently, because its person has left.
    UserDelete = "user.delete",
    /// A password was changed.
    PasswordChange = "user.password",
    /// A person enrolled a second factor, or replaced it.
    FactorChange = "user.factor",
    /// An administrator's credentials were replaced by somebody with access to a node's machine.
    UserRecover = "user.recover",
    /// A service account was created.
    ServiceAccountCreate = "program.create",
    /// The owner, roles, networks or expiry of a service account were changed, or it was disabled or enabled.
    ServiceAccountUpdate = "program.update",
    /// A service account got a new secret.
    ServiceAccountSecret = "program.secret",
    /// The secret of a service account expires soon.
    ServiceAccountExpiring = "program.expiring",
    /// The owner of a service account has left or is disabled: it needs a new owner and a new secret.
    ServiceAccountOrphaned = "program.orphaned",
    /// An account fetched the access key for S3 of its session or secret.
    CredentialsCreate = "credentials.create",
    /// Somebody asked for access.
    AccessRequest = "access.request",
    /// Somebody took access without approval, in an emergency.
    AccessEmergency = "access.emergency",
    /// A request for access was changed: its approvals are void.
    AccessEdit = "access.edit",
    /// A request for access was signed by the superior, or approved by the CIO or CTO.
    AccessApprove = "access.approve",
    /// The owner of a group granted access.
    AccessGrant = "access.grant",
    /// A request for access was refused or withdrawn.
    AccessRefuse = "access.refuse",
    /// Access was taken away or given back.
    AccessRevoke = "access.revoke",
    /// A review confirmed that access is still needed.
    AccessKeep = "access.keep",
    /// A request for access was written and not submitted.
    AccessDraft = "access.draft",
    /// Access was suspended.
    AccessSuspend = "access.suspend",
    /// Suspended access was given back.
    AccessResume = "access.resume",
    /// A grant was used for the first time within a day.
    AccessUse = "access.use",
    /// Somebody was notified that an access request or grant needs their action.
    AccessNotification = "access.notice",
    /// Requests and grants that had ended long ago were purged. The values list their numbers.
    AccessPurge = "access.purge",
    /// Somebody reviewed a log.
    LogsReview = "logs.review",
    /// A review of access or of a log is overdue.
    AccessOverdue = "access.overdue",
    /// The access policy of a tenant was replaced.
    AccessPolicy = "access.concept",
    /// The superior or other profile data of a person was changed.
    AccessPerson = "access.person",
    /// One person did something that strict mode refuses, or that needs a second person there. The fields name its
    /// kinds.
    AccessBypass = "access.bypass",
    /// One person acted alone in strict mode, because the tenant does not have two approvers yet.
    AccessSetup = "access.setup",
    /// A request was deferred until a second person approves it.
    ProposalOpen = "proposal.open",
    /// A second person approved a proposal.
    ProposalApprove = "proposal.approve",
    /// A proposal was refused or withdrawn.
    ProposalRefuse = "proposal.refuse",
    /// An approved proposal was carried out.
    ProposalDone = "proposal.done",
    /// Strict mode was turned on.
    StrictEnable = "strict.enable",
    /// Strict mode was turned off.
    StrictDisable = "strict.disable",
    /// A strict tenant delegated a right to the platform for a time, or ended that.
    StrictDelegate = "strict.delegate",
    /// Entries of a register were created or replaced.
    RegisterPut = "register.put",
    /// An entry of a register was closed.
    RegisterClose = "register.close",
    /// Closed entries were removed from full registers.
    RegisterPurge = "register.purge",
    /// Evidence was added to an entry of a register.
    RegisterAttest = "register.attest",
    /// A person acknowledged an entry of a register.
    RegisterAcknowledge = "register.acknowledge",
    /// An entry of a register, or its evidence, expires soon or has expired.
    RegisterDue = "register.due",
    /// Something that a service or a tenant depends on expires soon.
    DeadlineNear = "deadline.near",
    /// The request of a data subject was registered, or a step was taken for it.
    SubjectRequest = "subject.request",
    /// The tenant of the probes was created.
    ControlSetup = "control.setup",
    /// Somebody ran probes.
    ControlProbe = "control.probe",
    /// A probe or a node stored a finding.
    ControlObserve = "control.observe",
    /// Records were read for a registered recipient.
    TransferExport = "transfer.export",
    /// A node stored the amount of data that went to a recipient.
    TransferLog = "transfer.log",
    /// Card, account or insurance numbers were masked in an export, or on their way to a sink.
    TransferMask = "transfer.mask",
    /// The recipient of a sink or of backups may not have the data.
    TransferRefuse = "transfer.refuse",
    /// A node stored that a table was used for a purpose.
    ProcessingLog = "processing.log",
    /// A business impact analysis was applied.
    BiaApply = "bia.apply",
    /// Reports of drills were imported.
    DrillImport = "drill.import",
    /// The tenant of drills was created.
    DrillSetup = "drill.setup",
    /// A peer outside the protected zone was refused a connection or a service between nodes.
    ZoneDenied = "zone.denied",
    /// A badge was used with a grant, or was refused.
    SiteVisit = "site.visit",
    /// A door opened without a grant.
    SiteMismatch = "site.mismatch",
    /// The badge of a leaver was used.
    SiteLeaver = "site.leaver",
    /// An event named a site, a badge or a sensor that is not registered.
    SiteUnknown = "site.unknown",
    /// A badge reader or a sensor has been silent for too long.
    SiteSilence = "site.silence",
    /// A reading was outside its sensor's range.
    SiteRange = "site.range",
    /// The latest event of a reader, a sensor or a site was noted.
    SiteStatus = "site.status",
    /// An old visit or finding was deleted.
    SiteExpire = "site.expire",
    /// The visits of a site were reviewed.
    SiteReview = "site.review",
    /// The authorisation of a badge's holder has ended.
    BadgeDue = "badge.due",
    /// Such a badge is still open after its deadline.
    BadgeOverdue = "badge.overdue",
    /// Such a badge was closed. The entry has the delay.
    BadgeClosed = "badge.closed",
    /// An assessment stored changed results of checks, or its heartbeat.
    ControlAssess = "control.assess",
    /// A measure failed, or lost its evidence.
    ControlBreak = "control.break",
    /// A role was granted.
    RoleGrant = "role.grant",
    /// A role was revoked.
    RoleRevoke = "role.revoke",
    /// The access policy refused a request.
    Denied = "denied",
    /// The checkpoint of another log was anchored in this one.
    AuditAnchor = "audit.anchor",
    /// A checkpoint of another region's log was countersigned, or refused.
    AuditCountersign = "audit.countersign",
    /// A bundle of evidence was exported. The field is its hash.
    AuditEvidence = "audit.evidence",
    /// Entries of an audit log were purged because their retention period was over.
    AuditTruncate = "audit.truncate",
    /// A log was verified against its entries, or its verification failed.
    AuditVerify = "audit.verify",
    /// An incident was opened, acknowledged, assigned, commented or closed.
    IncidentUpdate = "incident.update",
    /// Notifications about an entity or a rule were muted for a while.
    IncidentMute = "incident.mute",
    /// Notifications were unmuted.
    IncidentUnmute = "incident.unmute",
    /// An alert or a person blocked an address.
    BlockSet = "block.set",
    /// The reason for a block was given, and is kept only in this region.
    BlockReason = "block.reason",
    /// A block was lifted early, by a person or because its address is exempt.
    BlockLift = "block.lift",
    /// Blocks that had ended, or those of an erased tenant, were deleted.
    BlockPurge = "block.purge",
    /// The escalation policy was replaced.
    EscalationPolicy = "escalation.policy",
    /// An escalation step was taken: people were paged, or paging stopped.
    EscalationStep = "escalation.step",
    /// A ticket in another system was opened, changed or sent an update.
    TicketUpdate = "ticket.update",
    /// A rule raised an alert.
    AlertRaised = "alert.raised",
    /// An alert was superseded by another that covers its events.
    AlertSuperseded = "alert.superseded",
    /// The burst that an alert reported goes on.
    AlertExtended = "alert.extended",
    /// A match record was sent to the node that evaluates correlations across regions.
    MatchRecordSent = "tuple.sent",
    /// The stored state of detection could not be read and was discarded.
    DetectionStateLost = "detection.state_lost",
    /// A sink rejected a notification permanently.
    NotificationRefused = "notice.refused",
    /// A sink rejected a page.
    PageRefused = "call.refused",
    /// A rejected notification was sent again or dropped.
    NotificationUpdate = "notice.update",
    /// External events were accepted.
    Ingest = "ingest",
    /// Dead letters were dropped.
    DeadLettersDrop = "dead_letters.drop",
    /// Dead letters were shown on the command line.
    DeadLettersView = "dead_letters.view",
    /// Dead letters were handed over for another attempt.
    DeadLettersReplay = "dead_letters.replay",
    /// Far fewer events of a source are understood than usual, or fields that rules need have stopped arriving.
    SourceDegrade = "source.degrade",
    /// Stored events were searched.
    EventsSearch = "events.search",
    /// Rules were run over stored events.
    EventsHunt = "events.hunt",
    /// A search or hunt of another user was cancelled.
    EventsCancel = "events.cancel",
    /// A search was saved.
    SearchSave = "search.save",
    /// A saved search was deleted.
    SearchDelete = "search.delete",
    /// Events were removed from the archive because their retention time was over.
    ArchiveExpire = "archive.expire",
    /// Events were removed from the archive before their retention time was over, because its disk was full.
    ArchiveEvict = "archive.evict",
    /// The archive is full of events under legal hold and accepts no more.
    ArchiveFull = "archive.full",
    /// The regions began to keep their archives in blobs, or one has taken over the archive of a node.
    ArchiveAdopt = "archive.adopt",
    /// A region was backed up, or a backup failed.
    BackupCreate = "backup.create",
    /// A region has data that should be in a backup by now.
    BackupOverdue = "backup.overdue",
    /// A region was restored from backups, or a test restore succeeded or failed.
    BackupRestore = "backup.restore",
    /// An invalid change of another region was refused.
    ReplicationRefused = "replication.refused",
    /// Another region sent changes that are stamped in the future. They are applied, but a clock is wrong.
    ClockQuarantine = "clock.quarantine",
    /// A certificate expires soon.
    CertificateExpiring = "certificate.expiring",
    /// Entries are missing from an audit log.
    AuditGap = "audit.gap",
    /// A rule was disabled.
    RuleDisable = "rule.disable",
    /// A rule was promoted to active before its shadow phase had ended.
    RulePromote = "rule.charge",
    /// Another region has sent nothing for too long.
    ReplicationSilence = "replication.silence",
    /// A write was refused, because too much of its tenant's changes has not left the region.
    ReplicationGuard = "replication.guard",
    /// A node joined, left or was replaced.
    ClusterMember = "cluster.member",
    /// The first session key and administrator of a cluster were created.
    ClusterBootstrap = "cluster.bootstrap",
    /// All nodes support a newer feature version, which the cluster uses from now on.
    ClusterUpgrade = "cluster.upgrade",
    /// The control plane begins to store the topology.
    TopologyAdopt = "topology.adopt",
    /// A change of the topology begins.
    TopologyChange = "topology.change",
    /// A change of the topology reaches its next stage.
    TopologyAdvance = "topology.advance",
    /// A change of the topology is complete.
    TopologyFinish = "topology.finish",
    /// A change of the topology is cancelled.
    TopologyCancel = "topology.cancel",
    /// A change of the topology makes no progress.
    TopologyStalled = "topology.stalled",
    /// A token for a new node is issued.
    NodeInvite = "node.invite",
    /// A new node presents a token.
    NodeJoin = "node.join",
    /// A node has new addresses.
    NodeAddress = "node.address",
    /// The topology gets the public key of a node.
    NodePin = "node.pin",
    /// The key of a node is revoked.
    NodeRevoke = "node.revoke",
    /// A node has renewed its own certificate, or the offline authority has signed for clients.
    CertificateRenew = "certificate.renew",
    /// The first online authority is created.
    AuthorityCreate = "authority.create",
    /// A rotation of the online authority begins, or takes a step.
    AuthorityRotate = "authority.rotate",
    /// A rotation of the session key begins, or takes a step.
    SessionKeyRotate = "session_key.rotate",
    /// A region gets a new audit key.
    AuditKeyRotate = "audit_key.rotate",
    /// The key or the disk of a removed node is destroyed.
    NodeDestroy = "node.destroy",
    /// A node deletes its replica of a group, which has moved.
    ReplicaDelete = "replica.delete",
    /// A setting, key or rule of the platform was changed.
    ConfigUpdate = "config.update",
}

impl From<String> for Action {
    fn from(name: String) -> Self {
        Self::parse(&name)
    }
}

impl From<Action> for String {
    fn from(action: Action) -> Self {
        action.as_str().to_owned()
    }
}

impl std::fmt::Display for Action {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_action_names_are_unique_and_round_trip() {
        let names: std::collections::BTreeSet<_> = Action::ALL.iter().map(Action::as_str).collect();
        assert_eq!(names.len(), Action::ALL.len());
        for action in Action::ALL {
            assert_eq!(&Action::parse(action.as_str()), action);
        }
        assert_eq!(Action::parse("recording.play").as_str(), "recording.play");
    }
}
