"""The types of requests and answers, for type checkers and editors. `generate.py` writes them."""

from __future__ import annotations

from typing import Any, Literal, NotRequired, TypeAlias, TypedDict

AccessDecision: TypeAlias = Literal["approve", "grant", "refuse", "revoke", "keep", "submit", "suspend", "resume"]
BucketVersioning: TypeAlias = Literal["off", "enabled", "suspended"]
CheckKind: TypeAlias = Literal["probe", "observation", "attestation"]
CheckState: TypeAlias = Literal["passed", "missing", "failed"]
ClockKind: TypeAlias = Literal["gdpr_authority", "nis2_early_warning", "nis2_notification", "processor_notice"]
Durable: TypeAlias = Literal["as_asked", "locally"]
Etag: TypeAlias = str
EventList: TypeAlias = list[dict[str, Any]]
InboxAct: TypeAlias = Literal[
    "acknowledge-policy",
    "approve-request",
    "grant-request",
    "approve-proposal",
    "keep-grant",
    "review-log",
    "review-site",
]
IncidentStatus: TypeAlias = Literal["new", "in_progress", "on_hold", "resolved", "closed"]
IncidentVerdict: TypeAlias = Literal["true_positive", "benign", "false_positive"]
JobState: TypeAlias = Literal["running", "done", "failed", "cancelled"]
LogKind: TypeAlias = Literal["failed-logins", "access-log"]
MatchPlace: TypeAlias = Literal["record", "version", "conflict", "audit"]
MatchReason: TypeAlias = Literal["value", "referenced", "reference", "mention", "copy", "named"]
MatchState: TypeAlias = Literal["included", "undecided", "removed"]
MeasureClass: TypeAlias = Literal["enforced", "evidenced", "organisational"]
MeasureState: TypeAlias = Literal["satisfied", "no-evidence", "failed", "waiting", "not-applicable", "risk-accepted"]
Priority: TypeAlias = Literal["low", "medium", "high", "critical"]
ReaderDoubt: TypeAlias = Literal["no-keys", "keys-erased", "name-reused", "purged"]
RecordingChangeKind: TypeAlias = Literal["upload", "deletion", "purge", "erasure", "restriction", "release"]
RestoreState: TypeAlias = Literal["present", "restored", "incomplete", "withheld", "replaced"]
RetentionMode: TypeAlias = Literal["governance", "compliance"]
SearchLanguage: TypeAlias = Literal["words", "sql"]
Severity: TypeAlias = Literal["informational", "low", "medium", "high", "critical"]
SiteDeviceState: TypeAlias = Literal["ok", "waiting", "silent", "out-of-range"]
SqlDialect: TypeAlias = Literal["postgresql", "legacy"]
StatusLevel: TypeAlias = Literal["critical", "unknown", "warning", "ok"]
StatusScope: TypeAlias = Literal["cluster", "tenant", "own"]
SubjectRight: TypeAlias = Literal["access", "rectification", "erasure", "restriction", "portability"]
SubjectStep: TypeAlias = Literal["find", "remove", "add", "export", "restrict", "lift", "erase", "close"]
TicketState: TypeAlias = Literal["open", "in_progress", "waiting", "done"]
TicketSync: TypeAlias = Literal["pending", "sent", "failed"]
TopologyChange: TypeAlias = dict[str, Any]
VisitVerdict: TypeAlias = Literal[
    "granted",
    "refused",
    "no-grant",
    "wrong-purpose",
    "closed-badge",
    "other-holder",
    "unknown-badge",
    "unknown-site",
    "leaver",
    "unknown",
]


class About(TypedDict):
    """The entities of one kind that an alert or incident involves."""

    count: int
    """The number of listed entities of this kind. `others` tells whether there are more."""
    first: list[Concerned]
    """The entities with the most events, at most three."""
    kind: str
    """The kind: `user`, `address`, `number`, `host`, `badge`, `session`, `tenant`, `node` or `region`."""
    others: bool
    """Whether there are more entities of this kind than are stored."""


class AccessAct(TypedDict):
    """A decision about an access."""

    act: AccessDecision
    """The act."""
    hash: NotRequired[str | None]
    """The `hash` of the access as it was looked at, which `approve`, `grant`, `keep` and `resume` sign."""
    why: NotRequired[str | None]
    """The reason."""


class AccessGroup(TypedDict):
    """People with the same work."""

    automatic: NotRequired[bool]
    """Whether the system grants it without people, because the risk is low."""
    days_max: NotRequired[int]
    """The longest time of an access, in days."""
    emergency_hours: NotRequired[int]
    """The hours for which people can take it themselves in an emergency; 0 if they cannot."""
    owner: str
    """The login of the owner of the service, who grants access to it."""
    purposes: NotRequired[list[str]]
    """The purposes for which access can be granted; any if empty."""
    roles: list[AccessRole]
    """The roles."""


class AccessList(TypedDict):
    """A list of accesses."""

    accesses: list[AccessView]
    """The accesses, newest first."""


class AccessPeople(TypedDict):
    """A list of people."""

    people: list[AccessPerson]
    """The people, by login."""


class AccessPerson(TypedDict):
    """The facts that the workflow needs of a person."""

    attested: dict[str, Attestation]
    """The attestations of the person, by name."""
    direct_roles: list[Grant]
    """The roles that the person holds directly: granted before the workflow, or to begin with."""
    documents: NotRequired[dict[str, AttestedDocument]]
    """The documents of those attestations that have one."""
    login: str
    """The login."""
    person: str
    """The name."""
    reviewed_ms: NotRequired[int | None]
    """The time of the last review of the direct roles; `null` if they have to be reviewed now."""
    superior: NotRequired[str | None]
    """The login of the superior."""


class AccessPersonChanges(TypedDict):
    """Changes of what the workflow knows of a person. Everything that is absent stays."""

    attested: NotRequired[dict[str, Attestation]]
    """The attested facts, by name, such as `identity` and `nda`."""
    documents: NotRequired[dict[str, AttestedDocument]]
    """The documents of facts in `attested`. The measures count `identity` and `nda` only with one."""
    keep_direct_roles: NotRequired[bool | None]
    """Whether the direct roles are kept (`true`) or taken away (`false`)."""
    superior: NotRequired[str | None]
    """The login of the superior."""
    withdrawn: NotRequired[list[str]]
    """The names of what is no longer valid."""


class AccessRole(TypedDict):
    """A role of a group."""

    role: str
    """The name of a role or of a custom role."""
    tables: NotRequired[list[str] | None]
    """The tables, such as `invoices`, or `contacts:name,city` for some of the fields; all if absent."""


class AccessStep(TypedDict):
    """Something that was done with an access."""

    act: str
    """The act."""
    at_ms: int
    """The time, in Unix milliseconds."""
    by: NotRequired[str | None]
    """The login of the person; `null` for the system."""
    hash: str
    """The hash of the request that the person saw."""
    position: NotRequired[str | None]
    """The position in which the person acted: `superior`, `cio`, `cto`, `owner` or `administrator`."""
    why: NotRequired[str | None]
    """The reason, if one was given."""


class AccessView(TypedDict):
    """A person's access to what a group has, asked for or granted."""

    emergency: bool
    """Whether the person took it without approval, in an emergency."""
    group: str
    """The group."""
    hash: str
    """The hash of all this, which approvals sign."""
    id: int
    """The number."""
    login: str
    """The login of the person."""
    person: str
    """The name of the person."""
    purpose: str
    """The purpose."""
    review_due_ms: NotRequired[int | None]
    """The time at which a review is due."""
    revision: int
    """The number of the request: an edit makes a new one, and voids approvals."""
    roles: list[AccessRole]
    """The roles that were signed; before the grant, those that the group has now."""
    stage: str
    """How far it has come: `draft`, `submitted`, `signed`, `approved`, `active`, `suspended`, `over`, `refused`,
    `withdrawn` or `revoked`.
    """
    steps: list[AccessStep]
    """Everything that was done with it, oldest first."""
    until_ms: int
    """The time at which the access ends, in Unix milliseconds."""
    unused: bool
    """Whether its end is proposed, because nobody has used or reviewed it for 30 days."""
    used_ms: NotRequired[int | None]
    """The time of the last use in any region, to the day."""
    waits_for_you: bool
    """Whether the next step is up to the session's user."""
    warnings: NotRequired[list[str]]
    """The reasons why a request cannot proceed, or why a grant gives less than was signed."""
    why: str
    """The reason."""


class AccessWish(TypedDict):
    """A request for access, always for oneself."""

    draft: NotRequired[bool]
    """Whether a new request stays a draft, which nobody else sees until it is submitted."""
    emergency: NotRequired[bool]
    """Whether access is taken at once, without approval, because of an emergency. It is short, raises an alert, and
    is reviewed afterwards.
    """
    group: str
    """The group."""
    purpose: str
    """The purpose, one of the group's."""
    service_account: NotRequired[str | None]
    """The service account that a new request is for. Only its owner can name it."""
    until_ms: int
    """The time at which the access ends."""
    why: str
    """The reason."""


class AlertView(TypedDict):
    """An alert: a match of a detection rule."""

    about: list[About]
    """A summary of the entities involved."""
    count: NotRequired[int | None]
    """The number of events so far, including those that continued the burst after the alert was raised."""
    group: Any
    """The values of the rule's group-by fields, which all events of the alert share."""
    id: str
    """The alert's id. Replaying the same events gives the same id."""
    incident: NotRequired[str | None]
    """The incident that contains the alert."""
    last_event_ms: int
    """The time of the most recent of them, in Unix milliseconds."""
    name: NotRequired[str | None]
    """The rule's name, if the responding node has loaded the rule and its name differs from its id."""
    rule: str
    """The rule's id."""
    severity: Severity
    """The severity."""
    superseded_by: NotRequired[str | None]
    """The alert that replaces this one, if a late event invalidated it."""
    tenant: NotRequired[str | None]
    """The tenant that the alert concerns."""
    time_ms: int
    """The time of the event that completed the match, in Unix milliseconds."""
    title: str
    """The rule's title."""


class AlertDetail(AlertView):
    """An alert with its details and events."""

    clamped: bool
    """Whether an event's source clock was too far ahead, so that the time of receipt was used instead."""
    concerned: list[Concerned]
    """The same entities with the number of events for each."""
    description: NotRequired[str | None]
    """The rule's description, as loaded by the responding node."""
    entities: list[str]
    """The entities involved, including those of events that continued the burst: kind and name, such as `user:ann`."""
    events: list[AlertEvent]
    """The smallest set of events that satisfies the rule, by time."""
    first_ms: int
    """The time of the first event, in Unix milliseconds."""
    last_ms: int
    """The time of the last event, including those that continued the burst, in Unix milliseconds."""
    late: bool
    """Whether an event arrived later than the allowed lateness."""
    not_named: int
    """The number of further involvements of entities that are not listed because there are too many."""
    runbook: NotRequired[str | None]
    """The instructions for responders: a file beside the rule, or a URL."""
    semantic_hash: str
    """A hash of the rule's meaning: it stays the same when a reload does not change what the rule detects."""
    tags: list[str]
    """The rule's tags as written in the rule, such as `attack.t1110`."""


class AlertEvent(TypedDict):
    """A summary of an event."""

    activity_id: int
    """The OCSF activity."""
    class_uid: int
    """The OCSF class."""
    entities: list[str]
    """The entities that the event involves."""
    id: str
    """The event's id."""
    text: str
    """A one-line description; empty if the tenant's text must not leave its region."""
    time_ms: int
    """The time of the event, in Unix milliseconds."""


class AlertList(TypedDict):
    """A page of alerts."""

    alerts: list[AlertView]
    """The alerts, newest first."""
    counts: NotRequired[list[AlertsOfRule]]
    """With `counts=true`: the alerts of all pages by rule, most first."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    note: NotRequired[str | None]
    """The reason why the filter may match nothing, such as a name that does not exist."""


class AlertsOfRule(TypedDict):
    """The alerts of one rule that match a filter."""

    alerts: int
    """The number of alerts."""
    last_ms: int
    """The time of the newest, in Unix milliseconds."""
    rule: str
    """The rule's id."""
    title: str
    """The rule's title in its newest alert."""


class ApplyPolicy(TypedDict):
    """A new escalation policy."""

    text: str
    """The document, in TOML."""
    why: NotRequired[str | None]
    """The reason for the change."""


class ApprovedPlan(TypedDict):
    """A plan that may be carried out."""

    proposal: NotRequired[int | None]
    """The value of the header `Holdfast-Proposal` for its requests; absent if they need no approval."""


class ArchiveTenant(TypedDict):
    """The archived events of a tenant."""

    files: int
    """The number of files."""
    first_day: str
    """The oldest day with events, as `YYYY-MM-DD`."""
    holds: list[str]
    """Descriptions of the legal holds on the events."""
    last_day: str
    """The newest day with events."""
    retention_days: int
    """The number of days for which events are kept."""
    rows: int
    """The number of events in the files."""
    size_bytes: int
    """The size of the files, in bytes."""
    tenant: str
    """The tenant's name."""


class ArchiveView(TypedDict):
    """The contents of a node's event archive."""

    broken: dict[str, str]
    """The damaged files, with the reasons."""
    node: str
    """The node that responded. Each node of a region has its own copy."""
    open_rows: int
    """The number of events that are not in a file yet. They are searched too."""
    region: str
    """The node's region."""
    size_bytes: int
    """The size of all files, in bytes."""
    size_bytes_max: int
    """The size limit of all files, in bytes. Beyond it, the oldest files are deleted."""
    tenants: list[ArchiveTenant]
    """The tenants that the session may see."""


class Assessment(TypedDict):
    """The state of all measures at one time."""

    at_ms: int
    """The time, in Unix milliseconds."""
    cluster: str
    """The name of the cluster."""
    measures: list[MeasureView]
    """The measures, in the order of the specification."""
    sample: bool
    """Whether a check rests on entries of a sample company, so that it proves nothing about a real one."""
    tenant: NotRequired[str | None]
    """The tenant that it is about; absent for the whole cluster."""


class Assign(TypedDict):
    """An assignment of an incident."""

    assignee: str
    """The login of the assignee."""


class AttackView(TypedDict):
    """ATT&CK tactics and techniques in one version of the matrix, whatever version the rules were written for."""

    others: list[str]
    """Tags that are neither tactics nor techniques: groups, software and unknown tags."""
    renamed: list[RenamedTechnique]
    """Techniques whose ids in the rules are outdated."""
    tactics: list[str]
    """The tactics, in the order of an attack."""
    techniques: list[str]
    """The technique ids, such as `T1110.003`."""
    version: int
    """The version of the matrix."""


class Attestation(TypedDict):
    """Something about a person that was seen."""

    how: str
    """The document, and who has seen it. Not its content."""
    until_ms: NotRequired[int | None]
    """The time at which it expires; never if absent."""


class AttestedDocument(TypedDict):
    """The paper behind an attestation, such as a signed NDA or the record of an identity check."""

    dated_ms: int
    """The time at which it was signed or made, in Unix milliseconds."""
    sha256: str
    """The SHA-256 of the file, in hexadecimal."""


class AuditEntry(TypedDict):
    """An entry of the audit log."""

    detail: NotRequired[Any]
    """The old and new values. The entry contains their digest."""
    event: Any
    """The entry as it was hashed into the log."""
    index: int
    """Its index in the log."""
    log: str
    """The name of its log, `{region}-{group}`."""


class AuditList(TypedDict):
    """A page of entries of the audit log."""

    entries: list[AuditEntry]
    """The entries, newest first."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    note: NotRequired[str | None]
    """The reason why the filter may match nothing, such as a name that does not exist."""


class AuditLogView(TypedDict):
    """An audit log."""

    first: int
    """The first entry that is left. Those before it were removed because their time was over; their hashes are
    there.
    """
    name: str
    """The name, `{region}-{group}`, as used in paths."""
    origin: str
    """The origin line of its checkpoints."""
    root: str
    """The current root hash, in base64."""
    size: int
    """The number of entries, including removed ones."""
    verifier: str
    """The public key that verifies its checkpoints, as a note verifier."""


class AuditLogs(TypedDict):
    """The audit logs of this region."""

    logs: list[AuditLogView]
    """The logs, one for each group."""


class AuditProof(TypedDict):
    """The proof that an entry is in its log (RFC 9162, section 2.1.3)."""

    checkpoint: str
    """The signed checkpoint with that root and the size of the log."""
    hashes: list[str]
    """The hashes from the entry's sibling up to the root, in base64."""
    index: int
    """Its index in the log."""
    leaf: str
    """The entry, exactly as it was hashed."""
    verifier: str
    """The public key that verifies the checkpoint, as a note verifier."""


class AuditVerification(TypedDict):
    """The result of verifying the region's audit logs."""

    complete: bool
    """Whether the verification has ended. If not, it continues in the background: repeat the request."""
    logs: list[LogVerification]
    """The result for each log."""
    verified: bool
    """Whether all logs were read to their ends and are intact."""


class AuthorityRotationView(TypedDict):
    """A running rotation of the authority."""

    api_from_ms: int
    """The time from which the API has certificates of the new authority, in Unix milliseconds."""
    drop_offline: bool
    """Whether the offline authority is dropped too."""
    waiting: list[str]
    """The things that it waits for."""


class AuthorityView(TypedDict):
    """A certificate authority."""

    expires_ms: NotRequired[int | None]
    """Its expiry, in Unix milliseconds."""
    id: str
    """The beginning of the hash of its public key."""
    issues: list[str]
    """The certificates that it issues now: `link`, `api`."""
    online: bool
    """Whether the nodes have its key."""


class BackupChain(TypedDict):
    """A full backup with its increments, which restore the moments from the first to the last."""

    broken: bool
    """Whether one of its files was found missing or damaged."""
    continues: bool
    """Whether the moments between the previous chain and this one can be restored too."""
    first: int
    """The number of the full backup."""
    from_ms: int
    """The time of the full backup, in milliseconds since 1970."""
    last: int
    """The number of the last backup."""
    restorable_ms: int
    """The time from which all its moments can be restored. Earlier ones would need the chain before."""
    until_ms: int
    """The time of the last backup."""


_BackupClass = TypedDict("_BackupClass", {"class": int})


class BackupClass(_BackupClass):
    """A continuity class, with its tenants in this region."""

    name: str
    """Its name."""
    recovery_point_seconds: int
    """Writes of this many seconds may be lost at most."""
    tenants: int
    """The number of tenants."""


class Backups(TypedDict):
    """The backups of the region that answers."""

    chains: NotRequired[list[BackupChain]]
    """With `chains=true`: the newest 100 chains at the destination, newest first."""
    classes: list[BackupClass]
    """The continuity classes from which the interval follows."""
    concerns: list[str]
    """The weaknesses of the place."""
    environment: NotRequired[str | None]
    """The environment of that place, as configured. It is the cluster's."""
    every_seconds: int
    """The interval between two backups while there is something new."""
    failed: NotRequired[str | None]
    """The reason why the latest attempt failed, if it did."""
    failed_ms: NotRequired[int | None]
    """The time of that attempt, in milliseconds since 1970."""
    full_every_days: int
    """The number of days between two full backups."""
    keep_days: int
    """The number of days that can be restored."""
    last: NotRequired[LastBackup | None]
    lock_days: NotRequired[int | None]
    """The number of days for which the place's object lock keeps a file; none without a lock, or before the first
    backup.
    """
    others: NotRequired[list[RegionBackups]]
    """With `others=true`: the backups of the other regions."""
    recordings: NotRequired[RecordingBackups | None]
    region: str
    """The region."""
    requested_ms: NotRequired[int | None]
    """In the response to a request for a backup: the time that it will cover, in milliseconds since 1970."""
    signer: str
    """The public key that the region signs them with, in base64."""
    site: NotRequired[str | None]
    """The site of that place, as configured."""
    test_restores: NotRequired[TestRestores | None]
    to: NotRequired[str | None]
    """The place of the backups; none if the region is not backed up."""


class BadgeRevocation(TypedDict):
    """A badge whose holder has left, or has lost the last grant for its sites."""

    badge: str
    """The badge's id."""
    closed_ms: NotRequired[int | None]
    """The time at which the badge was closed, in Unix milliseconds."""
    delay_ms: int
    """The time for which the badge stayed open, or has so far, in milliseconds."""
    due_ms: int
    """The deadline for closing the badge, in Unix milliseconds."""
    leaver: bool
    """Whether the holder's account was disabled or closed."""
    since_ms: int
    """The time at which the authorisation ended, in Unix milliseconds."""
    user: str
    """The holder's login."""


class BiaDiff(TypedDict):
    """The differences between the analysis and the cluster."""

    differences: list[BiaDifference]
    """The first 1,000 differences."""
    total: int
    """The number of all differences."""


class BiaDifference(TypedDict):
    """A thing that only the analysis has, or only the cluster."""

    detail: str
    """The difference, in words."""
    name: str
    """The node, the table as `TENANT/TABLE`, or the service."""
    subject: str
    """`node`, `table`, `listener` or `flow`."""


class BiaFirewalls(TypedDict):
    """The firewall rules that follow from the flows."""

    nodes: dict[str, str]
    """The nftables rule set of each node, by its name."""


class BiaInUse(TypedDict):
    """The analysis that a node follows."""

    agrees: bool
    """Whether its recovery points are those of the applied analysis."""
    node: str
    """The name of the node."""
    sha256: NotRequired[str | None]
    """The SHA-256 of its file, unless the node has not reported it within a day."""


