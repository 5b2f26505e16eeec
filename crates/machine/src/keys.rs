//! Keyspaces and key layouts of a group's state store (`docs/data-on-disk.md`).
//!
//! Numbers are big-endian, so that keys sort by number. The comment on a key function gives the layout, then the value.

use model::{Hlc, NodeId, Origin, PartitionId, RegionId, TableId, TenantId};
use storage::Keyspace;

/// The names of the keyspaces, in the order of the constants below.
pub const KEYSPACES: [&str; 11] = [
    "meta",
    "data",
    "change",
    "idempotency",
    "conflict",
    "audit_leaf",
    "audit_detail",
    "audit_node",
    "event",
    "bucket",
    "duty",
];

/// The applied position, version vectors, chain heads, progress of other regions, counters.
pub const META: Keyspace = Keyspace(0);
/// Records (data groups) or objects (control group).
pub const DATA: Keyspace = Keyspace(1);
/// The change log, by partition, origin and sequence number.
pub const CHANGE: Keyspace = Keyspace(2);
/// Results, by idempotency key.
pub const IDEMPOTENCY: Keyspace = Keyspace(3);
/// Concurrent writes that lost.
pub const CONFLICT: Keyspace = Keyspace(4);
/// Entries of the audit log, by index.
pub const AUDIT_LEAF: Keyspace = Keyspace(5);
/// Old and new values of audit log entries.
pub const AUDIT_DETAIL: Keyspace = Keyspace(6);
/// Hashes of the audit log's Merkle tree.
pub const AUDIT_NODE: Keyspace = Keyspace(7);
/// Events received from other systems, by number.
pub const EVENT: Keyspace = Keyspace(8);
/// Convergence hashes, by partition and bucket.
pub const BUCKET: Keyspace = Keyspace(9);
/// Leases and state of the region's leased tasks, data for deduplicating events, and secondary indexes. The latter are
/// here because a node of the first release does not open a store with a keyspace that it does not know.
pub const AUXILIARY: Keyspace = Keyspace(10);

/// The keyspaces whose rows may be in [chunks](storage::chunks), with the size of their keys.
pub const CHUNKED: storage::chunks::LogKeyspaces = &[(AUDIT_LEAF, 8), (AUDIT_DETAIL, 8), (AUDIT_NODE, 9)];

/// The applied Raft position.
pub const META_POSITION: &[u8] = b"position";
/// The number of applied commands of the entry after that position, if it is partially applied.
pub const META_PARTIAL_ENTRY: &[u8] = b"begun";
/// The end of the tenant's chunk that is being written, if that command is partially applied.
pub const META_FILL_END: &[u8] = b"filling";
/// The values of a data group that share one row: latest time stamp, number of the next event.
pub const META_SCALARS: &[u8] = b"scalars";
/// The feature version of the last entry with effects.
pub const META_FEATURE_VERSION: &[u8] = b"edition";
/// The state of the audit log writer.
pub const META_FRONTIER: &[u8] = b"frontier";
/// The first entry that the audit log still has, if it was truncated.
pub const META_FIRST_AUDIT_ENTRY: &[u8] = b"first";
/// The description of the cluster, in a backup of the control group.
pub const META_DESCRIPTION: &[u8] = b"description";
/// The position in the backups at which an interrupted restore resumes.
pub const META_RESTORE_CHECKPOINT: &[u8] = b"restoring";

/// `c` partition origin: the last applied position with the head of the hash chain.
pub fn chain_head(partition: PartitionId, origin: Origin) -> Vec<u8> {
    [b"c".as_slice(), &partition.get().to_be_bytes(), &origin_bytes(origin)].concat()
}

/// Parses a [`chain_head`] key.
pub fn parse_chain_head(key: &[u8]) -> Option<(PartitionId, Origin)> {
    let [b'c', p0, p1, r0, r1, i0, i1] = *key else { return None };
    let origin = Origin::new(RegionId::new(u16::from_be_bytes([r0, r1])), u16::from_be_bytes([i0, i1]));
    Some((PartitionId::new(u16::from_be_bytes([p0, p1])), origin))
}

/// Parses a [`progress`] key.
pub fn parse_progress(key: &[u8]) -> Option<RegionId> {
    let [b'p', r0, r1] = *key else { return None };
    Some(RegionId::new(u16::from_be_bytes([r0, r1])))
}

/// `p` region: the changes that this region has made durable.
pub fn progress(region: RegionId) -> Vec<u8> {
    [b"p".as_slice(), &region.get().to_be_bytes()].concat()
}

/// `v` node: the boot id of the node, and the number of its next read that is not in the audit log yet.
pub fn audited_reads(node: NodeId) -> Vec<u8> {
    [b"v".as_slice(), &node.get().to_be_bytes()].concat()
}

/// `m` partition region: the progress of a snapshot from this region.
pub fn transfer(partition: PartitionId, from: RegionId) -> Vec<u8> {
    [b"m".as_slice(), &partition.get().to_be_bytes(), &from.get().to_be_bytes()].concat()
}