class BiaView(TypedDict):
    """The analysis that was applied last."""

    analysis: dict[str, Any]
    """The file's scope, assets, zones, flows, threats and measures."""
    applied_by: str
    """The login that applied it."""
    applied_ms: int
    """The time at which it was applied, in Unix milliseconds."""
    nodes: list[BiaInUse]
    """The analysis from which each node takes the schedule of backups and the target of replication."""
    plans: list[str]
    """The ids of the approved and valid plans that name it."""
    sha256: str
    """The SHA-256 of the file, in hexadecimal. The continuity plan names it."""
    text: str
    """The file."""


class BlockList(TypedDict):
    """The blocks of a tenant."""

    blocks: list[BlockView]
    """The blocks, by address. An address can have several."""


class BlockView(TypedDict):
    """A block that is in force."""

    address: str
    """The IP address."""
    alert: NotRequired[str | None]
    """The id of the alert that set it."""
    by: NotRequired[str | None]
    """The login of the account that set it by hand."""
    tenant: NotRequired[str | None]
    """The tenant whose list has the block."""
    until_ms: int
    """The time at which the block ends, in Unix milliseconds."""
    why: NotRequired[str | None]
    """The name of the alert's rule, or the given reason. Only the audit log has the reasons of a tenant that is
    limited to some regions.
    """


class BucketChanges(TypedDict):
    """Changes of a bucket: all are made, or none."""

    default_retention: NotRequired[BucketRetention | None]
    lifecycle: NotRequired[list[BucketRule] | None]
    """Replaces the lifecycle rules. A new one needs the right to delete recordings too."""
    longest_lock_days: NotRequired[int | None]
    """The number of days that a new retention may reach ahead; 0 removes the limit."""
    move_out_days: NotRequired[int | None]
    """The age in days at which files move to the object store of each region that has one."""
    object_lock: NotRequired[bool | None]
    """Whether versions can be locked. It needs versioning, and cannot be turned off."""
    remote_copies: NotRequired[int | None]
    """The number of other regions that must have an upload before it is acknowledged."""
    remove_default_retention: NotRequired[bool]
    """Whether new versions get no retention any more."""
    remove_move_out: NotRequired[bool]
    """Removes that age, so that the files come back to the nodes' disks."""
    versioning: NotRequired[BucketVersioning | None]


class BucketList(TypedDict):
    """The buckets that a session may see."""

    buckets: list[BucketView]
    """The buckets, by name."""
    stored_bytes: NotRequired[int | None]
    """The bytes that count towards the tenant's quota of stored bytes, if it has one and they are counted."""


class BucketRetention(TypedDict):
    """The retention of new versions that do not bring their own."""

    days: int
    """The number of days after the upload."""
    mode: RetentionMode
    """The strictness."""


class BucketRule(TypedDict):
    """A lifecycle rule. It shortens the bucket's retention period for some names; locks and holds override it."""

    abort_days: NotRequired[int | None]
    """The age at which an upload in parts is aborted."""
    disabled: NotRequired[bool]
    """Whether it is switched off."""
    expire_days: NotRequired[int | None]
    """The age at which a version is purged. With versioning, `noncurrent_days` has to be 1."""
    id: NotRequired[str]
    """The name of the rule."""
    noncurrent_days: NotRequired[int | None]
    """The time after which a version that has a successor is purged."""
    prefix: NotRequired[str]
    """The beginning of the names that it covers."""
    purge_markers: NotRequired[bool]
    """Whether delete markers that hide nothing are purged."""


class BucketView(TypedDict):
    """A bucket."""

    created_ms: int
    """The time of its creation, in Unix milliseconds."""
    default_retention: NotRequired[BucketRetention | None]
    lifecycle: NotRequired[list[BucketRule]]
    """The lifecycle rules."""
    longest_lock_days: NotRequired[int | None]
    """The number of days that a new retention may reach ahead."""
    move_out_days: NotRequired[int | None]
    """The age in days at which files move to the object store of each region that has one."""
    name: str
    """The name."""
    object_lock: bool
    """Whether versions can have a retention and a legal hold."""
    remote_copies: int
    """The number of other regions that must have an upload before it is acknowledged."""
    versioning: BucketVersioning
    """Whether earlier versions are kept."""


class CertificateView(TypedDict):
    """A certificate in use."""

    authority: str
    """The id of an online authority, or `offline`, `retired` or `foreign`."""
    expires_ms: int
    """Its expiry, in Unix milliseconds."""


class ChangeList(TypedDict):
    """Changes of a table, in the order in which they happened."""

    changes: list[ChangeView]
    """The changes. If there are none, nothing has changed in the time waited, or only what the session may not see."""
    more: bool
    """Whether the node has later changes already, which may be of this table: retry at once."""
    stale: NotRequired[bool]
    """Without `live`: true if a copy of the records may be wrong from here on, so list them again."""


class ChangePassword(TypedDict):
    """A change of one's own password."""

    current: str
    """The current password."""
    new: str
    """The new password: at least 12 characters of four classes, neither known from leaks nor an earlier one."""
    totp: NotRequired[str | None]
    """The six-digit one-time code, for users with a second factor. It is ignored if the password must be changed,
    and the session began with a second factor in the last ten minutes.
    """


class ChangeSecondFactor(TypedDict):
    """A second factor for one's own user."""

    code: str
    """A six-digit code of the new secret, as proof that the authenticator works."""
    current: str
    """The current password."""
    secret: str
    """The new secret, 20 random bytes in base32, which the authenticator has too."""
    totp: NotRequired[str | None]
    """A code of the current second factor, or a recovery code, for users who have one."""


class ChangeTicket(TypedDict):
    """Changes to a ticket; at least one."""

    comment: NotRequired[str | None]
    """A comment to add."""
    fields: NotRequired[dict[str, str | None]]
    """Fields of the other system to set; `null` removes a field."""
    link: NotRequired[str | None]
    """A link to add: a URL, or another ticket or incident."""
    retry: NotRequired[bool]
    """Whether to send the ticket again to sinks that rejected it."""
    state: NotRequired[TicketState | None]
    title: NotRequired[str | None]
    """The new title."""
    unlink: NotRequired[str | None]
    """A link to remove."""


class ChangeView(TypedDict):
    """A change of a record."""

    changed: list[str]
    """The names of the fields that were written; empty for a deletion."""
    changed_ms: int
    """The time of the change, in Unix milliseconds."""
    id: str
    """The id of the change, the same in every region. A change that is delivered again has the same id."""
    images_missing: NotRequired[bool | None]
    """With `filter` or `images=true`: whether this region cannot show the record as it was at the change. Then `old`
    and `new` are absent, the change is delivered whatever the filter, and `matches` is about `record`.
    """
    key: str
    """The record's key."""
    matches: NotRequired[bool | None]
    """With `filter`: whether the record matches after the change. If not, the consumer removes it from its set."""
    new: NotRequired[RecordView | None]
    old: NotRequired[RecordView | None]
    record: NotRequired[RecordView | None]
    region: str
    """The region that made the change."""
    restricted: NotRequired[bool | None]
    """With `restrictions=true`: present if this is no write, but the beginning (`true`) or the end of a restriction."""


class ChargeRule(TypedDict):
    """A request to activate a rule that is on trial."""

    why: NotRequired[str | None]
    """The reason, for the audit trail."""


_CheckOperation = TypedDict("_CheckOperation", {"if": NotRequired[str | None]})


class CheckOperation(_CheckOperation):
    """Checks the precondition and changes nothing."""

    if_match: NotRequired[str | None]
    if_none_match: NotRequired[str | None]
    key: str
    op: Literal["check"]
    table: str


class CheckView(TypedDict):
    """A check of a measure."""

    at_ms: NotRequired[int | None]
    """The time that the oldest part of the finding speaks for, in Unix milliseconds."""
    detail: str
    """The finding."""
    holds: str
    """The thing that it tries, or that holds if it passes."""
    kind: CheckKind
    """The way in which it finds its result."""
    name: str
    """The name of the probe, observation or condition, or the register with the topic."""
    next: NotRequired[str | None]
    """The next step, unless it has passed."""
    sample: bool
    """Whether it rests on entries of a sample company."""
    state: CheckState
    """The state."""


class ChosenLetters(TypedDict):
    """A selection of the responding node's dead letters: by id, by component, by reason code, or `all`. An empty
    selection is refused.
    """

    all: NotRequired[bool]
    """Selects all dead letters."""
    code: NotRequired[str | None]
    """Selects dead letters with this reason code."""
    component: NotRequired[str | None]
    """Selects dead letters of this component."""
    ids: NotRequired[list[str] | None]
    """The ids of the dead letters, at most 500."""
    node: str
    """The node that stores them. Other nodes refuse the request."""


class ChosenNotices(TypedDict):
    """A selection of rejected notifications."""

    keys: NotRequired[list[str] | None]
    """The keys of the notifications, at most 500; all of the sink's notifications if absent."""
    sink: str
    """The sink."""


class ClockView(TypedDict):
    """A reporting deadline of an incident."""

    aware_ms: int
    """The time at which the incident became known, in Unix milliseconds."""
    clock: ClockKind
    """The kind."""
    due_ms: int
    """The deadline, in Unix milliseconds."""
    left_ms: NotRequired[int | None]
    """The time left in milliseconds, negative if overdue or met late; `null` if met in time or stopped."""
    met_ms: NotRequired[int | None]
    """The time of the report, in Unix milliseconds."""
    reference: NotRequired[str | None]
    """The recipient's reference number."""
    state: str
    """The state: `running`, `overdue`, `met`, `met_late` or `stopped`."""
    subject: str
    """The authority, controller or tenant that the report is addressed to or is about."""


class Close(TypedDict):
    """The conclusion of an incident, whose cause and actions are appended to the post-mortem. Give both, or neither
    if a post-mortem was written before.
    """

    actions: NotRequired[str | None]
    """The actions that were taken."""
    cause: NotRequired[str | None]
    """The cause of the incident."""
    verdict: NotRequired[IncidentVerdict | None]


class ClusterMetrics(TypedDict):
    """The metrics of all nodes over time, as the responding node has sampled them since its start."""

    nodes: list[NodeMetrics]
    """The nodes."""
    times_ms: list[int]
    """The end of each interval, in Unix milliseconds, oldest first."""


class ClusterStatus(TypedDict):
    """The status of the cluster, as seen by this node."""

    change: NotRequired[str | None]
    """The title of the change of the topology that is in progress, if any."""
    cluster: str
    """The cluster's name."""
    duties: list[DutyStatus]
    """The holders of this region's leased tasks: each task runs on one node at a time."""
    environment: NotRequired[str | None]
    """The cluster's environment: `development`, `qa`, `staging` or `production`. Earlier releases do not state it."""
    groups: list[GroupStatus]
    """The Raft groups of this node's region; the control group's name is `control`."""
    links: list[LinkStatus]
    """The replication links from other regions, one for each region and group."""
    node: str
    """This node's name."""
    nodes: list[NodeStatus]
    """All nodes of the cluster."""
    region: str
    """The region's name."""
    region_links: list[RegionLink]
    """The replication between all regions, one link for each direction."""
    stuck: list[Stuck]
    """The faults and delays that were found, with their reasons; empty if all is well."""
    version: str
    """This node's version."""


class ClusterUsage(TypedDict):
    """The sizes of tenants, and their slow requests."""

    silent: list[str]
    """The nodes that did not respond."""
    slow: list[SlowRequest]
    """The last 100 requests for the data of tenants that took 250 ms or more, newest first. A node forgets its own
    when it restarts.
    """
    tenants: list[TenantSize]
    """The 100 tenants with the largest tables, largest first."""


class Comment(TypedDict):
    """A comment on an incident, or its post-mortem."""

    text: str
    """The text."""


class Comparison(TypedDict):
    """The records that a transaction writes, compared with their state before it. Null and no value are the same."""

    changed: int
    """The number of records that are deleted, or get another value."""
    created: list[int]
    """The indexes of the operations that create their record."""
    erased: NotRequired[list[int]]
    """Those of them that have the key of an erased record, or a value that identifies an erased person."""
    lost: dict[str, dict[str, int]]
    """The number of values that are removed or reset because their operation has no value for them, by table and
    field.
    """
    same: int
    """The number of records that keep all their values."""
    uncompared: int
    """The number of existing records that were not compared, because the session may not read all fields that their
    operation writes, or because the response is that of a repeated request.
    """


class ComponentStatus(TypedDict):
    """A component of the pipeline."""

    buffered_bytes: int
    """The size of the queued events in memory or on disk, in bytes."""
    buffered_events: int
    """The number of events queued for it."""
    counts: dict[str, int]
    """Counters since the start of the node: received, sent, left out, dropped, dead-lettered, retries, restarts."""
    is_running: bool
    """Whether its tasks are running. A component is restarted when one of its tasks ends."""
    name: str
    """Its name in the topology."""
    own: dict[str, int]
    """Counters specific to a source: connections, files, events lost before they could be read."""


class ConceptView(TypedDict):
    """The access policy of a tenant."""

    apart: NotRequired[list[list[str]]]
    """Sets of roles. Nobody may hold two of a set."""
    deputies: NotRequired[list[Deputy]]
    """People who act for others for a while."""
    groups: NotRequired[dict[str, AccessGroup]]
    """Groups, by name. People get their roles by a request only."""
    needs: NotRequired[list[str]]
    """Attestations that everybody who gets access must have; `identity` by default."""
    offices: NotRequired[Offices]
    """The holders of the offices that approve requests."""
    roles: NotRequired[dict[str, CustomRole]]
    """Custom roles, by name."""
    version: NotRequired[int]
    """The number of the last change. A change must name the one that it was made for."""


class Concerned(TypedDict):
    """An entity and the number of events that involve it."""

    entity: str
    """The entity's kind and name, such as `user:ann`."""
    events: int
    """The number of events."""


class ConflictList(TypedDict):
    """A page of a tenant's concurrent overwrites."""

    conflicts: list[ConflictView]
    """The overwrites, newest first."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""


class ConflictView(TypedDict):
    """A concurrent overwrite: regions changed the same field at once, and one value lost."""

    field: NotRequired[str | None]
    """The field's name; `null` if the conflict was between a deletion and a change of the record."""
    key: str
    """The record's key."""
    lost: Any
    """The value that lost."""
    lost_ms: int
    """The time at which the losing value was written, in Unix milliseconds."""
    lost_region: str
    """The region that wrote the losing value."""
    table: str
    """The table's name."""
    won: Any
    """The value that won."""
    won_ms: int
    """The time at which the winning value was written, in Unix milliseconds."""
    won_region: str
    """The region that wrote the winning value."""


class Convergence(TypedDict):
    """Hashes for comparing the data of regions."""

    lacking: NotRequired[list[str]]
    """The reasons why the region is not known to have all files of its recordings."""
    partitions: list[PartitionHash]
    """The partitions that contain data, by number."""
    region: str
    """The region that responded."""
    replicas: NotRequired[ReplicaComparison | None]


class UserView(TypedDict):
    """A user."""

    disabled: bool
    """Whether the user is disabled, and can not log in."""
    email: NotRequired[str | None]
    """The address for notifications about access."""
    etag: NotRequired[str]
    """The tag of this version, for `If-Match` of a change."""
    grants: list[Grant]
    """The roles of the user."""
    group_roles: NotRequired[list[str]]
    """The roles that the account has as a member of groups."""
    left: bool
    """Whether the person has left, so that the account has ended permanently."""
    login: str
    """The login, unique in the cluster."""
    mfa: bool
    """Whether logins need a one-time code or a passkey."""
    password_expires_ms: NotRequired[int | None]
    """The time at which the password expires, in Unix milliseconds. After it, the password opens only its own
    change.
    """
    person: str
    """The person's name."""
    sso_name: NotRequired[str | None]
    """The person's name at the tenant's identity provider."""
    tenant: NotRequired[str | None]
    """The name of the user's tenant; `null` for the platform."""
    withheld: NotRequired[list[str]]
    """The roles that do not count now, each with the reason."""


class CreatedUser(UserView):
    """A newly created user."""

    totp_uri: NotRequired[str | None]
    """The `otpauth://` URI for enrolling the second factor, for users that need one. It is shown only here."""


class CustomRole(TypedDict):
    """A role with some of the actions of another one."""

    actions: NotRequired[list[str] | None]
    """The actions, such as `record.read`; all of the role if absent."""
    like: Literal[
        "platform-admin",
        "tenant-admin",
        "agent",
        "reader",
        "soc",
        "auditor",
        "provisioner",
        "firewall",
        "bucket-admin",
        "custodian",
    ]
    """The user's role."""


class CutPosition(TypedDict):
    """The last change of a fenced region that reached another one, in one partition."""

    incarnation: int
    """The incarnation of the region that made the change."""
    partition: int
    """The number of the partition."""
    sequence: int
    """The number of the change."""


class DeadLetterList(TypedDict):
    """A page of the responding node's dead letters."""

    letters: list[DeadLetterView]
    """The dead letters, oldest first."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    node: str
    """The node."""
    note: NotRequired[str | None]
    """The reason why the filter may match nothing, such as a name that does not exist."""
    total: int
    """The number of dead letters on all pages."""
    unreadable: int
    """The number of stored lines that cannot be read."""


class DeadLetterView(TypedDict):
    """An event that a component could not process. Its content can only be read on the node itself."""

    at_ms: int
    """The time at which processing failed, in Unix milliseconds."""
    code: str
    """The reason code."""
    component: str
    """The component that could not process it."""
    id: str
    """Its id on the node, such as `3-17`."""
    is_sample: bool
    """Whether only the beginning of the event is stored. Such an event cannot be replayed."""
    reason: str
    """The reason."""
    received_ms: NotRequired[int | None]
    """The time at which the event was received, in Unix milliseconds; `null` if it cannot be read."""
    size_bytes: int
    """The size of the stored part of the event, in bytes."""
    tenant: NotRequired[str | None]
    """The tenant that owns the event, if its source gives one."""


_DeleteOperation = TypedDict("_DeleteOperation", {"if": NotRequired[str | None]})


class DeleteOperation(_DeleteOperation):
    """Deletes the record."""

    if_match: NotRequired[str | None]
    key: str
    op: Literal["delete"]
    table: str


class DeliveryList(TypedDict):
    """A page of deliveries, by tenant and day."""

    deliveries: list[DeliveryView]
    """The deliveries."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, if there may be one."""
    note: NotRequired[str | None]
    """The reason why the filter may match nothing, such as a name that does not exist."""


class DeliveryView(TypedDict):
    """The data of one tenant that went to one recipient on one day, in one way."""

    bytes: NotRequired[int | None]
    """Their size in bytes, before compression in transit."""
    categories: list[str]
    """The categories of the data. Backups are encrypted, and have none."""
    day: str
    """The day in UTC, such as `2027-01-31`."""
    masked: int
    """The number of those in which a card, account or insurance number was masked."""
    purpose: NotRequired[str | None]
    """The purpose for which the recipient was registered."""
    recipient: NotRequired[str | None]
    """The recipient; none if the sink, export or backup named none."""
    records: NotRequired[int | None]
    """The number of records, events or backups. A tenant gets none for backups, which have the data of all tenants."""
    refused: int
    """The number of further events that were kept from a sink, and of refused exports."""
    tenant: str
    """The tenant."""
    way: str
    """The way: `export`, `sink:NAME` or `backup:REGION`."""


class Deputy(TypedDict):
    """Somebody who acts for another person."""

    deputy: str
    """The login of the deputy."""
    from_ms: NotRequired[int | None]
    """The first moment; since ever if absent."""
    of: str
    """The login of the person who is away."""
    until_ms: NotRequired[int | None]
    """The end; open if absent."""


class DetectionStatus(TypedDict):
    """The status of detection in this region. Any node answers; each shard runs on one of them."""

    node: str
    """The node that responded."""
    region: str
    """The region."""
    rules: KnownRules
    """The rules that this node has loaded."""
    shards: list[ShardStatus]
    """All shards of the detector."""
    tenants: list[TenantLimits]
    """The limits of tenants' rules: an entry for each configured tenant, then one for all others. Empty if only the
    platform has rules.
    """


class DrillAccess(TypedDict):
    """Access to the tenant in which drills write."""

    expires_ms: int
    """The time at which the secret expires, in Unix milliseconds."""
    group: str
    """The Raft group that has the tenant in the responding node's region."""
    secret: str
    """The secret of its service account. It works from the caller's address only, and ends all earlier ones."""
    table: str
    """Its table, which has the text field `value`."""
    tenant: str
    """The name of the tenant."""


class DrillList(TypedDict):
    """The latest drill of each scenario."""

    drills: list[DrillView]
    """The drills, by scenario."""
    untried: list[str]
    """The disruptions that no drill has tried."""


class DrillReport(TypedDict):
    """The result of a drill. Its measurements are the worst of its runs."""

    asset: str
    """The asset whose targets were tested."""
    at_ms: int
    """The time of the drill, in Unix milliseconds."""
    build: str
    """The version of the program that was tested."""
    disruption: str
    """The disruption, such as `region_destroyed`."""
    is_short: bool
    """Whether the short phases were used."""
    lost_writes: int
    """The number of acknowledged writes that were lost."""
    passed: bool
    """Whether there was such a run, and each met the drill's own targets and checks."""
    program: NotRequired[str | None]
    """The SHA-256 of the program, as that tester has signed it."""
    rpo_ms: int
    """The time in which acknowledged writes were lost, in milliseconds."""
    rto_ms: int
    """The recovery time, in milliseconds."""
    runs: int
    """The number of runs in which the fault had an effect."""
    scenario: str
    """The name of the scenario, such as `region-kill`."""
    sha256: str
    """The SHA-256 of the report, in hexadecimal."""
    tester: NotRequired[str | None]
    """The registered tester that has signed the report."""


class DrillView(TypedDict):
    """A drill beside its targets."""

    is_met: bool
    """Whether the drill has passed, and its measurements meet these targets."""
    report: DrillReport
    """The result."""
    rpo_target_ms: NotRequired[int | None]
    """The recovery point objective of the applied analysis in milliseconds, unless that lacks the asset."""
    rto_target_ms: NotRequired[int | None]
    """The recovery time objective of the applied analysis in milliseconds, unless that lacks the asset."""


class DroppedTable(TypedDict):
    """A dropped table."""

    bucket: NotRequired[bool]
    """Whether it is a bucket of recordings."""
    dropped_ms: int
    """The time at which it was dropped, in Unix milliseconds."""
    name: str
    """The name that it had."""


class Duplicate(TypedDict):
    """Records with the same values."""

    fields: dict[str, Any]
    """Values by field name."""
    keys: list[str]
    """The keys of the records."""
    more: bool
    """Whether more records have these values than are listed."""


class DuplicateList(TypedDict):
    """A list of duplicates."""

    duplicates: list[Duplicate]
    """The values that several records have, in their order."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""


class DurabilityView(TypedDict):
    """The durability of a session's writes in other regions."""

    durable_in: list[str]
    """The other regions in which all writes that the token covers are durable."""
    pending_in: list[str]
    """The other regions that may store the tenant's data and have not confirmed yet."""


class DutyStatus(TypedDict):
    """A leased task: work that one node of the region does at a time."""

    duty: str
    """The task's name: `detect/0`, `desk`, `sink/webhook`, …."""
    epoch: int
    """The lease's epoch, which increases each time a node acquires the task."""
    node: str
    """The node that holds the lease."""


class Endpoints(TypedDict):
    """The API addresses of the cluster."""

    cluster: str
    """The cluster's name."""
    region: str
    """The region that answered this request."""
    regions: list[RegionEndpoints]
    """The regions, by id."""


class EnrolledPasskey(TypedDict):
    """A newly enrolled passkey."""

    passkey: PasskeyView
    """The passkey."""
    recovery_codes: list[str]
    """Recovery codes, if the account had none. They are shown only here."""


class EntityEdge(TypedDict):
    """A connection of two entities."""

    alerts: int
    """The number of alerts that involve both."""
    one: str
    """The first entity: kind and name, such as `user:ann`."""
    other: str
    """The second entity."""


class EntityGraph(TypedDict):
    """The entities of an incident. Two entities are connected if an alert involves both."""

    edges: list[EntityEdge]
    """The connections, those with the most alerts first."""
    entities: list[EntityView]
    """The entities, those with the most alerts first; kinds that occur in nearly every event come last."""
    left_out: int
    """The number of entities and connections that were omitted because of the size limit."""


class EntityView(TypedDict):
    """An entity that an incident involves."""

    alerts: int
    """The number of the incident's alerts that involve it."""
    events: int
    """The least number of events that involve it; several rules may have seen different events."""
    kind: str
    """The kind: `user`, `address`, `session`, `host`, `tenant`, `node`, `region`, `badge` or `number`."""
    name: str
    """The name."""
    risk: int
    """The risk over all recent incidents, muted ones included; computed for the first 32 entities only, otherwise 0."""


class ErasedRecordings(TypedDict):
    """The recordings that an erasure has found. All numbers are zero if there were none."""

    erased: int
    """The number of erased versions."""
    more: bool
    """Whether more versions match than one erasure takes. Another one follows."""
    retained: int
    """The number of versions that locks have kept. Each is erased once its lock has ended."""
    retained_versions: list[RetainedVersion]
    """The first 1,000 of those, for users of the tenant."""
    unreached_regions: list[str]
    """The regions that could not be searched, and may have further versions. Those follow once they are back."""


class ErasedRegion(TypedDict):
    """The progress of an erasure in a region."""

    audit_values: NotRequired[int | None]
    """The number of old and new values that the node which finished has removed from the audit log."""
    backups_until_ms: NotRequired[int | None]
    """The time after which no backup of the region has the data any more, in Unix milliseconds."""
    erased_ms: NotRequired[int | None]
    """The time at which nothing was left there, in Unix milliseconds."""
    keys_destroyed_ms: NotRequired[int | None]
    """The time at which the last node of the region had destroyed the keys that opened the data, in Unix
    milliseconds. None while one has not, or is not encrypted. Removed nodes count too.
    """
    region: str
    """The region."""


class ErasedTable(TypedDict):
    """A table in which records are erased. It may have been dropped since."""

    copies: list[str]
    """The tables that were copied or restored from it, or it from them, and may still have the records."""
    ids: list[int]
    """Its id, that of the table which it was restored from, and so on."""
    name: str
    """Its name, under which `keys` has the records."""


class ErasureList(TypedDict):
    """A list of erasures."""

    erasures: list[ErasureView]
    """The erasures, newest first."""
    places: NotRequired[list[ErasurePlace]]
    """Every place where a tenant's data can be, and what the erasure of a person does there."""


class ErasurePlace(TypedDict):
    """The effect of erasures on one place."""

    detail: str
    """The way in which it is removed, or the reason why it stays."""
    erased: bool
    """Whether the person's data is removed from it."""
    place: str
    """The place, such as `versions`."""


class ErasureView(TypedDict):
    """An erasure: a report of what was removed where, and the certificate when it has ended."""

    absent: NotRequired[list[str]]
    """The named records that did not exist, as `TABLE/KEY`, for users of the tenant. Any earlier values are erased."""
    backups_until_ms: NotRequired[int | None]
    """The time after which no backup has the data any more, in Unix milliseconds. Known when all regions are done;
    none if there are no backups.
    """
    begins_ms: int
    """The time at which the data begins to leave, in Unix milliseconds. A deleted tenant can be restored until then."""
    continues: NotRequired[int | None]
    """The erasure that this one continues, after a lock has ended or its search has found more."""
    deleted: bool
    """Whether the records are deleted. What they leave follows."""
    ended_ms: NotRequired[int | None]
    """The time at which all regions had removed the data, in Unix milliseconds. Its keys are destroyed afterwards."""
    id: int
    """The number."""
    keys: NotRequired[dict[str, list[str]]]
    """The keys of the records by table, and the ids of the erased rows by bucket, for users of the tenant."""
    pending_regions: NotRequired[list[str]]
    """In the response to a request to erase records: the regions that may still show them, and erase them later."""
    recordings: NotRequired[ErasedRecordings | None]
    records: int
    """The number of records that were named."""
    regions: list[ErasedRegion]
    """The regions that have to erase it."""
    request: NotRequired[str | None]
    """The reference of the data subject's request, for users of the tenant."""
    requested_ms: int
    """The time of the request, in Unix milliseconds."""
    tables: NotRequired[list[ErasedTable]]
    """The tables of these records, for users of the tenant."""
    tenant: str
    """The tenant."""
    undestroyed_nodes: NotRequired[list[str]]
    """The removed nodes whose disks may still have the data, and whose keys are not known to be destroyed."""
    verification: NotRequired[VerificationView | None]
    whole: bool
    """Whether everything of the tenant is erased."""


class EscalationList(TypedDict):
    """The escalations of incidents."""

    escalations: list[EscalationView]
    """The escalations: stopped ones last, otherwise the most recent first."""


class EscalationView(TypedDict):
    """The state of the escalation of one incident."""

    acknowledge_by_ms: NotRequired[int | None]
    """The deadline for an acknowledgement, after which the next step begins, in Unix milliseconds."""
    begun_ms: int
    """The time of the first notification, in Unix milliseconds."""
    incident: str
    """The incident's id."""
    policy: NotRequired[str | None]
    """The name of the policy that applies."""
    round: NotRequired[int | None]
    """The current round through the policy's steps, starting at 1."""
    sent: int
    """The total number of notifications sent."""
    standing: str
    """The state: `running`, `quiet` while notifications are muted, `exhausted` after the last step without a
    response, `no_policy`, or `stopped`.
    """
    step: NotRequired[int | None]
    """The current step, starting at 1."""
    stopped_by: NotRequired[str | None]
    """The reason for stopping: `acknowledged`, `ended` or `merged`."""
    told: list[str]
    """The recipients notified in that step."""


class EventExplanation(TypedDict):
    """An event of an alert, with the reasons why it matches."""

    matches: list[RuleMatch]
    """The matching rules among those that the alert's rule consists of, as the responding node has loaded them now."""
    raw: str
    """The event as it was received."""


class EventHunt(TypedDict):
    """A hunt: detection rules that run over stored events."""

    from_ms: NotRequired[int | None]
    """The start of the time span, as for a search. An alert is found if its last event is in the span."""
    only: NotRequired[list[str]]
    """The ids or names of the rules whose alerts to return, including rules in shadow mode. If empty, returns the
    alerts of all rules that are not in shadow mode.
    """
    pipelines: NotRequired[list[str]]
    """The processing pipelines for `rules`, applied in order: `ocsf`, which is built in, or a pipeline as YAML."""
    rules: NotRequired[str | None]
    """Sigma rules as YAML; the rules of the responding node if absent."""
    tenant: NotRequired[str | None]
    """The tenant whose events to use, as for a search."""
    to_ms: NotRequired[int | None]
    """The end of the time span, as for a search."""
    wait_ms: NotRequired[int | None]
    """The time to wait for the result, as for a search."""


class EventSearch(TypedDict):
    """A search of stored events. Give either `query` or `sql`."""

    dialect: NotRequired[SqlDialect | None]
    from_ms: NotRequired[int | None]
    """The time of the first events to search, in Unix milliseconds; a day before `to_ms` if absent."""
    interval_ms: NotRequired[int | None]
    """Counts the events that match `query` in intervals of this length instead of returning them. The rows have the
    `start_ms` and the `count` of each interval with events, oldest first.
    """
    limit: NotRequired[int | None]
    """The highest number of rows to return: 1 to 10000, default 1000."""
    query: NotRequired[str | None]
    """Search terms such as `user:ann severity>=3 "session opened"`. Returns the newest matching events."""
    sql: NotRequired[str | None]
    """A SELECT statement over the table `events`."""
    tenant: NotRequired[str | None]
    """The tenant whose events to search; the session's own if absent. Only the platform's SOC may name another one,
    or `*` for all; each tenant sees the search in its audit log.
    """
    to_ms: NotRequired[int | None]
    """The exclusive end of the searched time span, in Unix milliseconds; now if absent."""
    wait_ms: NotRequired[int | None]
    """The time to wait for the result, in milliseconds: at most 20000, default 5000. After that, the response refers
    to a job.
    """


class FieldMatch(TypedDict):
    """The tests of a rule on one field of an event."""

    field: str
    """The field's name."""
    holds: bool
    """Whether the field passes."""
    selection: str
    """The name of the selection."""
    tests: list[str]
    """The tests that decided this."""
    values: list[str]
    """The field's values in the event."""


class FieldSpec(TypedDict):
    """A field of a table. All members after `merge` are rules for what clients write; stored values are never
    refused.
    """

    default: NotRequired[Any]
    """The value that new records get if they do not name the field."""
    enum: NotRequired[list[Any]]
    """The only values; any if empty."""
    kind: Literal["bool", "int", "float", "text", "bytes", "time", "date", "decimal", "list", "map"]
    """How values are written in JSON: - `bool`: true or false; - `int`: a whole number of 64 bits, or its text; -
    `float`: a number; - `text`: a string; - `bytes`: base64 (RFC 4648, section 4); - `time`: RFC 3339 such as
    `2026-12-18T01:00:00Z`, or milliseconds since 1970 UTC; - `date`: a day such as `2026-12-18`; - `decimal`: a
    string such as `12.50`, with at most 20 digits before the point and 18 after it; - `list` and `map`: an array
    or an object, with any content.
    """
    max_length: NotRequired[int | None]
    """The greatest number of them."""
    maximum: NotRequired[Any]
    """The largest value."""
    merge: NotRequired[Literal["lww", "counter", "max", "min"]]
    """How concurrent writes of several regions merge: `lww` the later one, `counter` the sum of all increments (only
    `int`), `max` and `min` the extreme (only `int`, `float`, `decimal`, `time` and `date`).
    """
    min_length: NotRequired[int | None]
    """The least number of characters of a text, of bytes, of items of a list or of members of a map."""
    minimum: NotRequired[Any]
    """The smallest value. A counter can have 0, and then never falls below it."""
    name: str
    """The name, unique in the table."""
    pattern: NotRequired[str | None]
    """A regular expression that a whole text must match."""
    references: NotRequired[str | None]
    """The table whose records the field names by their keys, or the bucket whose recordings it names. A recording
    need not exist.
    """
    required: NotRequired[bool]
    """Whether a record needs a value."""


class Grant(TypedDict):
    """A role held by a user, optionally restricted to tables and, in each, to fields."""

    role: Literal[
        "platform-admin",
        "tenant-admin",
        "agent",
        "reader",
        "soc",
        "auditor",
        "provisioner",
        "firewall",
        "bucket-admin",
        "custodian",
    ]
    """The user's role."""
    tables: NotRequired[dict[str, list[str] | None] | None]
    """The permitted tables by name, each with the names of its permitted fields or `null` for all of them. If
    absent, the role covers all tables of the user's tenant.
    """


class GroupStatus(TypedDict):
    """A Raft group, as seen by this node."""

    applied: int
    """The highest log index applied here."""
    committed: int
    """The highest log index known to be committed."""
    group: str
    """The name: `0`, `1`, … or `control`."""
    leader: NotRequired[str | None]
    """The name of the leader's node, if known."""
    learners: NotRequired[list[str]]
    """The names of the nodes that follow the group without a vote."""
    role: str
    """The role of this node: `leader`, `follower`, `candidate`, `learner` or `stopped`. It is `none` if the node
    does not hold the group; the other members are then those of a node that does.
    """
    term: int
    """The Raft term."""
    voters: list[str]
    """The names of the voting nodes."""


class HealingView(TypedDict):
    """The settings and the state of healing."""

    dead_after_ms: int
    """The time without a response after which a node counts as dead."""
    enabled: bool
    """Whether it is on."""
    waiting: list[str]
    """The faults that it does not mend now, each with the reason."""


class Health(TypedDict):
    """The health or readiness of this node."""

    clock: NotRequired[str | None]
    """The fault of this node's clock, if it deviates from the other nodes' clocks. The node uses their time
    meanwhile.
    """
    node: str
    """The node's name."""
    region: str
    """The region's name."""
    status: str
    """Always `ok`."""


class HeldRole(TypedDict):
    """A role that an account was given."""

    access: NotRequired[int | None]
    """The number of the access that grants it; `null` if it was assigned directly."""
    role: str
    """The name of the role or of the custom role."""
    tables: NotRequired[list[str] | None]
    """The tables, such as `invoices`, or `contacts:name,city` for some of the fields; `null` for all."""
    withheld: NotRequired[str | None]
    """The reason why it does not count now."""


class Inbox(TypedDict):
    """The things that wait for the caller."""

    items: list[InboxItem]
    """The items: first those that need only a signature, and then by their deadline. At most 500."""


class InboxItem(TypedDict):
    """Something that the caller can do now."""

    due_ms: int
    """The deadline, in Unix milliseconds."""
    kind: str
    """The kind of deadline, as in the status."""
    next: NotRequired[str | None]
    """The command that does it. Words in capitals stand for what a person must supply."""
    signature: NotRequired[InboxSignature | None]
    text: str
    """The work, with its deadline."""


class InboxSignature(TypedDict):
    """The thing that is to be signed."""

    act: InboxAct
    """The act."""
    id: str
    """The id of the policy or site, the number of the request, grant or proposal, or the name of the log."""
    region: NotRequired[str | None]
    """The region of a log."""


class IncidentList(TypedDict):
    """A page of incidents."""

    incidents: list[IncidentSummary]
    """The incidents in the requested order, without their events."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    note: NotRequired[str | None]
    """The reason why the filter may match nothing, such as a name that does not exist."""
    total: int
    """The number of rows on all pages."""


class IncidentNote(TypedDict):
    """An entry in the history of an incident."""

    act: str
    """The action: `opened`, `acknowledged`, `assigned`, `commented`, `merged`, `closed`, …."""
    actor: str
    """The login of the user, or `detector` for automatic changes."""
    id: str
    """The id of the change, for undoing it."""
    outcome: NotRequired[str | None]
    """The outcome of a notification (`notified`): `waits` until a sink answers, then `taken`, `refused` or
    `withdrawn`.
    """
    reopened: bool
    """Whether the change reopened the incident."""
    text: str
    """The comment, or the parameters of the action."""
    time_ms: int
    """The time, in Unix milliseconds."""
    void: NotRequired[str | None]
    """The reason why the change has no effect, if it has none."""
    why: NotRequired[str | None]
    """The reason, if one was given."""


class IncidentSummary(TypedDict):
    """A summary of an incident."""

    about: list[About]
    """A summary of the entities involved, for all incidents that the row stands for."""
    acknowledged_by: NotRequired[str | None]
    """The login of the user who acknowledged it; `null` if it is not acknowledged."""
    alert_count: int
    """The number of its alerts."""
    alike: list[str]
    """The ids of the other incidents that this row stands for, at most 500, if `alike` was requested."""
    assignee: NotRequired[str | None]
    """The login of the assignee."""
    closed_ms: NotRequired[int | None]
    """The time at which it was closed, in Unix milliseconds."""
    due_ms: NotRequired[int | None]
    """The earliest open reporting deadline, in Unix milliseconds; `null` if there is none."""
    first_ms: int
    """The time of its first event, in Unix milliseconds."""
    id: str
    """The incident's id."""
    last_ms: int
    """The time of its last event, in Unix milliseconds."""
    merged_into: NotRequired[str | None]
    """The incident into which it was merged."""
    opened_ms: int
    """The time at which it was opened, in Unix milliseconds."""
    priority: Priority
    """The priority."""
    quiet_until_ms: NotRequired[int | None]
    """The time until which its notifications are muted, in Unix milliseconds; `null` if they are not."""
    risk: int
    """The risk in points, which decreases with time."""
    severity: Severity
    """The severity."""
    status: IncidentStatus
    """The status."""
    tenant: NotRequired[str | None]
    """The tenant that the incident concerns."""
    title: str
    """The title."""
    updated_ms: int
    """The time of the last entry in its history, in Unix milliseconds."""
    widened_ms: NotRequired[int]
    """The last time at which it was opened or reopened, or got a new entity, in Unix milliseconds."""


class IncidentView(IncidentSummary):
    """An incident with its details."""

    absorbed: list[str]
    """The ids of incidents that were merged into this one."""
    alerts: list[AlertView]
    """The alerts, oldest first."""
    attack: AttackView
    """The MITRE ATT&CK tactics and techniques."""
    blocks: NotRequired[list[BlockView]]
    """The blocks of its addresses that are in force."""
    clocks: list[ClockView]
    """The legal and contractual reporting deadlines."""
    concerned: list[Concerned]
    """All stored entities with the least number of events for each, including those that the graph omits."""
    etag: Etag
    """The version for `If-Match`, also sent as `ETag`."""
    events: list[Any]
    """The normalised (OCSF) events, oldest first. The number is limited."""
    graph: EntityGraph
    """The entities involved and their connections."""
    history: list[IncidentNote]
    """The history of actions and comments, oldest first."""
    post_mortem: NotRequired[str | None]
    """The post-mortem: what happened, why, and what prevents it from happening again."""
    priority_set: NotRequired[Priority | None]
    related: list[RelatedIncident]
    """At most ten other incidents of the same tenant that involve the same user, address, session or badge,
    including closed ones, most recent first.
    """
    risk_parts: RiskView
    """The components of the risk."""
    rules: list[RuleNote]
    """The rules that raised the alerts."""
    severity_set: NotRequired[Severity | None]


class IncidentsRevision(TypedDict):
    """The revision of all incidents on the responding node."""

    revision: str
    """An opaque value that changes when an incident opens or its history grows."""


class IndexView(TypedDict):
    """An index of a table."""

    fields: list[str]
    """The names of its fields, the most significant first."""
    ready: bool
    """Whether all records of this region are in it."""
    unique: bool
    """Whether its values are unique."""


class Ingested(TypedDict):
    """The result of sending events. They are stored durably and will be evaluated."""

    accepted: int
    """The number of events in the request."""
    repeated: int
    """The number of them that had been received before. They are stored only once."""


class InvitationView(TypedDict):
    """The permission for one node to join."""

    expires_ms: int
    """The time at which it expires, in Unix milliseconds."""
    name: str
    """The name of the node."""
    plan: NotRequired[TopologyPlan | None]
    region: str
    """The name of its region."""
    token: NotRequired[str | None]
    """The token. It is shown only once."""


class JobList(TypedDict):
    """The jobs that the session may see."""

    jobs: list[JobView]
    """The jobs, without their rows."""