/// Returns the region from a [`transfer`] key.
pub fn transfer_region(key: &[u8]) -> RegionId {
    RegionId::new(key.last_chunk().map_or(0, |bytes| u16::from_be_bytes(*bytes)))
}

/// `n` node: the first received event that it still needs.
pub fn needed_event(node: NodeId) -> Vec<u8> {
    [b"n".as_slice(), &node.get().to_be_bytes()].concat()
}

/// `j` partition: the changes whose effects may be in records merged from another region's snapshot.
pub fn merged_vector(partition: PartitionId) -> Vec<u8> {
    [b"j".as_slice(), &partition.get().to_be_bytes()].concat()
}

/// Parses a [`merged_vector`] key.
pub fn parse_merged_vector(key: &[u8]) -> Option<PartitionId> {
    let [b'j', p0, p1] = *key else { return None };
    Some(PartitionId::new(u16::from_be_bytes([p0, p1])))
}

/// `t` partition: the group's ownership of it, if it has ever taken part in a move.
pub fn ownership(partition: PartitionId) -> Vec<u8> {
    [b"t".as_slice(), &partition.get().to_be_bytes()].concat()
}

/// Parses an [`ownership`] key.
pub fn parse_ownership(key: &[u8]) -> Option<PartitionId> {
    let [b't', p0, p1] = *key else { return None };
    Some(PartitionId::new(u16::from_be_bytes([p0, p1])))
}

/// `o` partition: the group that has it, in the home group.
pub fn route(partition: PartitionId) -> Vec<u8> {
    [b"o".as_slice(), &partition.get().to_be_bytes()].concat()
}

/// Parses a [`route`] key.
pub fn parse_route(key: &[u8]) -> Option<PartitionId> {
    let [b'o', p0, p1] = *key else { return None };
    Some(PartitionId::new(u16::from_be_bytes([p0, p1])))
}

/// `u` partition sequence: a chunk of an imported batch whose last chunk has not arrived yet.
pub fn import_chunk(partition: PartitionId, sequence: u64) -> Vec<u8> {
    [b"u".as_slice(), &partition.get().to_be_bytes(), &sequence.to_be_bytes()].concat()
}

/// The offset of the record's own key in a [`record`] key, after tenant (8) and table (4).
pub const RECORD_KEY_OFFSET: usize = 12;

pub fn record(tenant: TenantId, table: TableId, key: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(12 + key.len());
    bytes.extend_from_slice(&tenant.get().to_be_bytes());
    bytes.extend_from_slice(&table.get().to_be_bytes());
    bytes.extend_from_slice(key.as_bytes());
    bytes
}

/// Returns the record's own key from a [`record`] key.
pub fn record_key(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes.get(RECORD_KEY_OFFSET..).unwrap_or_default()).expect("record keys are UTF-8")
}

/// Parses a [`record`] key.
pub fn parse_record(bytes: &[u8]) -> (TenantId, TableId, &str) {
    let tenant = bytes.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    let table = bytes.get(8..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u32::from_be_bytes(*bytes));
    (TenantId::new(tenant), TableId::new(table), record_key(bytes))
}

/// Returns the end of a table's range of keys.
pub fn table_end(tenant: TenantId, table: TableId) -> Vec<u8> {
    match table.get().checked_add(1) {
        Some(next) => record(tenant, TableId::new(next), ""),
        None => (tenant.get() + 1).to_be_bytes().to_vec(),
    }
}

/// partition origin sequence: a change log entry.
pub fn change(partition: PartitionId, origin: Origin, sequence: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(14);
    bytes.extend_from_slice(&partition.get().to_be_bytes());
    bytes.extend_from_slice(&origin_bytes(origin));
    bytes.extend_from_slice(&sequence.to_be_bytes());
    bytes
}

/// `f` partition origin sequence: the key prefix of the notes of a change's deletions. A hash of each key follows.
pub fn deletion_notes_prefix(partition: PartitionId, origin: Origin, sequence: u64) -> Vec<u8> {
    [b"f", &change(partition, origin, sequence)[..]].concat()
}

/// tenant key: the result of a request with an idempotency key.
pub fn idempotency(tenant: TenantId, key: &str) -> Vec<u8> {
    [&tenant.get().to_be_bytes(), key.as_bytes()].concat()
}

pub fn conflict(tenant: TenantId, id: &[u8]) -> Vec<u8> {
    [&tenant.get().to_be_bytes(), id].concat()
}

/// The key of a row numbered from zero.
pub fn number(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// partition bucket: a convergence hash.
pub fn bucket(partition: PartitionId, bucket: u16) -> [u8; 4] {
    let partition_bytes = partition.get().to_be_bytes();
    let bucket_bytes = bucket.to_be_bytes();
    [partition_bytes[0], partition_bytes[1], bucket_bytes[0], bucket_bytes[1]]
}

/// `l` task: its lease.
pub fn lease(task: &str) -> Vec<u8> {
    [b"l", task.as_bytes()].concat()
}

/// Returns the task's name from a [`lease`] key.
pub fn lease_task(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.strip_prefix(b"l")?).ok()
}