class JobView(TypedDict):
    """A search or hunt."""

    began_ms: int
    """The start time, in Unix milliseconds."""
    broken: dict[str, str]
    """The damaged files that were skipped, with the reasons. If there are any, the result may be incomplete."""
    columns: list[str]
    """The column names of the rows, in order."""
    dialect: NotRequired[SqlDialect | None]
    files_done: int
    """The number of files processed."""
    files_total: int
    """The number of files to process."""
    id: str
    """The job's id, for `/v1/events/jobs/{id}`."""
    kind: str
    """The kind: `search` or `hunt`."""
    next: NotRequired[int | None]
    """The position of the next rows, for `after`; `null` at the end."""
    notes: list[str]
    """Hints about the result: what was excluded and why, and which events were searched if nothing was found."""
    problem: NotRequired[str | None]
    """The reason for a failure."""
    question: str
    """The query or the rules."""
    rows: list[Any]
    """The rows of a search or the alerts of a hunt, from the requested position on."""
    rows_matched: int
    """The number of events or alerts found so far."""
    rows_read: int
    """The number of events read."""
    state: JobState
    """The state."""
    tenant: str
    """The tenant whose events are searched; `*` for all."""
    truncated: bool
    """Whether the result was cut off at its size limit."""


class JoinRequest(TypedDict):
    """The request of a new node."""

    api: str
    """The address at which clients reach it."""
    api_request: str
    """The signing request for the key of its API, as PEM."""
    feature_version: NotRequired[int | None]
    """The newest feature version of its program, which must not be older than the server's. The default is 4."""
    link: str
    """The address at which other nodes reach it."""
    link_request: str
    """The signing request for the key of its links (ECDSA P-256), as PEM. Only this key may repeat the request."""
    metrics: str
    """The address of its metrics."""
    names: NotRequired[list[str]]
    """Further hosts for the certificate of its API, at most 16."""
    token: str
    """The whole text of the token."""


class JoinResponse(TypedDict):
    """All that a new node needs to start."""

    api_certificate: str
    """The certificate of its API, as PEM."""
    archive: NotRequired[str]
    """The section `[archive]` of the responding node, so that the new one keeps events as long."""
    audit_key: NotRequired[str | None]
    """The audit key of its region; none if the node founds the region, and generates one."""
    authorities: list[str]
    """The certificates of the cluster's authorities, as PEM."""
    cluster: str
    """The text of `cluster.toml`, with the present incarnation of each region."""
    id: int
    """The node's id."""
    link_certificate: str
    """The certificate of its links, as PEM."""
    name: str
    """The node's name."""
    region: str
    """The name of its region."""
    topology: str
    """The topology in the nodes' own encoding, in hexadecimal."""


class KnownRules(TypedDict):
    """The set of rules that a node has loaded."""

    correlations: int
    """The number of correlations."""
    is_foretold: bool
    """Whether the expected alert rates of the rules are known. A backtest computes them when rules change while the
    node runs.
    """
    rules: int
    """The number of rules on single events."""
    set: str
    """A hash of everything in the rules that alerts depend on."""


class LastBackup(TypedDict):
    """A backup that was made."""

    bytes: int
    """The size of its files."""
    full_ms: int
    """The time of the last full backup."""
    moment_ms: int
    """The time whose state it has, in milliseconds since 1970."""
    number: int
    """Its number."""


class LegalHold(TypedDict):
    """A legal hold."""

    reason: NotRequired[str | None]
    """The reason, such as a file number; none ends the hold."""
    tenant: str
    """The tenant."""


class LettersDone(TypedDict):
    """The result of an operation on dead letters."""

    count: int
    """The number of dead letters affected."""
    stay: int
    """The number of dead letters that were left because only a sample of the event is stored."""


class LinkStatus(TypedDict):
    """The replication of a group from another region."""

    behind: NotRequired[int | None]
    """The number of changes not yet received from the other region; `null` while it does not respond."""
    exposed_ms: int
    """The age of the oldest change of this region that the other region has not made durable, in milliseconds; 0 if
    none. A recording counts until its bytes are there too.
    """
    group: str
    """The group."""
    lag_ms: NotRequired[int | None]
    """Reserved for the age of the oldest change not yet received, in milliseconds; currently always `null`."""
    region: str
    """The other region's name."""
    state: str
    """The state: `live`, `lagging`, `needs_snapshot`, `bootstrapping`, `clock_quarantine` or `fenced`."""


class ListedNode(TypedDict):
    """A node for clients."""

    name: str
    """The name."""
    region: str
    """The name of its region."""
    url: str
    """Its base URL."""


class Listen(TypedDict):
    """The requests by which one session has read a version, from one address and in one way and region."""

    account: str
    """The login of the user, or the name of the service account."""
    address: NotRequired[str | None]
    """The client's address."""
    bytes: int
    """The number of bytes that were requested. A client that disconnects receives fewer."""
    first_ms: int
    """The time of the first request, in Unix milliseconds."""
    last_ms: int
    """The time of the last request, in Unix milliseconds."""
    region: str
    """The region that served it."""
    requests: int
    """The number of requests."""
    session: NotRequired[str | None]
    """The id of the session, or of the service account's secret."""
    via: NotRequired[str | None]
    """The way: `player`, `api`, `s3`, `link` (presigned) or `copy`; none if the entry's values are gone."""


class ListenList(TypedDict):
    """The listens to a version."""

    id: str
    """The id of the version."""
    incomplete_regions: list[str]
    """The regions whose audit logs were not searched to their ends. Listens there may be missing."""
    listens: list[Listen]
    """The listens, the latest first."""
    unreachable_regions: list[str]
    """The regions whose audit logs could not be read. Listens there are missing."""
    versions: NotRequired[list[str]]
    """Unless a version was named: the ids of all versions of the name that have listens, also of purged ones."""


class LogDecision(TypedDict):
    """A decision about an item."""

    fine: bool
    """Whether it is as it should be. Anything else raises an alert."""
    why: NotRequired[str | None]
    """The reason."""


class LogItem(TypedDict):
    """Actions of a user with a table, or the failed logins of a user from an address."""

    address: NotRequired[str | None]
    """The address of failed logins."""
    changes: int
    """How often something was changed."""
    count: int
    """How often it happened."""
    first_ms: int
    """The first time, in Unix milliseconds."""
    last_ms: int
    """The last time, in Unix milliseconds."""
    table: NotRequired[str | None]
    """The table."""
    user: NotRequired[str | None]
    """The user, or the name that was tried."""


class LogRetention(TypedDict):
    """The time for which a kind of data is kept."""

    default_seconds: int
    """The time that applies unless another one is set, in seconds."""
    least_seconds: int
    """The shortest time that can be set, in seconds."""
    name: str
    """The kind: `changes`, `missing-changes`, `events`, `conflicts`, `dropped-tables`, `deletions`, `deleted-
    tenants` or `audit-log`.
    """
    seconds: int
    """The time in seconds."""


class LogReview(TypedDict):
    """The events to be reviewed."""

    cut: bool
    """Whether the period is not read completely yet. If so, repeat the request with this `until_ms` to continue."""
    due_ms: int
    """The time at which the review is due, in Unix milliseconds."""
    from_ms: int
    """The end of the last review, in Unix milliseconds. Without one, the time of the access policy or the first
    item.
    """
    hash: str
    """The hash of all this, which a review signs."""
    items: list[LogItem]
    """The items, the most frequent first: at most 500."""
    kind: LogKind
    """The log."""
    others: int
    """The number of further items; a lower bound from 500 on. If there are some, see `signable_until_ms`."""
    overlaps: NotRequired[bool]
    """Whether the end of the last period counts again, so that no late entry is missed: after an upgrade or a
    restore.
    """
    read_percent: NotRequired[int | None]
    """The share of the period that is read, while `cut` is true."""
    region: str
    """The region whose log it is. Each has its own."""
    signable_until_ms: NotRequired[int | None]
    """The end of the longest period that can be signed, if this one has too many items. Review that period first."""
    until_ms: int
    """The end of this one, in Unix milliseconds."""


class LogVerification(TypedDict):
    """The result of verifying one log."""

    entries: int
    """The number of entries to verify."""
    name: str
    """The name of the log, `{region}-{group}`."""
    problem: NotRequired[str | None]
    """The fault that was found, or how much is still to be read."""
    size: int
    """The number of entries verified so far."""
    verified: bool
    """Whether the whole log was verified and is intact."""


class LoggedIn(TypedDict):
    """A new session."""

    expires_ms: int
    """The time at which the session ends, in Unix milliseconds."""
    must_change_password: bool
    """Whether the password must be changed before anything else is allowed."""
    token: str
    """The bearer token: valid in every region, from this client address only."""
    user: UserView
    """The user."""


class Login(TypedDict):
    """Credentials to begin a session."""

    login: str
    """The user's login."""
    password: str
    """The password."""
    totp: NotRequired[str | None]
    """The six-digit one-time code or a recovery code, for users with a second factor."""


class Lookup(TypedDict):
    """The keys of the records to read."""

    keys: list[str]
    """The keys, 1 to 500. One that is repeated counts once."""


class LookupResult(TypedDict):
    """Records as they were at one moment."""

    missing: list[str]
    """The other keys, in the order of the request."""
    records: list[RecordView]
    """The records, in the order of the request."""


class LossList(TypedDict):
    """The known losses of all regions that were fenced."""

    notice: str
    """The reason why more may be lost than is listed, for people."""
    regions: list[RegionLoss]
    """The regions that are fenced or forgotten, or have returned from a fence."""


class LostEventFile(TypedDict):
    """A lost file of the archive of events."""

    accepted: bool
    """Whether its loss was accepted."""
    events: int
    """The number of its events."""
    hash: str
    """The BLAKE3 hash of the encrypted file, in hexadecimal digits."""
    hour_ms: int
    """The beginning of their hour, in Unix milliseconds."""
    id: str
    """Its id."""
    size_bytes: int
    """Its size before encryption."""
    tenant: str
    """The tenant of its events."""


class LostEventFiles(TypedDict):
    """The files of a region's archive of events that are known to have no intact copy; at most 10,000."""

    complete: bool
    """False if there are more, or if the leader of the home group is silent or has not finished checking the files."""
    files: list[LostEventFile]
    """The files."""
    region: str
    """The region of the node that has responded."""


class Me(TypedDict):
    """The current session."""

    access_waiting: int
    """The number of requests for access that wait for the user."""
    address: str
    """The client address that the session is bound to."""
    expires_ms: int
    """The time at which the session ends, in Unix milliseconds."""
    must_change_password: bool
    """Whether the password must be changed before anything else is allowed."""
    needs_second_factor: NotRequired[bool]
    """Whether the session may do nothing but enrol a second factor, or log in again with one."""
    permissions: list[str]
    """The actions that the session may take in its own tenant, such as `event.search`; those on tables if it may
    take them on at least one. Clients use them to avoid requests that would be denied.
    """
    proposals_waiting: NotRequired[int]
    """The number of proposals that the user can approve."""
    roles: NotRequired[list[HeldRole]]
    """All roles that the user was given, directly or by requests, also those that are withheld."""
    subject_requests: NotRequired[int]
    """The number of open requests of data subjects that the user owns."""
    user: UserView
    """The user."""


class MeasureDetail(TypedDict):
    """One measure, with the steps of its probes."""

    measure: MeasureView
    """The measure."""
    probes: list[MeasureProbe]
    """The probes among its checks."""
    sample: bool
    """Whether the registers have entries of a sample company."""
    tenant: NotRequired[str | None]
    """The tenant that it is about; absent for the whole cluster."""


class MeasureException(TypedDict):
    """An approved exception from a measure."""

    approver: str
    """The login of the second person."""
    author: str
    """The login of the person who asked for it."""
    reason: str
    """The reason."""
    until_ms: int
    """The end, in Unix milliseconds."""


class MeasureProbe(TypedDict):
    """The requests of a probe."""

    name: str
    """The name."""
    steps: list[str]
    """The steps in words, in order."""


_MeasureView = TypedDict("_MeasureView", {"class": MeasureClass})


class MeasureView(_MeasureView):
    """A measure with its state."""

    carried_by: str
    """The way in which the platform carries it."""
    checks: list[CheckView]
    """The checks."""
    exception: NotRequired[MeasureException | None]
    freshness_ms: int
    """The greatest age of evidence, in milliseconds. Results of probes and observations count for a day at most."""
    gdpr: list[str]
    """Articles of the GDPR."""
    id: str
    """The id, such as `tom-4.7.2`."""
    in_part: NotRequired[bool]
    """Whether it is satisfied only as far as `lowered` says. Totals count these apart."""
    iso: list[str]
    """Controls of ISO/IEC 27001:2022 Annex A."""
    lowered: NotRequired[str | None]
    """The part that is not enforced although it was planned to be, and the reason."""
    next: NotRequired[str | None]
    """The next step, unless it is satisfied."""
    owner: str
    """The office that answers for it."""
    section: str
    """The title of its section."""
    state: MeasureState
    """The state."""
    text: str
    """The demand."""
    title: str
    """The title."""
    waits_for: NotRequired[str | None]
    """The feature that this version lacks."""


class MeetClock(TypedDict):
    """A report that was made."""

    at_ms: NotRequired[int | None]
    """The time of the report, in Unix milliseconds; now if absent."""
    clock: ClockKind
    """The kind of the deadline."""
    reference: str
    """The recipient's reference number."""
    subject: str
    """The subject of the deadline, as given when it was started."""


class Merge(TypedDict):
    """Incidents to merge into this one."""

    incidents: list[str]
    """The ids of the incidents to merge."""
    why: NotRequired[str | None]
    """The reason."""


class Missing(TypedDict):
    """Changes that a consistency token covers and this region does not have yet."""

    known: int
    """The last sequence number that this region has."""
    origin: str
    """The origin of the changes: region and incarnation, such as `r1.0`."""
    wanted: int
    """The last sequence number that the session has seen."""


class MissingData(TypedDict):
    """The data of a tenant that its regions lack after a loss."""

    files: list[str]
    """The ids of the files of recordings that no running node can read; at most 10,000."""
    lost: list[str]
    """The tables and buckets that no region has."""
    more_files: NotRequired[int]
    """The number of further such files."""
    unchecked_regions: NotRequired[list[str]]
    """The regions that are silent or have not finished checking their files. More files may be lost there."""
    waiting: list[str]
    """The tables and buckets for which a region waits for another one."""


class MomentOfAct(TypedDict):
    """An action on the incident."""

    incident: str
    """The incident that was acted on: this one, or one that was merged into it."""
    kind: Literal["act"]
    note: IncidentNote
    """The history entry."""
    time_ms: int
    """The time, in Unix milliseconds."""


class MomentOfAlert(TypedDict):
    """An alert."""

    alert: str
    """The alert's id."""
    kind: Literal["alert"]
    rule: str
    """The rule's id."""
    severity: Severity
    """The severity."""
    time_ms: int
    """The time at which its rule matched, in Unix milliseconds."""
    title: str
    """The rule's title."""


class MomentOfEvent(TypedDict):
    """An event of one or more alerts."""

    alerts: list[str]
    """The ids of the alerts that contain it."""
    entities: list[str]
    """The entities that it involves, such as `user:ann`."""
    kind: Literal["event"]
    text: str
    """A one-line description."""
    time_ms: int
    """The time, in Unix milliseconds."""


class MuteList(TypedDict):
    """The active mutes."""

    mutes: list[MuteView]
    """The mutes, by their end times."""


class MuteView(TypedDict):
    """A mute of notifications about an entity or a rule."""

    by: str
    """The login of the user who created it."""
    entity: NotRequired[str | None]
    """The entity: kind and name, such as `user:ann`."""
    id: str
    """The id: always the same for the same entity or rule and tenant."""
    rule: NotRequired[str | None]
    """The rule's id."""
    tenant: NotRequired[str | None]
    """The tenant to whose alerts the mute is restricted; `null` for all tenants."""
    until_ms: int
    """The time at which the mute ends, in Unix milliseconds."""
    why: str
    """The reason."""


class NewAuditKey(TypedDict):
    """A rotation of a region's audit key."""

    region: str
    """The name of the region."""


class NewAuthority(TypedDict):
    """A rotation of the online authority."""

    api_after_hours: int
    """The hours that clients get to trust the new authority, at most 8,760."""
    drop_offline: NotRequired[bool]
    """Whether the offline authority is dropped too."""


class NewBia(TypedDict):
    """An analysis to apply."""

    text: str
    """The file `bia.toml`, unchanged."""


class NewBlock(TypedDict):
    """A request to block an address."""

    address: str
    """One IPv4 or IPv6 address."""
    until_ms: int
    """The time at which the block ends, in Unix milliseconds; at most 30 days ahead."""
    why: str
    """The reason."""


class NewBucket(TypedDict):
    """A bucket to create."""

    default_retention: NotRequired[BucketRetention | None]
    longest_lock_days: NotRequired[int | None]
    """The number of days that a new retention may reach ahead."""
    move_out_days: NotRequired[int | None]
    """The age in days at which files move to the object store of each region that has one."""
    name: str
    """The name, unique among the tenant's buckets and tables."""
    object_lock: NotRequired[bool]
    """Whether versions can have a retention and a legal hold. It cannot be turned off."""
    remote_copies: NotRequired[int]
    """The number of other regions that must have an upload before it is acknowledged."""
    versioning: NotRequired[BucketVersioning | None]


class NewCopy(TypedDict):
    """A copy of a table to make."""

    name: str
    """The name of the new table, unique in the tenant."""


class NewDestruction(TypedDict):
    """The statement that the disk of a removed node is destroyed."""

    evidence: str
    """A reference, such as the number of a certificate of destruction."""
    node: str
    """The name of the node."""


class NewDrills(TypedDict):
    """Reports of drills to import: all or none."""

    reports: list[str]
    """The JSON files that the drills wrote, each unchanged."""


class NewErasure(TypedDict):
    """Records and recordings to erase: 1 to 1,000 keys, names, ids and subjects in all."""

    records: NotRequired[dict[str, list[str]]]
    """The keys of records by table, and the names of recordings by bucket. A name stands for all its versions."""
    subjects: NotRequired[list[str]]
    """People whose recordings are erased in all buckets, exactly as the metadata `subject` names them."""
    versions: NotRequired[dict[str, list[str]]]
    """The ids of single versions of recordings, by bucket."""


class NewInvitation(TypedDict):
    """A node to be added."""

    name: str
    """Its name, which no node or region has ever had."""
    rack: NotRequired[str | None]
    """Its failure domain."""
    region: str
    """Its region. A new name founds a region."""
    replaces: NotRequired[str | None]
    """A node of the region whose replicas it takes, and which is then removed."""


class NewMute(TypedDict):
    """A mute of notifications about an entity or a rule. Alerts still open incidents and add to their risk."""

    entity: NotRequired[str | None]
    """The entity: kind and name, such as `user:ann`. Give either this or `rule`."""
    rule: NotRequired[str | None]
    """The rule's id or name. Give either this or `entity`."""
    tenant: NotRequired[str | None]
    """The tenant to whose alerts the mute is restricted; all tenants if absent."""
    until_ms: int
    """The time at which the mute ends, in Unix milliseconds; at most seven days ahead."""
    why: str
    """The reason."""


class NewPasskey(TypedDict):
    """A passkey to enrol."""

    credential: dict[str, Any]
    """The result of `navigator.credentials.create`, from its `toJSON`."""
    name: str
    """A name that tells it from the user's other passkeys."""


class NewPlan(TypedDict):
    """Requests that one approval is to cover."""

    always: NotRequired[bool]
    """Whether a proposal is opened even if the tenant does not control its changes."""
    steps: list[PlanStep]
    """The requests, of 256 KiB in all."""
    tenant: str
    """The tenant whose approvers decide."""


class NewProgram(TypedDict):
    """A service account to create."""

    expires_ms: NotRequired[int | None]
    """The time at which the service account expires, at most a year from now, which is the default."""
    grants: list[Grant]
    """The roles: `agent` and `reader` with the tables that the service account needs, `soc` or `auditor`."""
    name: str
    """The name, unique among the logins of the cluster."""
    networks: NotRequired[list[str]]
    """The networks from which the service account connects, such as `10.1.0.0/16`; any if empty."""
    owner: NotRequired[str | None]
    """The login of the person who is responsible for it; the caller if absent."""
    tenant: NotRequired[str | None]
    """The name of the service account's tenant; the platform if absent."""


class NewRecording(TypedDict):
    """A small recording to store."""

    content: str
    """At most 1 MiB, in base64 (RFC 4648, section 4)."""
    content_type: NotRequired[str | None]
    """The media type, such as `audio/wav`."""
    lock: NotRequired[RecordingLock]
    """The initial lock, in a bucket with object lock."""
    metadata: NotRequired[dict[str, str]]
    """The user's metadata, by names in lower case. `subject` names the people in the recording, for erasures."""
    name: str
    """The name, which is the object's key in S3: 1 to 1,024 bytes."""


class NewRecovery(TypedDict):
    """The missing data that is to be served as it is from now on."""

    files: NotRequired[list[str]]
    """The ids of files of recordings."""
    restored_ms: NotRequired[int | None]
    """The time of the backup from which they were restored, in Unix milliseconds. Without it, their loss is
    accepted.
    """
    tables: NotRequired[list[str]]
    """The names of tables and buckets."""


class NewRelease(TypedDict):
    """A release to sign off."""

    drills: list[str]
    """The reports of chaos drills, at least one."""
    qa: str
    """The report of the tests in QA: JUnit XML, or the output of `cargo test`."""
    sample: NotRequired[bool]
    """Whether it belongs to a sample company."""
    search_sha256: NotRequired[str | None]
    """The SHA-256 of the program `holdfast-search`. Without it, nodes that have that program fail their measures."""
    sha256: str
    """The SHA-256 of the program `holdfast`, in hexadecimal."""
    staging: str
    """The report of the tests in staging, in the same formats."""
    version: str
    """The version, such as `1.4.0`."""


class NewRevocation(TypedDict):
    """The revocation of a node's key."""

    accept_outage: NotRequired[bool]
    """Whether a data group may lose its majority."""
    node: str
    """The name of the node."""


class NewRotation(TypedDict):
    """A rotation to begin."""

    destroy: NotRequired[bool]
    """Whether deleted and erased data leaves the files first, so that no key opens it afterwards."""


class NewSavedSearch(TypedDict):
    """A search to save."""

    dialect: NotRequired[SqlDialect | None]
    language: SearchLanguage
    """The language of the text."""
    name: str
    """The name. A saved search with the same name is replaced."""
    text: str
    """The terms or the statement."""


class ProgramView(TypedDict):
    """A service account."""

    disabled: bool
    """Whether the service account is disabled."""
    etag: NotRequired[str]
    """The tag of this version, for `If-Match` of a change."""
    expires_ms: int
    """The time at which the service account expires, in Unix milliseconds."""
    grants: list[Grant]
    """The roles."""
    name: str
    """The name."""
    needs_new_secret: NotRequired[bool]
    """Whether its owner has left or was replaced after leaving, and nobody has fetched a new secret since."""
    networks: list[str]
    """The networks from which the service account connects; any if empty."""
    owner: str
    """The login of the person who is responsible for it."""
    owner_disabled: bool
    """Whether that person's account is disabled: the service account needs another owner."""
    review_due_ms: NotRequired[int | None]
    """The time at which its next review is due, in Unix milliseconds; `null` if it is disabled."""
    secret_expires_ms: int
    """The time at which the newest secret expires, in Unix milliseconds."""
    tenant: NotRequired[str | None]
    """The name of the service account's tenant; `null` for the platform."""
    withheld: NotRequired[list[str]]
    """The roles that do not count now, each with the reason."""


class NewSecret(ProgramView):
    """A new secret of a service account."""

    secret: str
    """The secret, which the service account sends as its bearer token. It is shown only here."""


class NewSessionKey(TypedDict):
    """A rotation of the session key."""

    end_sessions: NotRequired[bool]
    """Whether all sessions end at once, also the caller's."""


class NewSignatures(TypedDict):
    """Certificates of the offline authority."""

    certificates: list[str]
    """Cross-certificates of online authorities, or certificates of API servers, as PEM."""


class NewSubjectRequest(TypedDict):
    """A request of a data subject that has arrived."""

    id: str
    """A reference such as the number of a ticket. It is kept for good, so it must not name the person."""
    owner: NotRequired[str | None]
    """The login of the person who finds and exports the records; the author by default."""
    received_ms: NotRequired[int | None]
    """The time of its arrival, in Unix milliseconds; now by default. The deadline is one month later."""
    right: SubjectRight
    """The right."""


class NewTable(TypedDict):
    """A table to create."""

    combine_reads: NotRequired[bool]
    """Whether a session's reads by key share entries of the audit log, as the records of a query do."""
    expires_at: NotRequired[str | None]
    """The `time` field at whose value a record is deleted. It gets an index."""
    fields: list[FieldSpec]
    """The fields of the table."""
    history_days: NotRequired[int]
    """The number of days for which earlier versions of records are kept."""
    indexes: NotRequired[list[list[str]]]
    """Indexes, each a list of columns: `name`, `fold(name)`, either with ` desc`, `each(phones)` or `words(name)`."""
    name: str
    """The name, unique in the tenant."""
    restored_from: NotRequired[TableSource | None]
    strong: NotRequired[bool]
    """Whether all writes take effect in the tenant's home region. Unique indexes need it, and switch it on."""
    unique_indexes: NotRequired[list[list[str]]]
    """Indexes whose values are unique."""


class NewTenant(TypedDict):
    """A tenant to create."""

    allowed_regions: NotRequired[list[str]]
    """The names of the regions that may store its data; all regions if empty. The first one becomes the home region,
    in which its strong tables are written.
    """
    continuity_class: NotRequired[int]
    """The continuity class, from 0 (real time) to 3 (supporting)."""
    name: str
    """The name, unique in the cluster."""


class NewTicket(TypedDict):
    """A ticket to open. An incident can have one ticket in each queue."""

    description: NotRequired[str]
    """The description."""
    incident: str
    """The incident's id."""
    queue: str
    """The queue in the other system, such as a project."""
    title: NotRequired[str | None]
    """The title; the incident's title if absent."""


class NewTopologyChange(TypedDict):
    """A change to begin."""

    accept_losses: NotRequired[list[str]]
    """The names of the plan's `only_copies` that may be lost. With them, a request may repeat the running change."""
    change: TopologyChange
    """The change."""
    epoch: int
    """The epoch of its plan. The request fails if the topology has changed since."""


class NewUser(TypedDict):
    """A user to create."""

    change: NotRequired[str | None]
    """The change request that this carries out, such as `CHG-1042`: at most 64 letters, digits, `-`, `_` and `.`.
    Without one, granting a privileged role raises an alert.
    """
    grants: list[Grant]
    """The roles of the user. Without any, the user asks for access."""
    login: str
    """The login, unique in the cluster."""
    password: str
    """The first password. It must be changed at the first login."""
    person: str
    """The person's name: an account belongs to one person."""
    tenant: NotRequired[str | None]
    """The name of the user's tenant; the platform if absent."""


class NodeCertificates(TypedDict):
    """The certificates of a node."""

    api: NotRequired[CertificateView | None]
    link: NotRequired[CertificateView | None]
    node: str
    """The name of the node."""
    pinned: bool
    """Whether the cluster knows the key of its links."""
    revoked: bool
    """Whether other nodes refuse it."""


class NodeList(TypedDict):
    """The nodes to which a client can send its requests."""

    authorities: list[str]
    """The certificates of the authorities that sign those of the nodes, as PEM."""
    epoch: int
    """The epoch of the topology, as in the header `Holdfast-Topology`."""
    nodes: list[ListedNode]
    """The active nodes in the regions of the session's tenant; those of the responding node's region first."""
    region: str
    """The region of the responding node."""


class NodeMetrics(TypedDict):
    """The metrics of a node. Each list has a value for each interval, or `null` if the node did not respond."""

    disk_used_percent: list[float | None]
    """The highest used share of the disk with the node's data."""
    errors_per_minute: list[float | None]
    """The mean number of responses with a status from 500 on in a minute, on all routes but health checks."""
    exposed_ms: list[float | None]
    """The highest age of a change of the node's region that another region had not made durable."""
    latency_p99_ms: list[float | None]
    """The highest 99th percentile of response times among the samples; `null` without requests."""
    memory_bytes: list[float | None]
    """The highest resident memory of that process."""
    node: str
    """The node's name."""
    processor_percent: list[float | None]
    """The mean processor time of the node's process; 100 is one core."""
    region: str
    """Its region."""
    requests_per_second: list[float | None]
    """The mean number of requests in a second."""


class NodeSettings(TypedDict):
    """The settings of one node."""

    faults: list[str]
    """The parts that it cannot run, with the reasons."""
    node: str
    """The name of the node."""
    version: NotRequired[int | None]
    """The version that it has taken up; absent if it does not respond."""


class NodeStatus(TypedDict):
    """A node, queried for this response."""

    answers: bool
    """Whether it answers this node."""
    leads: list[str]
    """The groups that it leads with a majority."""
    node: str
    """The node's name."""
    not_ready: NotRequired[str | None]
    """The reason why it takes no requests, if it reports one."""
    region: str
    """Its region."""


class NoticesDone(TypedDict):
    """The result of an operation on rejected notifications."""

    count: int
    """The number of notifications affected."""


class Obstacle(TypedDict):
    """A record that is in the way of a change of its table."""

    fields: list[str]
    """The fields of its first fault, with the names that they have after the change."""
    key: str
    """The record's key."""
    reason: str
    """The fault."""
    same_as: NotRequired[str | None]
    """For a unique index: the key of the first record with the same values."""


class Offices(TypedDict):
    """The holders of offices."""

    cio: NotRequired[list[Term]]
    """The chief information officers, one after the other."""
    cto: NotRequired[list[Term]]
    """The chief technology officers, one after the other."""


class OidcLogin(TypedDict):
    """The end of a login at a provider."""

    code: str
    """The `code` with which the browser came back."""
    iss: NotRequired[str | None]
    """The `iss` with which it came back, if any (RFC 9207)."""
    ticket: str
    """The ticket from the beginning."""
    totp: NotRequired[str | None]
    """A one-time code, if the account has a second factor and the provider checks none."""


class OidcOptions(TypedDict):
    """The way to a provider."""

    state: str
    """The `state` with which the browser comes back. A client ignores answers with another one."""
    ticket: str
    """The secret that finishes the login: within five minutes, in this region and from this address."""
    url: str
    """The provider's login page."""


class OidcProviders(TypedDict):
    """The identity providers that the console offers."""

    providers: list[str]
    """The names, in alphabetical order."""


class OidcStart(TypedDict):
    """The beginning of a login at a provider."""

    provider: str
    """The provider's name in the configuration."""
    redirect_uri: str
    """The page to which the browser comes back: a configured one, `http://127.0.0.1:PORT/callback` or
    `http://localhost:PORT/callback`.
    """


class OnCallList(TypedDict):
    """The people on call."""

    at_ms: int
    """The time that the response is for, in Unix milliseconds."""
    schedules: list[OnCallView]
    """The schedules, by name."""


class OnCallView(TypedDict):
    """The person on call in a schedule."""

    login: NotRequired[str | None]
    """The login of the person on call; `null` if nobody is."""
    next: NotRequired[str | None]
    """The login of the next person on call; `null` if nobody is."""
    schedule: str
    """The name of the schedule."""
    until_ms: NotRequired[int | None]
    """The time of the next hand-over, in Unix milliseconds; `null` if none is foreseeable."""


class OnlyCopy(TypedDict):
    """Something that a change would delete for good."""

    awaited: bool
    """Whether the change begins, and waits for it. Otherwise it begins only if the loss is accepted."""
    detail: str
    """Its state, or the way to save it."""
    name: str
    """Its name, for `accept_losses`."""


class OperationResult(TypedDict):
    """The result of an operation of a transaction."""

    etag: NotRequired[Etag | None]
    key: NotRequired[str | None]
    """The key, if it was generated."""


class PartitionHash(TypedDict):
    """The hash of a partition's contents."""

    hash: str
    """The hash of all records with their merge state, in hexadecimal."""
    partition: int
    """The partition's number."""
    vector: dict[str, int]
    """The last applied change from each origin. Regions with equal vectors must have equal hashes."""
    whole: bool
    """Whether this region may store all data of the partition. If not, the hash covers only a part."""


class PasskeyList(TypedDict):
    """A list of passkeys."""

    passkeys: list[PasskeyView]
    """The passkeys, oldest first."""


class PasskeyLogin(TypedDict):
    """A login with a passkey."""

    credential: dict[str, Any]
    """The result of `navigator.credentials.get`, from its `toJSON`."""


class PasskeyOptions(TypedDict):
    """The options for a browser, with a challenge that works for five minutes, in this region and from this address."""

    publicKey: dict[str, Any]
    """The argument of `PublicKeyCredential.parseCreationOptionsFromJSON` or `parseRequestOptionsFromJSON`."""


class PasskeyView(TypedDict):
    """A passkey."""

    created_ms: int
    """The time of the enrolment, in Unix milliseconds."""
    id: str
    """The id."""
    name: str
    """The name."""


class PasswordChanged(TypedDict):
    """The result of a change of one's own password."""

    session: NotRequired[LoggedIn | None]
    warnings: list[str]
    """The weaknesses of the new password, for its user. It is in force all the same."""


_Patch = TypedDict("_Patch", {"if": NotRequired[str | None]})


class Patch(_Patch):
    """The body of a PATCH of a record: `set` or `increment` names a field."""

    create: NotRequired[bool]
    """Whether to create the record if it does not exist. It then gets the defaults of the other fields, and its
    counters begin at zero.
    """
    increment: NotRequired[dict[str, int]]
    """The counters to increment, with the amounts."""
    set: NotRequired[dict[str, Any]]
    """The fields to set."""


_PatchOperation = TypedDict("_PatchOperation", {"if": NotRequired[str | None]})


class PatchOperation(_PatchOperation):
    """Sets fields or increments counters."""

    create: NotRequired[bool]
    """Whether to create the record if it does not exist. Then `set` may be empty, which leaves an existing one."""
    if_match: NotRequired[str | None]
    increment: NotRequired[dict[str, int]]
    key: str
    op: Literal["patch"]
    set: NotRequired[dict[str, Any]]
    table: str
    written_ms: NotRequired[int | None]
    """For restores: the time from which the record's retention counts, in Unix milliseconds. It needs the right to
    manage tables.
    """


class PipelineStatus(TypedDict):
    """The status of the responding node's pipeline."""

    components: list[ComponentStatus]
    """The sources, transforms and sinks, by name."""
    dead_letters_bytes: int
    """The size of the stored dead letters, in bytes."""
    dead_letters_files_lost: int
    """The number of dead-letter files that were deleted because of the storage limit."""
    faults: NotRequired[list[str]]
    """The reasons why the current files of the topology or of lists are not in use."""
    node: str
    """The node."""


class PlanStep(TypedDict):
    """A request of a plan."""

    body: NotRequired[dict[str, Any]]
    """The body."""
    method: str
    """The method, such as `PUT`."""
    path: str
    """The path with its query."""


class PolicyView(TypedDict):
    """The escalation policy: a document that defines people, teams, schedules and policies."""

    applied_ms: int
    """The time at which it was applied, in Unix milliseconds."""
    by: str
    """The login of the user who applied it."""
    etag: Etag
    """The version for `If-Match`, also sent as `ETag`."""
    revision: int
    """The revision number, starting at 1."""
    text: str
    """The document, in TOML."""
    warnings: list[str]
    """Possible gaps: policies without a fallback, and recipients that no sink of the responding node can notify."""
    why: NotRequired[str | None]
    """The reason for the change."""


class ProbeNames(TypedDict):
    """The probes to run."""

    names: NotRequired[list[str]]
    """Names of probes, or ids of measures. Without any, all probes run."""


class ProbeResult(TypedDict):
    """The result of a probe."""

    detail: str
    """The finding, with the step that went wrong."""
    name: str
    """The name of the probe."""
    state: CheckState
    """`failed` if the violation got through, and `missing` if it could not be tried."""
    tries: str
    """The violation that it tries."""


class ProbeRun(TypedDict):
    """The results of probes in one region."""

    region: str
    """The name of the region."""
    remaining: list[str]
    """The names of the probes for which the request had no time left."""
    results: list[ProbeResult]
    """The results."""


class ProbeTenant(TypedDict):
    """The tenant in which probes try violations."""

    created: bool
    """Whether this request has created it."""
    tenant: str
    """The name."""


class Problem(TypedDict):
    """Problem details (RFC 9457): `type` is stable and for programs, `detail` is for people."""

    detail: str
    """The explanation of this occurrence."""
    instance: str
    """The id of the request, as in the logs: `urn:holdfast:request:…`."""
    max_bytes: NotRequired[int | None]
    """The size limit that was exceeded, in bytes."""
    missing: NotRequired[list[Missing] | None]
    """The changes that the session has seen and this region does not have yet."""
    object: NotRequired[str | None]
    """The kind of object that does not exist: `tenant`, `table`, `record`, …."""
    operation: NotRequired[int | None]
    """The index of the operation that caused the problem, if the request is a transaction."""
    proposal: NotRequired[int | None]
    """The number of the proposal that awaits approval."""
    repaired: NotRequired[str | None]
    """A consistency token to continue with after writes were lost."""
    retry_after_ms: NotRequired[int | None]
    """The time after which to retry, in milliseconds."""
    status: int
    """The HTTP status."""
    title: str
    """The reason phrase of the HTTP status."""
    type: str
    """The kind of problem: `https://holdfast.dev/problems/…`."""
    violations: NotRequired[list[Violation] | None]
    """The faults of the request."""


class ProgramChanges(TypedDict):
    """Changes of a service account. Everything that is absent stays."""

    disabled: NotRequired[bool | None]
    """Whether the service account is disabled."""
    expires_ms: NotRequired[int | None]
    """The time at which the service account expires, at most a year from now."""
    extend: NotRequired[bool]
    """Extends the service account to `expires_ms`, by default a year from now, and its present secret with it. The
    secret and its credentials for S3 stay the same.
    """
    grants: NotRequired[list[Grant] | None]
    """The roles, instead of those before."""
    networks: NotRequired[list[str] | None]
    """The networks from which the service account connects; any if empty."""
    owner: NotRequired[str | None]
    """The login of the person who is responsible for it."""
    reviewed: NotRequired[bool]
    """Confirms in a review that the service account and its roles are still needed."""


class ProgramList(TypedDict):
    """A list of service accounts."""

    programs: list[ProgramView]
    """The service accounts, by name."""


class ProposalDecision(TypedDict):
    """A decision about a proposal."""

    approve: bool
    """Whether it is approved. Its author can only refuse it, which withdraws it."""
    why: NotRequired[str | None]
    """The reason."""


class ProposalList(TypedDict):
    """A list of proposals."""

    proposals: list[ProposalView]
    """The proposals, newest first: all open ones, and the latest of the others."""


class ProposalView(TypedDict):
    """A request that strict mode has put off. Once it is approved, its author repeats it."""

    at_ms: int
    """The time of the first request, in Unix milliseconds."""
    author: str
    """The login of its author."""
    decided_by: NotRequired[str | None]
    """The login of the person who approved or refused it."""
    diff: NotRequired[str | None]
    """The proposed change of the settings as a unified diff, while the proposal is open."""
    effects: list[str]
    """The effects that need approval."""
    expires_ms: int
    """The time until which it can be approved and carried out, in Unix milliseconds."""
    hash: NotRequired[str]
    """The hash of the act, in hexadecimal. Only a request with the same hash can use the approval."""
    id: int
    """The number."""
    policy: NotRequired[ConceptView | None]
    stage: str
    """How far it has come: `waiting`, `approved`, `done`, `refused` or `expired`."""
    tenant: str
    """The name of the tenant that it acts on."""
    waits_for_you: bool
    """Whether the session's user can approve it now."""


class PutBody(TypedDict):
    """The body of a PUT or POST of a record."""

    fields: dict[str, Any]
    """Values by field name."""


_PutOperation = TypedDict("_PutOperation", {"if": NotRequired[str | None]})


class PutOperation(_PutOperation):
    """Replaces all fields of the record. Without `if_match`, `if` or `overwrite`, it only creates the record."""

    fields: dict[str, Any]
    """Values by field name."""
    if_match: NotRequired[str | None]
    if_none_match: NotRequired[str | None]
    key: NotRequired[str | None]
    """Without it, a new record gets a generated key, which the result has."""
    op: Literal["put"]
    overwrite: NotRequired[bool]
    """Whether to create or replace the record, whichever is needed."""
    table: str
    written_ms: NotRequired[int | None]
    """For restores: the time from which the record's retention counts, in Unix milliseconds. It needs the right to
    manage tables.
    """


class Quota(TypedDict):
    """The limits on the requests of a tenant's users. Each node counts for itself. Requests beyond them are refused
    with 429.
    """

    bytes_per_second: NotRequired[int | None]
    """The size of requests and responses in a second, in bytes; no limit if absent."""
    requests_per_second: NotRequired[int | None]
    """The number of requests in a second; no limit if absent."""
    stored_bytes: NotRequired[int | None]
    """The size of all recordings, in bytes; no limit if absent. It counts for all nodes, and uploads beyond it get
    409.
    """


class RecordCount(TypedDict):
    """The number of records of a table."""

    count: int
    """The number."""


class RecordList(TypedDict):
    """A page of records."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    records: list[RecordView]
    """The records, by key."""


class RecordView(TypedDict):
    """A record."""

    etag: Etag
    """The entity tag."""
    fields: dict[str, Any]
    """The values by field name."""
    key: str
    """The key."""
    unconverted: NotRequired[list[str]]
    """The fields that are `null` only because their text does not fit the type that they have now."""
    updated_ms: int
    """The time of the last change according to the hybrid logical clock, in Unix milliseconds."""


class RecordingBackups(TypedDict):
    """The files of the recordings that the last full backup and its increments name. They are copied after each
    backup.
    """

    failed: NotRequired[str | None]
    """The last reason why something was not copied."""
    missing: int
    """The number of files that could not be copied, and are tried again."""
    purged: int
    """The number of files that were deleted before they could be copied."""
    through: int
    """The number of the backup up to which each file is copied, or counted as missing or purged."""


class RecordingChange(TypedDict):
    """A change of a bucket."""

    changed_ms: int
    """The time of the change, in Unix milliseconds."""
    content_type: NotRequired[str | None]
    """The media type of an upload that still exists."""
    id: str
    """The id of the change, which is the same in every region."""
    kind: RecordingChangeKind
    """The kind of the change."""
    metadata: NotRequired[dict[str, str] | None]
    """The user's metadata of an upload that still exists."""
    name: NotRequired[str | None]
    """The name of an upload or a deletion; `null` if it may have been erased since."""
    region: str
    """The region that made the change."""
    size: NotRequired[int | None]
    """The size of an upload in bytes; `null` if the version is gone by now."""
    version: str
    """The id of the version or delete marker. The parameter `version` accepts it."""