/// `r` task 0 key: a row of a leased task's state. Names of tasks contain no zero byte.
pub fn task_row(task: &str, key: &[u8]) -> Vec<u8> {
    [b"r", task.as_bytes(), b"\0", key].concat()
}

/// `p` task 0 number: a part of a checkpoint whose last part has not arrived yet.
pub fn checkpoint_part(task: &str, number: u64) -> Vec<u8> {
    [b"p", task.as_bytes(), b"\0", &number.to_be_bytes()].concat()
}

/// `a` task: the outcome of its last checkpoint, if some of its transactions were refused.
pub fn checkpoint_outcome(task: &str) -> Vec<u8> {
    [b"a", task.as_bytes()].concat()
}

/// `d` stream: the next sequence number of a stream of events whose source may deliver events again.
pub fn next_sequence(stream: &str) -> Vec<u8> {
    [b"d", stream.as_bytes()].concat()
}

/// The bounds of the [`next_sequence`] keys, both excluded.
pub const NEXT_SEQUENCE_BOUNDS: (&[u8], &[u8]) = (b"d", &[b'd' + 1]);
/// `d` alone: the key of the sequence number that was last examined for its age.
pub const SEQUENCE_PURGE_CURSOR: &[u8] = b"d";

/// `i` number: identities of stored events, by the number of the first of them.
pub fn identities(number: u64) -> Vec<u8> {
    [b"i".as_slice(), &number.to_be_bytes()].concat()
}

/// `x` tenant table: the indexes of a table, with their progress.
pub fn table_state(tenant: TenantId, table: TableId) -> Vec<u8> {
    [b"x".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
}

/// `y` tenant table index: the key prefix of an index's entries. Values and the record's key follow.
pub fn index_prefix(tenant: TenantId, table: TableId, index: u16) -> Vec<u8> {
    [b"y".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes(), &index.to_be_bytes()].concat()
}

/// `w` tenant table: the fences of a table. Table 0 stands for the whole tenant.
pub fn fences(tenant: TenantId, table: TableId) -> Vec<u8> {
    [b"w".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
}

/// `w` tenant table 0: the highest field id that a record of the table has had.
pub fn last_field(tenant: TenantId, table: TableId) -> Vec<u8> {
    [fences(tenant, table), vec![0]].concat()
}

/// `h` tenant: the state of a tenant whose regions were changed.
pub fn presence(tenant: TenantId) -> Vec<u8> {
    [b"h".as_slice(), &tenant.get().to_be_bytes()].concat()
}

/// `z` number: the changes of this region up to the one that deleted the records of an erasure.
pub fn erasure(id: u64) -> Vec<u8> {
    [b"z".as_slice(), &id.to_be_bytes()].concat()
}

/// `Z` number: the [`erasure`] values from before each restore of the region. They may name changes that are lost.
pub fn earlier_erasure(id: u64) -> Vec<u8> {
    [b"Z".as_slice(), &id.to_be_bytes()].concat()
}

/// `s` tenant table key: a record as it was when a copy of its table began.
pub fn preimage(tenant: TenantId, table: TableId, key: &str) -> Vec<u8> {
    [b"s", &record(tenant, table, key)[..]].concat()
}

/// Returns the end of the range of [`preimage`] keys of a table.
pub fn preimage_end(tenant: TenantId, table: TableId) -> Vec<u8> {
    [b"s", &table_end(tenant, table)[..]].concat()
}

/// Earlier versions of records share a keyspace with the tasks' state, for the same reason as indexes.
pub const HISTORY: Keyspace = AUXILIARY;

/// `v` tenant table length key: the key prefix of a record's versions.
pub fn versions_prefix(tenant: TenantId, table: TableId, key: &str) -> Vec<u8> {
    let length = u16::try_from(key.len()).expect("a key's length fits in u16").to_be_bytes();
    [b"v".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes(), &length, key.as_bytes()].concat()
}

/// The key of the version that began at a time, given the prefix of the record's versions. Newer versions sort first.
pub fn version(prefix: &[u8], start_hlc: Hlc) -> Vec<u8> {
    [prefix, &(u64::MAX - start_hlc.bits()).to_be_bytes()].concat()
}

/// Returns the time from a [`version`] key.
pub fn version_start(key: &[u8]) -> Hlc {
    Hlc::from_bits(key.last_chunk().map_or(0, |bytes| u64::MAX - u64::from_be_bytes(*bytes)))
}

fn origin_bytes(origin: Origin) -> [u8; 4] {
    let region = origin.region.get().to_be_bytes();
    let incarnation = origin.incarnation.to_be_bytes();
    [region[0], region[1], incarnation[0], incarnation[1]]
}