class RecordingChangeList(TypedDict):
    """Changes of a bucket, each after those that it depends on."""

    changes: list[RecordingChange]
    """The changes."""
    more: bool
    """Whether the node has later changes already, which may be of this bucket: ask again at once."""


class RecordingContent(TypedDict):
    """A range of a recording's bytes."""

    content: str
    """The bytes, in base64."""
    id: str
    """The id of the version. Pass it as `version` to read further ranges of the same one."""
    offset: int
    """The position of the first byte."""
    size: int
    """The size of the whole recording, in bytes."""


class RecordingDeletion(TypedDict):
    """The result of a deletion."""

    marker: bool
    """Whether that version is a delete marker."""
    version_id: NotRequired[str | None]
    """The version id of the marker that was added, or of the version that was purged; none without versioning."""


class RecordingKeyRotation(TypedDict):
    """The position in a rotation of a tenant's key of recordings."""

    resume: NotRequired[str | None]
    """Absent in the first request, and `null` in the last response. Further requests repeat that of the response
    before.
    """


class RecordingLink(TypedDict):
    """A link by which a media player reads one version, as the session that asked for it."""

    expires_ms: int
    """The time at which it stops working, in Unix milliseconds."""
    url: str
    """The path, on any node of the tenant's regions."""


class RecordingList(TypedDict):
    """A page of a bucket's recordings. It may be empty although another follows."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    prefixes: list[str]
    """The common beginnings of other names, each up to and including the delimiter."""
    recordings: list[RecordingView]
    """The recordings by name, and the versions of one name newest first."""


class RecordingLock(TypedDict):
    """The protection of a version against removal."""

    hold: NotRequired[bool]
    """Whether the version is under a legal hold of its own."""
    retention: NotRequired[RecordingRetention | None]


class RecordingLockChange(TypedDict):
    """A change of a version's lock: exactly one of `hold`, `retention` and `remove_retention`."""

    bypass: NotRequired[bool]
    """Whether a custodian shortens, removes or changes the mode of a governance retention."""
    hold: NotRequired[bool | None]
    """Places or releases the legal hold. Only a custodian can release it."""
    remove_retention: NotRequired[bool]
    """Removes the retention."""
    retention: NotRequired[RecordingRetention | None]


class RecordingLoss(TypedDict):
    """The recordings of one tenant whose bytes have reached no other region."""

    recordings: int
    """The number of versions and unfinished uploads. One that is purged no longer counts."""
    tenant: str
    """The name of the tenant."""


class RecordingRetention(TypedDict):
    """The time until which a version cannot be removed."""

    mode: RetentionMode
    """The strictness."""
    until_ms: int
    """The end, in Unix milliseconds."""


class RecordingSubjects(TypedDict):
    """The people to add to the metadata `subject` of a version."""

    subjects: list[str]
    """A version has at most 16, each of at most 256 bytes and without a comma."""


class RecordingTags(TypedDict):
    """The tags of a version."""

    tags: dict[str, str]
    """At most 10, with keys of 1 to 128 characters and values of at most 256."""


class RecordingView(TypedDict):
    """A version of a recording, or a delete marker."""

    content_type: NotRequired[str | None]
    """The media type that was uploaded with it."""
    created_ms: int
    """The time of the upload, in Unix milliseconds."""
    etag: NotRequired[str | None]
    """The entity tag in S3, without quotes; none for a marker."""
    id: str
    """The id, by which the audit log names this version. The parameter `version` accepts it."""
    latest: bool
    """Whether it is the newest version of its name."""
    lock: RecordingLock
    """The protection against removal."""
    marker: bool
    """Whether it is a delete marker."""
    metadata: dict[str, str]
    """The user's metadata."""
    name: str
    """The name, which is the object's key in S3."""
    region: str
    """The region that acknowledged it."""
    replaced: bool
    """Whether an upload or a deletion without versioning has replaced it, so that it only waits for its purge."""
    size: int
    """The size in bytes; 0 for a marker."""
    tags: NotRequired[dict[str, str]]
    """The tags."""
    version_id: str
    """The version id in S3: `id`, or `null` if it was written without versioning."""


class RecoveryCodes(TypedDict):
    """New recovery codes. Earlier ones are void."""

    recovery_codes: list[str]
    """The codes. Each replaces one code of the second factor. They are shown only here."""


class RefusedList(TypedDict):
    """A page of permanently rejected notifications."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    note: NotRequired[str | None]
    """The reason why the filter may match nothing, such as a name that does not exist."""
    notices: list[RefusedNotice]
    """The notifications, newest first."""
    total: int
    """The number of rejected notifications on all pages."""
    waiting: list[WaitingNotice]
    """Notifications that are not rejected but delayed because their sink does not accept them now: at most a
    hundred, the longest delayed first.
    """


class RefusedNotice(TypedDict):
    """A notification that a sink permanently rejected, or did not accept for too long."""

    at_ms: int
    """The time of the event that it reports, in Unix milliseconds."""
    is_asked_for: bool
    """Whether a user requested that it be sent again."""
    key: str
    """The notification's key: the same for every attempt."""
    reason: str
    """The reason for the rejection."""
    refused_ms: int
    """The time of the rejection, in Unix milliseconds."""
    region: str
    """The region that sends it."""
    severity: Severity
    """The severity."""
    sink: str
    """The sink."""
    subject: str
    """The subject line."""
    tenant: str
    """The tenant that the notification is about."""
    topic: str
    """The topic: `alert`, `incident`, `page` or `ticket`."""


class RegionAuditKeys(TypedDict):
    """The public audit keys of a region."""

    keys: list[str]
    """The keys, oldest first, as `holdfast controls export key` prints them. The last one signs."""
    region: str
    """The name of the region."""


class RegionBackups(TypedDict):
    """The backups of another region."""

    failed: NotRequired[str | None]
    """The reason why the latest attempt failed, if it did."""
    last: NotRequired[LastBackup | None]
    region: str
    """The region."""
    reported: bool
    """Whether one of its nodes has reported. None does if the region is unreachable, or is not backed up."""


class RegionEndpoints(TypedDict):
    """The API addresses of a region."""

    api: list[str]
    """The `https://…` address of each of its nodes."""
    name: str
    """The region's name."""


_RegionLink = TypedDict("_RegionLink", {"from": str})


class RegionLink(_RegionLink):
    """The replication from one region to another, over all groups."""

    behind: NotRequired[int | None]
    """The number of changes not yet received, if known."""
    exposed_ms: NotRequired[int | None]
    """The age of the oldest change that the receiving region has not made durable: the data at risk. `null` if no
    leader of the writing region answers. A recording counts until its bytes are there too.
    """
    lag_ms: NotRequired[int | None]
    """The mean time from the commit of a change to its commit in the receiving region, over a recent ten seconds;
    `null` if no change arrived in them.
    """
    state: str
    """`live`, the state of a group's link that is not live, or `unreachable` if one end does not report."""
    target_ms: NotRequired[int | None]
    """The target for `exposed_ms`: the strictest recovery point objective for a destroyed region among the tenants
    of both regions. `null` if they share none.
    """
    to: str
    """The region that receives them."""


class RegionLoss(TypedDict):
    """The known losses of one region. They are a lower bound."""

    cut: list[CutPosition]
    """Its last changes that reached another region. Empty once it is unfenced."""
    fenced_ms: int
    """The time of the fence, in Unix milliseconds."""
    forgotten_ms: NotRequired[int | None]
    """The time at which the region was forgotten, in Unix milliseconds."""
    last_change_ms: NotRequired[int | None]
    """The time of its last change in the change log of another region, in Unix milliseconds; none if that is not
    known. Later changes may have arrived in a snapshot.
    """
    late_changes: NotRequired[int | None]
    """The number of changes beyond the cut that it had when it was unfenced. They are merged like any others."""
    missing: list[TenantLoss]
    """The changes of which other regions have a header, but none has the content. Empty once it is unfenced."""
    only_there: list[str]
    """The names of the tenants that had no other region. Empty once it is unfenced."""
    recordings: NotRequired[list[RecordingLoss]]
    """The recordings that other regions list, but whose bytes none of them has. Empty once it is unfenced."""
    region: str
    """The name of the region."""
    state: str
    """`fencing` until the cut is known, then `fenced`, and at last `forgotten` or `unfenced`."""


class RegisterAcknowledgement(TypedDict):
    """The statement that the caller has read an entry."""

    version: int
    """The version that was read. It must be the present one."""


class RegisterDueList(TypedDict):
    """A page of the things that are due."""

    due: list[RegisterDueView]
    """The entries and evidence, most urgent first."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, if there is one."""


class RegisterDueView(TypedDict):
    """An entry, or its evidence on one topic, that expires soon or has expired."""

    due_ms: int
    """The time at which it expires, in Unix milliseconds."""
    id: str
    """The entry's id."""
    kind: str
    """The entry's kind."""
    owner: str
    """The login of the responsible person."""
    topic: NotRequired[str | None]
    """The topic of the evidence; absent if the entry itself expires."""


class RegisterEntryInput(TypedDict):
    """The content of an entry."""

    expires_ms: NotRequired[int | None]
    """The end of its validity, in Unix milliseconds. It can only shorten a deadline."""
    fields: NotRequired[dict[str, str]]
    """The values by the names of their fields. An empty one is left out."""
    owner: NotRequired[str | None]
    """The login of the responsible person; by default the present owner, or the caller."""
    sample: NotRequired[bool]
    """Whether it is made up, for a sample company."""
    title: NotRequired[str]
    """The title; by default the present one, or the id."""


class RegisterEntryList(TypedDict):
    """A page of entries."""

    entries: list[RegisterEntryView]
    """The entries, by id."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, if there is one."""


class RegisterEntryView(TypedDict):
    """An entry of a register. Other tenants see the platform's without people, evidence and internal fields."""

    acknowledged: dict[str, int]
    """The time at which each person acknowledged this version, in Unix milliseconds. Lists, and callers who do not
    read all registers, have only the caller's own.
    """
    approved_by: NotRequired[str | None]
    """The login of the second person who approved this version."""
    author: NotRequired[str | None]
    """The login of this version's author."""
    changed_ms: int
    """The time of this version, in Unix milliseconds."""
    closed_ms: NotRequired[int | None]
    """The time at which it was closed, in Unix milliseconds."""
    created_ms: int
    """The time of the first version, in Unix milliseconds."""
    etag: NotRequired[str]
    """The tag of this version, for `If-Match` of a change."""
    evidence: list[RegisterEvidenceView]
    """The evidence, oldest first. A list has only the latest on each topic."""
    expires_ms: NotRequired[int | None]
    """The end of its validity, or its deadline, in Unix milliseconds."""
    fields: dict[str, str]
    """The values by the names of their fields."""
    id: str
    """The name, unique in its kind."""
    kind: str
    """The kind."""
    owner: NotRequired[str | None]
    """The login of the responsible person."""
    sample: bool
    """Whether it is made up, for a sample company."""
    state: str
    """The state: `valid`, `expired`, `closed`, and for an entry with a deadline `open`, `overdue` or `answered`."""
    tenant: str
    """The name of the tenant that has it."""
    title: str
    """The title."""
    version: int
    """The number of the content's version, from 1."""


class RegisterEvidenceInput(TypedDict):
    """A statement about an entry, such as an inspection or a scan."""

    dated_ms: NotRequired[int | None]
    """The time that it speaks for, in Unix milliseconds; now by default."""
    passed: NotRequired[bool | None]
    """Whether it found the subject in order; true by default."""
    sha256: NotRequired[str | None]
    """The SHA-256 of the document, in hexadecimal."""
    text: NotRequired[str]
    """The statement."""
    topic: str
    """One of the topics of the entry's kind."""


class RegisterEvidenceView(TypedDict):
    """Stored evidence."""

    arrived_ms: int
    """The time of its arrival, in Unix milliseconds."""
    by: str
    """The login that submitted it."""
    dated_ms: int
    """The time that it speaks for, in Unix milliseconds."""
    expires_ms: int
    """The time from which it is too old, in Unix milliseconds."""
    passed: bool
    """Whether it found the subject in order."""
    sha256: NotRequired[str | None]
    """The SHA-256 of the document, in hexadecimal."""
    text: str
    """The statement."""
    topic: str
    """The topic."""


class RegisterFieldView(TypedDict):
    """A field of a kind of register."""

    choices: list[str]
    """The allowed values; empty if its type allows any."""
    form: str
    """The type of its value, such as `text`, `date` or `person`."""
    list: bool
    """Whether it has several values, separated by commas."""
    name: str
    """The name."""
    required: bool
    """Whether every entry has it."""


class RegisterImported(TypedDict):
    """The result of an import."""

    changed: int
    """The number of entries that were changed or reopened."""
    closed: int
    """The number of entries that were closed."""
    created: int
    """The number of new entries."""
    encoding_guessed: NotRequired[bool]
    """True if the file is not Unicode, and was taken for Windows-1252: check the accents of its entries."""
    evidence: int
    """The number of pieces of evidence in the file."""
    removed: NotRequired[dict[str, int]]
    """The number of values that empty cells have removed, by field."""
    reopened: NotRequired[list[str]]
    """The ids of the closed entries that are open again."""
    unchanged: int
    """The number of entries that were there already."""
    undated: NotRequired[bool]
    """True if evidence has no date. It counts for the safeguards from now, and for the measures not at all."""


class RegisterKindList(TypedDict):
    """The kinds of registers."""

    kinds: list[RegisterKindView]
    """The kinds, by name."""


class RegisterKindView(TypedDict):
    """A kind of register."""

    about: str
    """The description of an entry."""
    expiry: str
    """The expiry of an entry: `optional`, `required`, `none`, or a `deadline` that the server sets."""
    fields: list[RegisterFieldView]
    """The fields of an entry."""
    name: str
    """The name."""
    platform_only: bool
    """Whether only the platform has such entries."""
    topics: dict[str, int]
    """The topics of evidence, each with the time for which it counts, in milliseconds."""


class RejectedRules(TypedDict):
    """Rules that failed their trial."""

    rules: list[str]
    """The ids of the new rules among them, at most a hundred."""
    why: str
    """The reason."""


class RelatedIncident(TypedDict):
    """Another incident that involves the same entities."""

    id: str
    """The incident's id."""
    last_ms: int
    """The time of its last event, in Unix milliseconds."""
    shared: list[str]
    """At most three entities that both incidents involve, such as `user:ann`."""
    status: IncidentStatus
    """The status."""
    title: str
    """The title."""


class ReleaseList(TypedDict):
    """The releases."""

    releases: list[ReleaseView]
    """The releases, newest first."""


class ReleaseView(TypedDict):
    """A release."""

    author: str
    """The login of the person who proposed it."""
    reports: list[str]
    """The result and the SHA-256 of each report."""
    sha256: str
    """The SHA-256 of the program."""
    signed_ms: int
    """The time of the sign-off, in Unix milliseconds."""
    signer: str
    """The login of the person who signed it off."""
    valid: bool
    """Whether the sign-off still counts. It is void once the signer's right is revoked or the release is closed."""
    version: str
    """The version."""


class RemainsView(TypedDict):
    """Data of a person that an erasure does not remove, or not yet."""

    count: int
    """The number of items; 0 if they could not be counted."""
    until_ms: NotRequired[int | None]
    """The time at which the last of them goes, in Unix milliseconds, if that is known."""
    what: str
    """The kind and place of the data."""
    why: str
    """The reason."""


class RemovedNode(TypedDict):
    """A node that was removed, with the record of its key."""

    attested_by: NotRequired[str | None]
    """The login of the person who has stated that its disk is destroyed."""
    destroyed_ms: NotRequired[int | None]
    """The time at which its key or disk was destroyed; none while the disk may be readable."""
    evidence: NotRequired[str | None]
    """Their reference, such as the number of a certificate."""
    keys: list[str]
    """The keys that the node has reported as destroyed."""
    name: str
    """The name."""
    region: str
    """The name of its region."""
    removed_ms: int
    """The time of its removal, in Unix milliseconds."""


class RenamedTechnique(TypedDict):
    """A technique with a new id."""

    now: str
    """The current id."""
    since: int
    """The version of the matrix that introduced the new id."""
    written: str
    """The id in the rule."""


class ReplicaComparison(TypedDict):
    """The result of comparing the replicas of a region. They are equal if both lists are empty."""

    different: list[str]
    """The groups whose replicas differ, each with its nodes."""
    unchecked: list[str]
    """The groups that were not compared in full, each with the reason."""


class RestoreProgress(TypedDict):
    """The progress of a version's restore."""

    state: RestoreState
    """The state after the request."""
    wanted: list[int]
    """The positions of the parts to send, from 0. Only a request without bytes gets them."""


class RetainedVersion(TypedDict):
    """A version of a recording that a lock has kept from an erasure."""

    bucket: str
    """The bucket."""
    id: str
    """The id of the version."""
    reason: str
    """The lock, in words."""


class RetentionChanges(TypedDict):
    """Changes of what is kept: all or none take effect."""

    holds: NotRequired[list[LegalHold]]
    """Legal holds to place or end."""
    logs: NotRequired[dict[str, int]]
    """The new times in seconds, by kind."""
    tables: NotRequired[list[TableRetention]]
    """The new times of tables."""


class RetentionView(TypedDict):
    """The times for which data is kept."""

    holds: list[LegalHold]
    """The tenants under a legal hold. Nothing of them is removed."""
    logs: list[LogRetention]
    """The time for each kind of data that the platform keeps by itself."""
    tables: list[TableRetention]
    """The tables whose records are deleted if nobody changes them. All others keep theirs."""


class RiskView(TypedDict):
    """The components of an incident's risk."""

    criticality: str
    """The highest criticality among the entities involved: `low`, `normal`, `high` or `vital`."""
    level: str
    """The level: `info`, `low`, `medium`, `high` or `critical`."""
    rules: dict[str, int]
    """The contribution of each rule before the factors are applied, in thousandths of a point."""
    score: int
    """The total, in points."""
    tactics: list[str]
    """The tactics through which the attack progressed. Each after the first adds a quarter to the risk."""


class RotatedNode(TypedDict):
    """The part of a node in a rotation."""

    destroyed: list[str]
    """The names of the keys that it has destroyed: of its store, then of tenants."""
    done_ms: NotRequired[int | None]
    """The time at which it was done, in Unix milliseconds."""
    key: NotRequired[str | None]
    """The name of its new store key; none if it is not done, or its data is not encrypted."""
    node: str
    """The node."""
    region: str
    """The region."""


class RotationList(TypedDict):
    """A list of rotations."""

    rotations: list[RotationView]
    """The rotations, newest first."""


class RotationView(TypedDict):
    """A rotation of the store keys of all nodes."""

    destroy: bool
    """Whether deleted and erased data leaves the files first."""
    erasures: list[int]
    """The erasures whose keys it destroys."""
    id: int
    """The number."""
    nodes: list[RotatedNode]
    """The present nodes, except those that have joined after its end."""
    requested_ms: int
    """The time of the request, in Unix milliseconds."""
    undestroyed_nodes: NotRequired[list[str]]
    """The nodes that were removed without doing their part, and whose keys are not known to be destroyed."""


class RuleCount(TypedDict):
    """A counter of one rule."""

    count: int
    """The count."""
    rule: str
    """The rule's id."""


class RuleView(TypedDict):
    """A rule that the responding node has loaded."""

    alerts: bool
    """Whether the rule raises alerts, or only feeds correlations."""
    audience: str
    """The owner of the events that the rule evaluates: `platform`, `tenants` or `tenant`."""
    id: str
    """The rule's id."""
    kind: str
    """The kind: `rule`, or the type of a correlation such as `event_count`."""
    level: Severity
    """The severity of its alerts."""
    name: NotRequired[str | None]
    """The rule's name, if it differs from the id."""
    semantic_hash: str
    """A hash of the rule's meaning."""
    shadow: bool
    """Whether the rule is in shadow mode: it counts the alerts that it would raise and raises none."""
    status: str
    """The rollout status as text: `in charge`, `on trial in shadow`…."""
    tags: list[str]
    """The rule's tags, such as `attack.t1110`."""
    tenant: NotRequired[str | None]
    """The tenant, if the rule applies to one tenant only."""
    title: str
    """The rule's title."""
    trial: NotRequired[RuleTrial | None]


class RuleDetail(RuleView):
    """A rule with its details."""

    description: NotRequired[str | None]
    """The rule's description."""
    entity_fields: NotRequired[dict[str, list[str]]]
    """The fields of events that can name a `user`, an `address`, a `host` or a `badge`, for writing an exception."""
    made_of: list[RuleSource]
    """The rules on single events that this rule is made of. Exceptions are written for these."""
    pack_folder: NotRequired[str | None]
    """The folder of the stored settings that has its pack, if `packs.toml` names that. Only for the platform."""
    runbook: NotRequired[str | None]
    """The name of the file beside the rule that contains instructions for responders."""
    runbook_text: NotRequired[str | None]
    """The content of that file, if the responding node has it."""
    shares_events_with: NotRequired[list[str]]
    """The other rules that alert from the same events, so that an exception silences them too. Only for the
    platform.
    """
    would_raise: list[WouldRaise]
    """The first alerts that the rule would have raised in shadow mode, at most five."""


class RuleException(TypedDict):
    """An exception: a Sigma filter that the responding node has loaded."""

    description: NotRequired[str | None]
    """The filter's description."""
    file: str
    """The file that has it."""
    line: int
    """The line at which it begins."""
    narrowed: int
    """The number of rules that it narrows."""
    rules: NotRequired[list[str] | None]
    """The ids or names of its rules, as written; `null` for all rules of its log source."""
    title: str
    """The filter's title."""


class RuleExceptionList(TypedDict):
    """A page of exceptions."""

    exceptions: list[RuleException]
    """The exceptions, in the order in which the node has read them."""
    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""


class RuleList(TypedDict):
    """A page of rules."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    rules: list[RuleView]
    """The rules, by id."""
    total: int
    """The number of rules on all pages."""


class RuleMatch(TypedDict):
    """A rule that matches an event."""

    condition: str
    """The condition that holds."""
    fields: list[FieldMatch]
    """The fields that the rule's selections test."""
    title: str
    """The rule's title."""


class RuleNote(TypedDict):
    """A description of a rule, as loaded by the responding node."""

    description: NotRequired[str | None]
    """The rule's description."""
    name: NotRequired[str | None]
    """The rule's name, if it differs from the id."""
    rule: str
    """The rule's id."""
    runbook: NotRequired[str | None]
    """The instructions for responders: a file beside the rule, or a URL."""
    title: str
    """The rule's title."""


class RuleOnTrial(TypedDict):
    """A rule on trial."""

    alerts: int
    """The number of alerts that the rule raised, or would have raised, in this phase."""
    allowed: NotRequired[int | None]
    """The number of alerts allowed so far; `null` while it is not known."""
    rule: str
    """The rule's id."""


class RuleSource(TypedDict):
    """A rule on single events and its log source."""

    category: NotRequired[str | None]
    """The category of the log source."""
    product: NotRequired[str | None]
    """The product of the log source."""
    rule: str
    """The rule's name, or its id if it has no name."""
    service: NotRequired[str | None]
    """The service of the log source."""


class RuleTrial(TypedDict):
    """The progress of a rule's trial. Each rule has its own time: edits of unrelated rules do not change it."""

    alerts: int
    """The number of alerts that the rule raised, or would have raised, in this phase."""
    allowed: NotRequired[int | None]
    """The number of alerts allowed so far; `null` while it is not known."""
    phase: str
    """The phase: `shadow`, then `watched` after the rule became active."""
    since_ms: int
    """The start of the phase, in Unix milliseconds."""
    until_ms: int
    """The end of the phase, in Unix milliseconds, unless the rule raises too many alerts."""


class RulesOnTrial(TypedDict):
    """Rules on trial."""

    events: int
    """The number of events seen in this phase."""
    is_foretold: bool
    """Whether the expected alert rates of the rules are known. The trial does not end before."""
    new: int
    """The number of rules that are new or changed in meaning."""
    rules: list[RuleOnTrial]
    """The hundred of them with the most alerts."""
    set: str
    """A hash of the rules."""
    since_ms: int
    """The start of this phase of the trial, in Unix milliseconds."""


class S3Credentials(TypedDict):
    """The settings of a client of S3. They have the rights of the session or the secret that asked for them."""

    access_key_id: str
    """The value of `AWS_ACCESS_KEY_ID`."""
    endpoint: NotRequired[str | None]
    """The value of `AWS_ENDPOINT_URL`; none if the node that responds does not serve S3."""
    endpoints: NotRequired[dict[str, list[str]]]
    """The endpoints of the nodes that respond, by region of the tenant. The credentials work at all of them."""
    expires_ms: int
    """The time at which they end at the latest, in Unix milliseconds."""
    region: str
    """The value of `AWS_DEFAULT_REGION`."""
    secret_access_key: str
    """The value of `AWS_SECRET_ACCESS_KEY`."""


class SavedSearch(TypedDict):
    """A saved search."""

    by: str
    """The login of the user who saved it."""
    dialect: NotRequired[SqlDialect | None]
    id: str
    """The id, which follows from the name."""
    language: SearchLanguage
    """The language of the text."""
    name: str
    """The name."""
    text: str
    """The terms or the statement."""


class SavedSearchList(TypedDict):
    """The saved searches of a tenant."""

    searches: list[SavedSearch]
    """The searches, by name."""


class SetPriority(TypedDict):
    """A priority for an incident."""

    priority: NotRequired[Priority | None]
    why: NotRequired[str | None]
    """The reason."""


class SetSeverity(TypedDict):
    """A severity for an incident."""

    severity: NotRequired[Severity | None]
    why: NotRequired[str | None]
    """The reason."""


class SetStatus(TypedDict):
    """A new status for an incident. It is closed by its own route; reopening it needs a reason."""

    status: IncidentStatus
    """The status: `in_progress`, `on_hold` or `resolved`."""
    why: NotRequired[str | None]
    """The reason."""


class SettingsChange(TypedDict):
    """A change of the settings. Files that it does not name stay."""

    base: NotRequired[int | None]
    """The version that must be in force."""
    delete: NotRequired[list[str]]
    """The paths of the files to delete."""
    dry_run: NotRequired[bool]
    """Whether the change is only checked."""
    files: NotRequired[dict[str, str]]
    """The text of new and changed files by their paths."""
    reason: NotRequired[str]
    """The reason, for the list of versions and for approvers."""


class SettingsChanged(TypedDict):
    """The result of a change."""

    changes: list[str]
    """The changed files, in words."""
    diff: str
    """The change as a unified diff. A long one is cut off, and says so."""
    unchecked: list[str]
    """The nodes that did not respond, and so have not checked the change."""
    version: int
    """The version in force."""


class SettingsFiles(TypedDict):
    """The files of a version."""

    files: dict[str, str]
    """The text of each file by its path."""


class SettingsStatus(TypedDict):
    """The versions of the settings, and the one that each node runs."""

    nodes: list[NodeSettings]
    """All nodes."""
    version: int
    """The version in force; 0 if the files of each node count."""
    versions: list[SettingsVersionView]
    """The versions that are kept, newest first."""


class SettingsVersionView(TypedDict):
    """A version of the settings."""

    at_ms: int
    """The time at which it was stored, in Unix milliseconds."""
    by: str
    """The login of its author."""
    changes: list[str]
    """The changed files, in words."""
    reason: str
    """The author's reason."""
    version: int
    """The number."""


class ShardReport(TypedDict):
    """A report of the node that runs a shard, written at most every ten seconds. Counters restart when another node
    takes over the shard.
    """

    at_ms: int
    """The time of the report, in Unix milliseconds."""
    correlations: int
    """The number of active correlations."""
    counts: dict[str, int]
    """All counters, named as in the metric `holdfast_detection_events_total`."""
    has_same_rules: bool
    """Whether the reporting node has loaded the same rules as the responding node."""
    keys: int
    """The number of group keys that correlations keep in memory."""
    late_spans: int
    """The number of time spans whose stored events will be evaluated again because an event arrived late."""
    losses: dict[str, int]
    """The counters that indicate missed detections: lost keys, entries and rows, and late events that were not
    evaluated. Empty if there are none.
    """
    phase: str
    """The rollout phase: `steady`, `shadow` while new rules run beside the active ones, or `watched` after they
    became active.
    """
    rejected: NotRequired[RejectedRules | None]
    remembered: int
    """The number of event ids kept for deduplication."""
    rules: int
    """The number of active rules on single events."""
    set: str
    """A hash of the active rules."""
    shadows: list[RuleCount]
    """The number of alerts that rules with `shadow: true` would have raised, for the hundred rules with the most."""
    trial: NotRequired[RulesOnTrial | None]


class ShardStatus(TypedDict):
    """A shard of the detector. It runs a part of the rules on all events."""

    epoch: NotRequired[int | None]
    """The epoch of the shard's lease."""
    node: NotRequired[str | None]
    """The node that runs the shard; `null` while none does."""
    report: NotRequired[ShardReport | None]
    shard: int
    """The shard's number."""
    streams: list[StreamStatus]
    """The event streams that the shard reads."""


class SignLogReview(TypedDict):
    """A review."""

    decisions: list[LogDecision]
    """A decision for each item, in their order."""
    hash: str
    """The `hash` of what was reviewed."""
    until_ms: int
    """The `until_ms` of what was reviewed."""


class SignSiteReview(TypedDict):
    """The review of a site's visits."""

    from_ms: NotRequired[int | None]
    """The `from_ms` of what was reviewed; by default the end of the last review."""
    hash: str
    """The `hash` of what was reviewed."""
    objects: NotRequired[bool]
    """Whether the reviewer objects. The evidence then fails, and an alert is raised."""
    until_ms: int
    """The `until_ms` of what was reviewed."""
    why: NotRequired[str | None]
    """The reviewer's findings. Mismatches and objections need them."""


class SigningRequest(TypedDict):
    """The API server of a node."""

    certificate: str
    """Its present certificate, as PEM."""
    host: str
    """The host at which clients reach it."""
    node: str
    """The name of the node."""


class SigningRequests(TypedDict):
    """The certificates whose keys the offline authority signs. All are PEM."""

    nodes: list[SigningRequest]
    """The API servers, which it signs otherwise. Those with a certificate of another CA are left out."""
    offline: list[str]
    """The offline authorities that can sign."""
    online: list[str]
    """The online authorities, which it cross-signs if its certificate allows that."""
    silent: list[str]
    """The names of the nodes that do not respond."""


class SiteAttestation(TypedDict):
    """The latest evidence of a site on a topic."""

    by: str
    """The login that submitted it."""
    dated_ms: int
    """The time that it speaks for, in Unix milliseconds."""
    expires_ms: int
    """The time from which it is too old, in Unix milliseconds."""
    passed: bool
    """Whether it found the site in order."""
    text: str
    """The statement."""
    topic: str
    """The topic, such as `fire`."""


class SiteDevice(TypedDict):
    """A badge reader or a sensor."""

    due_ms: int
    """The time from which it counts as silent, in Unix milliseconds."""
    heard_ms: NotRequired[int | None]
    """The time of its last event, in Unix milliseconds."""
    name: str
    """The reader's door, or the sensor's id."""
    quantity: NotRequired[str | None]
    """The quantity that a sensor measures."""
    state: SiteDeviceState
    """The state."""
    value: NotRequired[float | None]
    """A sensor's last reading."""


class SiteGrant(TypedDict):
    """A person's permission to enter a site."""

    id: int
    """The number of the access request."""
    purpose: str
    """The purpose."""
    until_ms: int
    """The end, in Unix milliseconds."""
    user: str
    """The person's login."""
    why: str
    """The reason in the request."""


class SiteList(TypedDict):
    """A list of sites."""

    sites: list[SiteView]
    """The open sites, by id."""


class SiteReconciliation(TypedDict):
    """The visits of a site that took place in a period, or were reported in it."""

    from_ms: int
    """The beginning, in Unix milliseconds."""
    hash: str
    """The SHA-256 of the site, the period and all its visits, which a review signs."""
    mismatch_count: int
    """The number of mismatches."""
    mismatches: list[SiteVisit]
    """The first 1,000 mismatches."""
    site: str
    """The site's id."""
    until_ms: int
    """The end, exclusive, in Unix milliseconds."""
    visit_count: int
    """The number of visits, with the mismatches."""
    visitors: list[SiteVisitor]
    """The people whom a grant let in, by login."""
    visits: list[SiteVisit]
    """The first 1,000 visits that are no mismatches."""


class SiteView(TypedDict):
    """A site and its present state."""

    attestations: list[SiteAttestation]
    """The latest evidence on each topic."""
    group: str
    """The access group whose members may enter."""
    id: str
    """The id in the register `site`."""
    kind: str
    """The type: `server` or `terminal`."""
    last_event_ms: NotRequired[int | None]
    """The time of the last event of a reader, in Unix milliseconds."""
    people: list[SiteGrant]
    """The people who may enter now."""
    readers: list[SiteDevice]
    """The badge readers."""
    regions: list[str]
    """The regions whose nodes stand there."""
    review_due_ms: int
    """The time by which the visits have to be reviewed, in Unix milliseconds."""
    revocations: list[BadgeRevocation]
    """The badges that had to be disabled, or have to be."""
    sample: bool
    """Whether it is made up, for a sample company."""
    sensors: list[SiteDevice]
    """The sensors."""
    title: str
    """The name."""


class SiteVisit(TypedDict):
    """A use of a badge, compared with the grants at its time."""

    at_ms: int
    """The time that the reader states, in Unix milliseconds."""
    badge: NotRequired[str | None]
    """The badge's number."""
    direction: NotRequired[str | None]
    """The direction: `in` or `out`."""
    door: NotRequired[str | None]
    """The door."""
    grant: NotRequired[int | None]
    """The number of the access request that permits it."""
    opened: bool
    """Whether the door opened, or may have."""
    outcome_unknown: NotRequired[bool]
    """True if the reader's outcome is an unknown word, so that nobody knows whether the door opened."""
    person: NotRequired[str | None]
    """The holder's login, or else the name that the reader states."""
    recorded_ms: int
    """The time at which it was reconciled, in Unix milliseconds."""
    verdict: VisitVerdict
    """The result of the comparison."""


class SiteVisitor(TypedDict):
    """The granted visits of one person."""

    count: int
    """The number of visits."""
    first_ms: int
    """The first time, in Unix milliseconds."""
    last_ms: int
    """The last time, in Unix milliseconds."""
    user: str
    """The login."""


class SlowRequest(TypedDict):
    """A slow request, without its keys, filters and values."""

    at_ms: int
    """The time of the response, in Unix milliseconds."""
    id: str
    """The id in the header `Holdfast-Request` and in the audit log."""
    node: str
    """The node that served it."""
    route: str
    """The method and the route's template."""
    status: int
    """The status of the response."""
    table: NotRequired[str | None]
    """The table that a `GET` has read."""
    tenant: str
    """The tenant of its session."""
    took_ms: int
    """The time from its arrival to the response."""


class SourceReport(TypedDict):
    """The sources of a region, and the rules that their events cannot match. It covers the last 24 hours, and for
    each node at most the time since its start.
    """

    region: str
    """The region."""
    sources: list[SourceView]
    """Each source on each node that has received its events, by tenant and name."""
    unfed: list[UnfedRules]
    """The rules of the responding node that cannot match, by reason. Those that lack fields come first."""
    unreached: list[str]
    """The nodes that did not respond. Their sources are missing, so rules may be listed wrongly."""


class SourceView(TypedDict):
    """The events that one source has sent to detection through one node."""

    events: int
    """The number of events, including dead letters."""
    has_fallen: bool
    """Whether the share has fallen below half of the usual one, and has not recovered."""
    has_unjoined_calls: NotRequired[bool]
    """Whether it sends records of calls that are not joined, so that rules count each as a call."""
    last_ms: int
    """The time at which the last event was received, in Unix milliseconds."""
    latest_share: float
    """The understood share of the last 50 events, from 0 to 1."""
    node: str
    """The node that received the events."""
    source: str
    """The name of a source of the pipeline, or `api/` and the `source` of `POST /v1/events`."""
    tenant: str
    """The tenant that owns the events."""
    understood: int
    """The number of events whose meaning a parser knew."""
    usual_share: NotRequired[float | None]
    """The mean of that share over time; `null` before 100 events."""


class Split(TypedDict):
    """Alerts to move to a new incident."""

    alerts: list[str]
    """The ids of the alerts: not all of the incident's."""
    why: NotRequired[str | None]
    """The reason."""


class SqlColumn(TypedDict):
    """A column of the result of a query."""

    kind: str
    """The type of its values, named as that of a field: `bool`, `int`, `float`, `text`, `bytes`, `time`, `date` or
    `decimal`. Lists and maps are texts in JSON.
    """
    name: str
    """The name that `AS` gives it, or else its field or expression."""


class SqlQuery(TypedDict):
    """A query in SQL."""

    dialect: NotRequired[SqlDialect | None]
    parameters: NotRequired[list[Any]]
    """The values of `$1`, `$2` and so on. A text takes its type from its place, as a quoted constant does. A list is
    for `x = ANY ($1)`.
    """
    sql: str
    """One `SELECT`. A table has its fields as columns, and `key`, or `_key` if a field has that name."""
    time_zone: NotRequired[str | None]
    """The time zone in which days begin and times without a zone are meant, such as `Europe/Berlin`. Default `UTC`."""
    timeout_ms: NotRequired[int | None]
    """The time after which the query is refused, in milliseconds: up to 25,000, default 20,000."""


class SqlResult(TypedDict):
    """The result of a query in SQL."""

    columns: list[SqlColumn]
    """The columns."""
    dialect: NotRequired[SqlDialect | None]
    rows: list[list[Any]]
    """The rows, each with a value for each column, written as in records."""
    truncated: bool
    """Whether further rows were left out because the result was too large."""


class StartClock(TypedDict):
    """A reporting deadline to start."""

    aware_ms: NotRequired[int | None]
    """The time at which the incident became known, in Unix milliseconds; now if absent."""
    clock: ClockKind
    """The kind."""
    limit_hours: NotRequired[int | None]
    """The contractual limit in hours; never more than the law allows."""
    subject: str
    """The authority, controller or tenant that the report is addressed to or is about."""
    why: NotRequired[str | None]
    """The reason."""


class StatusFinding(TypedDict):
    """The state of one area in some places."""

    area: str
    """One of `nodes`, `replication`, `copies`, `files`, `healing`, `backups`, `pipeline`, `paging`, `detection`,
    `settings`, `certificates`, `disks`, `changes`, `upgrade`, `measures`, `deadlines` and `scope`.
    """
    due_ms: NotRequired[int | None]
    """The time of a deadline, in Unix milliseconds."""
    kind: NotRequired[str | None]
    """The kind of a deadline, such as `secret`, `grant` or `password`."""
    level: StatusLevel
    """The gravity."""
    next: NotRequired[str | None]
    """The next step, unless all is well. For a deadline it is a command line, also at the level `ok`, in which words
    in capitals stand for what a person must supply; `null` if the caller has nothing to do now.
    """
    places: list[str]
    """The regions or nodes; none for the whole cluster."""
    text: str
    """The finding in words."""


class StatusReport(TypedDict):
    """The findings about all regions, and the deadlines, as far as the session sees them."""

    cluster: str
    """The name of the cluster."""
    findings: list[StatusFinding]
    """The findings, worst first."""
    level: StatusLevel
    """The worst level of any finding."""
    scope: NotRequired[StatusScope]
    """The extent of the report. Only with `cluster` does `level` say anything about the cluster."""


class StopClock(TypedDict):
    """A reporting deadline to cancel because no report is needed."""

    clock: ClockKind
    """The kind of the deadline."""
    subject: str
    """The subject of the deadline, as given when it was started."""
    why: str
    """The reason."""


class StreamStatus(TypedDict):
    """The progress of a shard in a stream. Progress of the last second may not be stored yet."""

    behind: int
    """The number of unread events."""
    behind_ms: NotRequired[int | None]
    """The age of the oldest unread event, in milliseconds; `null` if there is none."""
    head: int
    """The position of the next event to be written."""
    next: int
    """The position of the next event to read."""
    stream: str
    """The stream: an audit log, or events received from other systems."""


class StrictChanges(TypedDict):
    """A change of strict mode. Exactly one member is set."""

    delegate_accounts_hours: NotRequired[int | None]
    """Lets the platform manage the tenant's accounts for this many hours; 0 ends that."""
    delegate_values_hours: NotRequired[int | None]
    """Lets the platform see the tenant's events and audit values for this many hours; 0 ends that."""
    enabled: NotRequired[bool | None]
    """Turns it on or off. Turning it off needs a second person, and opens an incident."""


class StrictRefusal(TypedDict):
    """Something that works only without strict mode."""

    reason: str
    """The refusal, and its reason."""
    subject: str
    """The account, group or node."""
    tenant: str
    """The tenant's name."""


class StrictView(TypedDict):
    """The strict mode of a tenant, or for the tenant `platform` of the whole cluster."""

    accounts_delegated_until_ms: NotRequired[int | None]
    """The time until which the platform may manage the tenant's accounts, in Unix milliseconds."""
    approvers: list[str]
    """The logins of the people who can be the second person."""
    enabled: bool
    """Whether the tenant's own switch is on."""
    refusals: list[StrictRefusal]
    """Everything that strict mode refuses, or would refuse, in the present state."""
    set_up: bool
    """Whether the tenant has had two approvers, so that changes of approvers and of the policy need a second person."""
    strict: bool
    """Whether strict mode applies, by the tenant's own switch or that of the cluster."""
    tenant: str
    """The tenant's name."""
    values_delegated_until_ms: NotRequired[int | None]
    """The time until which the platform may see the tenant's events and audit values, in Unix milliseconds."""


class Stuck(TypedDict):
    """Something that is faulty or makes no progress."""

    since_ms: NotRequired[int | None]
    """The time since when it has lasted, in Unix milliseconds, if known."""
    what: str
    """The affected node, region, group, link, clock, backups or recordings."""
    why: str
    """The reason."""


class SubjectAct(TypedDict):
    """A step, with its input."""

    dry_run: NotRequired[bool]
    """Whether `find` only returns its result."""
    matches: NotRequired[list[str]]
    """The ids of matches."""
    records: NotRequired[dict[str, list[str]]]
    """The keys of records by table, and the names of recordings by bucket. Only the ids of their versions are
    stored.
    """
    step: SubjectStep
    """The step."""
    subjects: NotRequired[list[str]]
    """Values of the metadata `subject`, which are searched in the buckets that the session may read, and not stored."""
    text: NotRequired[str | None]
    """The answer."""
    unerased: NotRequired[bool]
    """Whether `close` may go on although `erase` was refused."""
    values: NotRequired[list[str]]
    """The person's mail addresses, telephone numbers, names and ids: at most 20. Only keyed hashes are stored."""


class SubjectMatch(TypedDict):
    """A record or recording that a search has found."""

    dropped: bool
    """Whether that is dropped."""
    field: str
    """The field that has matched."""
    id: str
    """Its id within the request."""
    key: NotRequired[str | None]
    """The key or the recording's name, if the session may read it; the id of a recording that is gone or unfinished."""
    place: MatchPlace
    """The place of that value."""
    reason: MatchReason
    """The kind of match."""
    state: MatchState
    """Whether it is part of the request."""
    table: str
    """The table or bucket."""


class SubjectReader(TypedDict):
    """The reads of one account in one table and region, by one route."""

    account: str
    """The login."""
    doubt: NotRequired[ReaderDoubt | None]
    first_ms: int
    """The time of the first read, in Unix milliseconds."""
    last_ms: int
    """The time of the last read, in Unix milliseconds."""
    reads: int
    """The number of entries in the audit log."""
    region: str
    """The region that served the reads."""
    route: str
    """The route: `record`, `list`, `changes`, `conflicts`, `duplicates`, `check`, `audit`, `sql`, `listen` or
    `metadata`.
    """
    table: str
    """The name that the table or bucket had at the time."""


class SubjectReaders(TypedDict):
    """The readers in a part of the audit logs. The same reader can be on several pages."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end. An empty page can have one."""
    readers: list[SubjectReader]
    """The readers, by account."""
    unsearched: list[UnsearchedLog]
    """The regions and periods that may have further readers. The answer is complete only if no page names any."""


class SubjectRequest(TypedDict):
    """A request of a data subject."""

    closed_ms: NotRequired[int | None]
    """The time at which it was answered, in Unix milliseconds."""
    due_ms: int
    """The deadline, in Unix milliseconds."""
    exported: NotRequired[dict[str, list[RecordView]] | None]
    """The records by table, in the response to `export`. A version of a recording has the fields `name` and `bytes`."""
    id: str
    """The reference."""
    owner: str
    """The login of the responsible person."""
    records: dict[str, list[str]]
    """The keys of the person's records by table, and the ids of their recordings' versions by bucket. Only
    administrators and the owner see them, and those that a search has found only if they may read the table.
    """
    restricted: int
    """The number of its records that are restricted now."""
    right: str
    """The right."""
    search: NotRequired[SubjectSearch | None]
    searching: NotRequired[bool]
    """Whether the step is still searching. Send it again until this is absent; nothing has changed before."""
    steps: list[str]
    """The steps so far, in words."""
    unconfirmed_regions: NotRequired[list[str]]
    """The regions that have not confirmed a step `restrict`. They serve the records until they learn of it."""


class SubjectRequestList(TypedDict):
    """The requests of a tenant's data subjects."""

    requests: list[SubjectRequest]
    """The open requests by deadline, then the latest closed ones."""


class SubjectSearch(TypedDict):
    """The result of a search for a person."""

    matches: list[SubjectMatch]
    """The matches in tables and buckets."""
    remains: list[RemainsView]
    """The matches in other places, which are neither exported nor erased."""
    unsearched: list[str]
    """The places that were left out, each with the reason. `export` and `erase` are refused while there are any."""


class Suppress(TypedDict):
    """A mute of an incident's notifications. Its risk is still computed."""

    until_ms: int
    """The time at which the mute ends, in Unix milliseconds; at most seven days ahead."""
    why: str
    """The reason."""


class TableChanges(TypedDict):
    """Changes of a table: all are made, or none."""

    add_fields: NotRequired[list[FieldSpec]]
    """Fields to add. Existing records do not have them yet."""
    add_indexes: NotRequired[list[list[str]]]
    """Indexes to add, each a list of columns: `name`, `fold(name)`, either with ` desc`, `each(phones)` or
    `words(name)`. Lists of records can be filtered and sorted by them once they are ready.
    """
    add_unique_indexes: NotRequired[list[list[str]]]
    """Indexes to add whose values are unique, or existing ones to make so."""
    change_fields: NotRequired[list[FieldSpec]]
    """Fields that get another type, merge rule or other rules, described as a whole. Stored values are converted
    when they are read.
    """
    combine_reads: NotRequired[bool | None]
    """Whether a session's reads by key share entries of the audit log, as the records of a query do."""
    drop_indexes: NotRequired[list[list[str]]]
    """Indexes to drop."""
    expires_at: NotRequired[str | None]
    """The `time` field at whose value a record is deleted; an empty text for none. It gets an index."""
    history_days: NotRequired[int | None]
    """The number of days for which earlier versions of records are kept; 0 for none."""
    rename_fields: NotRequired[dict[str, str]]
    """Fields to rename: their present names, with the new ones."""
    retire_fields: NotRequired[list[str]]
    """Fields to remove. Their values are hidden permanently, also if a new field gets the same name."""
    strong: NotRequired[bool | None]
    """Whether all writes take effect in the tenant's home region."""
    swap_with: NotRequired[str | None]
    """The table to exchange names with, and with them grants, references and the retention period. Allows no other
    change.
    """


class TableCheck(TypedDict):
    """The result of comparing the records that a session may read with a change of their table."""

    checked: int
    """The number of records that were read; 0 if the change concerns none."""
    complete: bool
    """Whether the check reached the end of the table within its limits of time and memory."""
    count: int
    """The number of records that are in the way."""
    obstacles: list[Obstacle]
    """The first 100 of them, by key."""
    unchecked: list[str]
    """The fields that were not checked, because the session may not read them or the table that they refer to, or
    because this region does not have the records.
    """


_TableCopy = TypedDict("_TableCopy", {"from": NotRequired[str | None]})


class TableCopy(_TableCopy):
    """A copy of a table that is being made."""

    name: str
    """The name that it will have."""
    records: NotRequired[int | None]
    """The number of records that it has; `null` before it begins, outside of the tenant's home region, and for a
    session that may not read all of them.
    """


class TableList(TypedDict):
    """A list of tables."""

    copying: NotRequired[list[TableCopy]]
    """Copies that do not have all records yet, for those who may make some."""
    dropped: NotRequired[list[DroppedTable]]
    """Dropped tables that can be restored, for those who may do so."""
    tables: list[TableView]
    """The tables, by name."""


class TableRetention(TypedDict):
    """The time after which a table's records are deleted."""

    agreed: NotRequired[bool]
    """Whether the table has no period of its own, and this is that of the tenant's agreement. A change ignores it."""
    days: NotRequired[int | None]
    """The number of days after the last change of a record; none keeps records until somebody deletes them."""
    seconds: NotRequired[int | None]
    """The time in seconds instead of `days`. Only clusters for development accept less than a day."""
    table: str
    """The table, or a bucket: each version of a recording is then purged this long after its upload, or once its
    lock has ended.
    """
    tenant: str
    """The tenant."""


class TableSource(TypedDict):
    """The table whose records another one began with."""

    moment_ms: int
    """The moment of the records, in Unix milliseconds."""
    table: int
    """Its id."""


class TableView(TypedDict):
    """A table."""

    check: NotRequired[TableCheck | None]
    combine_reads: bool
    """Whether a session's reads by key share entries of the audit log, as the records of a query do."""
    copied_from: NotRequired[TableSource | None]
    etag: NotRequired[str]
    """The tag of this version, for `If-Match` of a change."""
    expires_at: NotRequired[str | None]
    """The `time` field at whose value a record is deleted."""
    fields: list[FieldSpec]
    """The fields of the table."""
    history_days: int
    """The number of days for which earlier versions of records are kept."""
    id: int
    """An opaque id that is never reused in the tenant."""
    indexes: list[IndexView]
    """The indexes of the table."""
    name: str
    """The name, unique in the tenant."""
    pending_regions: NotRequired[list[str]]
    """In the response to a change: the regions that may not enforce its constraints yet."""
    restored_from: NotRequired[TableSource | None]
    strong: bool
    """Whether all writes take effect in the tenant's home region."""
    version: int
    """The schema version, increased by every change."""


class TenantChanges(TypedDict):
    """Changes of a tenant."""

    quota: NotRequired[Quota | None]


class TenantLimits(TypedDict):
    """The limits of a tenant's rules."""

    alerts_per_rule_hour: int
    """The highest number of alerts that a rule may raise in an hour. Further ones are only counted, and `holdfast-
    tenant-quota-exceeded` is raised once.
    """
    alerts_show_text: bool
    """Whether alerts contain text of the tenant's events."""
    disabled: list[str]
    """The rules that the tenant has disabled."""
    own: int
    """The number of the tenant's own rules, including rules that it narrows with filters."""
    rules: int
    """The number of rules on single events that apply to the tenant's events, in addition to the platform's."""
    rules_max: int
    """The highest permitted number of the tenant's own rules."""
    tenant: NotRequired[str | None]
    """The tenant; `null` for all tenants without an entry."""


class TenantList(TypedDict):
    """A list of tenants."""

    tenants: list[TenantView]
    """The tenants, by name."""


class TenantLoss(TypedDict):
    """The changes of one tenant that are known to be missing."""

    changes: int
    """The number of changes; each is one transaction."""
    first_ms: int
    """The time of the first, in Unix milliseconds."""
    last_ms: int
    """The time of the last, in Unix milliseconds."""
    tenant: str
    """The name of the tenant."""


class TenantSize(TypedDict):
    """The estimated size of one copy of a tenant's data."""

    recordings_bytes: NotRequired[int | None]
    """The bytes of its recordings in the responding region; `null` if they are not counted there."""
    tables: dict[str, int]
    """The bytes of each table's records before compression, without indexes and earlier versions."""
    tenant: str
    """The tenant's name."""


class TenantView(TypedDict):
    """A tenant."""

    allowed_regions: list[str]
    """The names of the regions that may store its data. The first one is the home region, in which its strong tables
    are written.
    """
    continuity_class: int
    """The continuity class, from 0 (real time) to 3 (supporting)."""
    etag: NotRequired[str]
    """The tag of the quota, for `If-Match` of a change."""
    id: int
    """An opaque id that is never reused."""
    name: str
    """The name, unique in the cluster."""
    quota: Quota
    """The limits on the requests of its users."""


class Term(TypedDict):
    """The time for which somebody holds an office."""

    from_ms: NotRequired[int | None]
    """The first moment; since ever if absent."""
    holder: str
    """The login of the person."""
    until_ms: NotRequired[int | None]
    """The end; open if absent."""


class TestRestores(TypedDict):
    """The test restores that the backup zone has reported for a region."""

    succeeded_ms: NotRequired[int | None]
    """The time of the last successful one, in milliseconds since 1970; `null` before the first."""
    took_ms: NotRequired[int | None]
    """The time that it took, in milliseconds."""


class TicketComment(TypedDict):
    """A comment on a ticket."""

    at_ms: int
    """The time, in Unix milliseconds."""
    by: str
    """The author's login."""
    text: str
    """The text."""


class TicketList(TypedDict):
    """A page of tickets."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    tickets: list[TicketView]
    """The tickets, most recently changed first."""


class TicketSink(TypedDict):
    """The last response of a sink."""

    at_ms: int
    """The time of the response, in Unix milliseconds."""
    refused: NotRequired[str | None]
    """The reason for a permanent rejection; `null` if the sink accepted it."""
    revision: int
    """The revision that the response is about."""
    sink: str
    """The sink's name."""


class TicketView(TypedDict):
    """A ticket."""

    comments: list[TicketComment]
    """The comments, oldest first."""
    description: str
    """The description."""
    etag: Etag
    """The version for `If-Match`, also sent as `ETag`."""
    expected: list[str]
    """The sinks that receive the ticket. If there are none, `sync` stays `pending`."""
    fields: dict[str, str]
    """The fields of the other system."""
    id: str
    """The ticket's id."""
    incident: str
    """The incident that it is about."""
    links: list[str]
    """The links: URLs, tickets and incidents."""
    opened_ms: int
    """The time at which it was opened, in Unix milliseconds."""
    queue: str
    """The queue in the other system."""
    revision: int
    """The number of the newest revision, which is sent to the sinks."""
    sinks: list[TicketSink]
    """The last response of each sink."""
    state: TicketState
    """The state of the work."""
    sync: TicketSync
    """Whether the sinks have accepted that revision."""
    title: str
    """The title."""
    updated_ms: int
    """The time of the last change, in Unix milliseconds."""


class Timeline(TypedDict):
    """The timeline of an incident, oldest first."""

    left_out: int
    """The least number of events that are not listed: those beyond the size limit, and the rest of a burst."""
    moments: list[Moment]
    """The events, alerts and actions."""


class TopologyCancellation(TypedDict):
    """A change to cancel."""

    id: int
    """The number of the running change."""


class TopologyChangeView(TypedDict):
    """A running or ended change."""

    began_ms: int
    """The time of its beginning, in Unix milliseconds."""
    by: str
    """The login of the person who began it."""
    cancelled: bool
    """Whether it was cancelled."""
    ended_ms: NotRequired[int | None]
    """The time of its end."""
    id: int
    """The number."""
    title: str
    """The change in words."""


class TopologyNode(TypedDict):
    """A node in the topology."""

    api: str
    """Its address for clients."""
    groups: list[int]
    """The data groups in which it shall vote."""
    holds: list[int]
    """The data groups of which it has a replica now."""
    leads: list[int]
    """The data groups that it leads."""
    link: str
    """Its address for other nodes."""
    name: str
    """The name."""
    rack: NotRequired[str | None]
    """Its failure domain."""
    reachable: bool
    """Whether it has responded just now."""
    record_bytes: NotRequired[int | None]
    """An estimate of the bytes of tenants' records that it has."""
    state: str
    """`joining`, `active`, `draining` or `leaving`."""
    votes_in_control: bool
    """Whether it shall vote in the control group."""


class TopologyPlan(TypedDict):
    """The effects that a change would have."""

    bytes: int
    """An estimate of the bytes to be copied."""
    epoch: int
    """The epoch of the topology for which it was made."""
    only_copies: NotRequired[list[OnlyCopy]]
    """The things that it would delete, and that have no other copy now. It asks again before it deletes."""
    steps: list[str]
    """The moves and other steps; none if there is nothing to do."""
    title: str
    """The change in words."""
    tolerance: list[str]
    """The failures that each region and the control plane survive afterwards."""
    warnings: list[str]
    """Things to know before it begins."""


class TopologyRegion(TypedDict):
    """A region in the topology."""

    name: str
    """The name."""
    nodes: list[TopologyNode]
    """Its nodes."""
    state: str
    """`joining`, `serving`, `fenced` or `leaving`."""


class TopologyView(TypedDict):
    """The nodes and regions of the cluster, and the running change."""

    description: str
    """The present regions and nodes in the form of `cluster.toml`."""
    epoch: int
    """The version; 0 until the cluster is adopted."""
    finished: list[TopologyChangeView]
    """The latest changes that have ended, newest first."""
    healing: NotRequired[HealingView]
    """The changes that the cluster begins by itself. Earlier releases have none."""
    invitations: list[InvitationView]
    """The tokens that are neither used nor expired."""
    regions: list[TopologyRegion]
    """The regions."""
    removed_nodes: list[RemovedNode]
    """The nodes that were removed."""
    running: NotRequired[TopologyChangeView | None]
    stalled: bool
    """Whether these have not changed for ten minutes."""
    waiting: list[str]
    """The things that the running change, or else a node that has joined, waits for."""


class Transaction(TypedDict):
    """Operations that are executed all or not at all."""

    operations: list[OperationBody]
    """1 to 128 operations. All preconditions are checked against the state before the transaction."""


class TransactionView(TypedDict):
    """The result of a transaction."""

    comparison: NotRequired[Comparison | None]
    durable: Durable
    """The durability reached: `as_asked`, or `locally` if other regions did not confirm in time. In that case do not
    repeat the transaction, but poll its durability.
    """
    results: list[OperationResult]
    """The result of each operation, in order."""


class TrustView(TypedDict):
    """The authorities, certificates and signing keys of the cluster."""

    audit_keys: list[RegionAuditKeys]
    """The regions whose audit key was rotated."""
    authorities: list[AuthorityView]
    """The trusted authorities; none before the cluster is adopted."""
    next_session_key: NotRequired[int | None]
    """The number of the session key that will sign shortly."""
    nodes: list[NodeCertificates]
    """All nodes."""
    rotation: NotRequired[AuthorityRotationView | None]
    session_keys: list[int]
    """The numbers of the keys whose sessions are valid. The last one signs."""


class Undo(TypedDict):
    """A merge, split or undo to revert."""

    change: str
    """The `id` of the change in the history."""
    why: str
    """The reason."""


class UnfedRules(TypedDict):
    """Rules and correlations that cannot match for the same reason."""

    fields: list[str]
    """The fields that they need and its events lack. Empty if no event of the log source arrives."""
    log_source: str
    """The log source that they read, such as `product: linux, service: sshd`, or `any`."""
    rules: list[str]
    """Their names, or the ids of those without one."""


class UnsearchedLog(TypedDict):
    """A part of a region's audit logs that was not searched."""

    reason: str
    """The reason, in words."""
    region: str
    """The region."""
    until_ms: NotRequired[int | None]
    """The end of the period, in Unix milliseconds; `null` if it has none, or that is not known."""


class UserChanges(TypedDict):
    """Changes of a user. Everything that is absent stays. All sessions of the user end."""

    change: NotRequired[str | None]
    """The change request that this carries out, such as `CHG-1042`: at most 64 letters, digits, `-`, `_` and `.`.
    Without one, granting a privileged role raises an alert.
    """
    disabled: NotRequired[bool | None]
    """Whether the user is disabled, and can not log in."""
    email: NotRequired[str | None]
    """The address for notifications about access; empty for none."""
    grants: NotRequired[list[Grant] | None]
    """The roles, instead of those before."""
    left: NotRequired[bool]
    """Whether the person has left: the account ends permanently, with all its access and credentials."""
    new_second_factor: NotRequired[bool]
    """Whether the user gets a new second factor, because the old one was lost. All passkeys are removed."""
    password: NotRequired[str | None]
    """A new password, which must be changed at the next login."""
    person: NotRequired[str | None]
    """The person's name."""
    sso_name: NotRequired[str | None]
    """The person's name at the tenant's identity provider; empty for none. A first one takes the password away."""
    unlock: NotRequired[bool]
    """Whether the lockout after wrong passwords ends."""


class UserList(TypedDict):
    """A list of users."""

    users: list[UserView]
    """The users, by login."""


class VerificationView(TypedDict):
    """The result of the search by which an erasure checks itself."""

    remains: list[RemainsView]
    """The person's data that stays, as of the latest search."""
    unsearched: list[str]
    """The places that the latest search has left out, each with the reason. It is repeated until there are none."""
    verified_ms: NotRequired[int | None]
    """The time of a complete search after the erasure had ended, in Unix milliseconds. It has found only `remains`."""


class VersionList(TypedDict):
    """A page of a record's versions."""

    next_page_token: NotRequired[str | None]
    """The token of the next page, for `page_token`; `null` at the end."""
    versions: list[VersionView]
    """The versions, newest first."""


class VersionView(TypedDict):
    """A version of a record."""

    began_ms: int
    """The time at which it began in this region, in Unix milliseconds. It ended when the next one began."""
    record: NotRequired[RecordView | None]


class Violation(TypedDict):
    """A fault in a request."""

    at: str
    """The position of the fault: a JSON path, a header or a query parameter."""
    message: str
    """The description of the fault."""


class WaitingNotice(TypedDict):
    """A notification that waits for its sink."""

    key: str
    """The notification's key."""
    since_ms: int
    """The time since when it has been waiting, in Unix milliseconds."""
    sink: str
    """The sink."""


class WouldRaise(TypedDict):
    """An alert that a rule in shadow mode would have raised."""

    concerned: list[Concerned]
    """The entities that most of the events involve."""
    events: int
    """The number of its events."""
    first_ms: int
    """The time of its first event, in Unix milliseconds."""
    last_ms: int
    """The time of its last event, in Unix milliseconds."""


class WriteView(TypedDict):
    """The result of a write."""

    durable: Durable
    """The durability reached: `as_asked`, or `locally` if other regions did not confirm in time. In that case do not
    repeat the write, but poll its durability.
    """
    etag: NotRequired[Etag | None]
    key: NotRequired[str | None]
    """The key, if it was generated."""
    record: NotRequired[RecordView | None]


Moment: TypeAlias = MomentOfEvent | MomentOfAlert | MomentOfAct
OperationBody: TypeAlias = PutOperation | PatchOperation | DeleteOperation | CheckOperation
