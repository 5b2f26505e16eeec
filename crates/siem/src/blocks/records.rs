//! The records of blocks, in the platform's table `BLOCKS` under the key `TENANT ID/ADDRESS/ID`.
//!
//! `ID` is the id of the alert or request that set the block.
//!
//! Invariant: the expiry is a field of its own in which the smallest value wins, and lifting sets it to the current
//! time. So a region that sets the same block concurrently cannot undo the lifting.

use crate::types::BlockView;
use api::ApiResult;
use detection::{Entity, EntityKind};
use machine::command::{OperationChange, RecordOperation, WriteCondition};
use machine::control::platform::{BLOCKS, JSON_FIELD};
use model::{FieldId, FieldState, MergeRule, Record, TenantId, Value};
use replica::Node;
use replica::platform::decode_record;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The highest number of blocks in force of a tenant. Further ones are refused.
pub(super) const BLOCKS_MAX: usize = 10_000;
/// The field with the end of the block, in Unix milliseconds.
const UNTIL_MS: FieldId = FieldId::new(2);

/// The origin of a block.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct BlockCause {
    pub alert: Option<String>,
    pub by: Option<String>,
    pub why: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Block {
    pub tenant: TenantId,
    pub address: IpAddr,
    pub id: String,
    pub until_ms: u64,
    pub cause: BlockCause,
}

impl Block {
    pub fn key(&self) -> String {
        format!("{}/{}/{}", self.tenant.get(), self.address, self.id)
    }

    pub fn into_view(self, node: &Node) -> BlockView {
        let BlockCause { alert, by, why } = self.cause;
        let tenant = node.tenant_name(self.tenant);
        BlockView { address: self.address.to_string(), tenant, until_ms: self.until_ms, alert, by, why }
    }

    /// Returns the block's resource name for the audit log. For a tenant, the name omits the address: it appears only
    /// in the entry's values, which are removed when the tenant is erased.
    pub fn resource(&self) -> String {
        match self.tenant {
            TenantId::PLATFORM => format!("blocks/{}/{}", self.address, self.id),
            _ => format!("blocks/{}", self.id),
        }
    }

    /// Returns the operation that stores the block, unless it was stored before.
    pub fn insert_operation(&self) -> RecordOperation {
        let mut cause = serde_json::json!(self.cause);
        cause["address"] = self.address.to_string().into();
        let cause = Value::Text(cause.to_string());
        self.operation(WriteCondition::Absent, vec![(JSON_FIELD, MergeRule::Lww, cause), expiry_field(self.until_ms)])
    }

    /// Returns the operation that ends the block.
    pub fn lift_operation(&self, now_ms: u64) -> RecordOperation {
        self.operation(WriteCondition::Exists, vec![expiry_field(now_ms)])
    }

    fn operation(&self, condition: WriteCondition, set: Vec<(FieldId, MergeRule, Value)>) -> RecordOperation {
        RecordOperation {
            table: BLOCKS,
            key: self.key(),
            condition,
            visible_fields: None,
            change: OperationChange::Upsert { set, increment: Vec::new() },
            resource: self.resource(),
            field_names: [(JSON_FIELD, "cause".to_owned()), (UNTIL_MS, "until_ms".to_owned())].into(),
        }
    }

    fn from_record(key: &str, record: &Record) -> Option<Self> {
        let (tenant, rest) = key.split_once('/')?;
        let (address, id) = rest.split_once('/')?;
        let Some(Value::Int(until_ms)) = record.fields.get(&UNTIL_MS).map(FieldState::value) else { return None };
        Some(Self {
            tenant: TenantId::new(tenant.parse().ok()?),
            address: address.parse().ok()?,
            id: id.to_owned(),
            until_ms: u64::try_from(until_ms).ok()?,
            cause: decode_record::<BlockCause>(key, record).map(|(_, cause)| cause).unwrap_or_default(),
        })
    }
}

fn expiry_field(until_ms: u64) -> (FieldId, MergeRule, Value) {
    (UNTIL_MS, MergeRule::Min, Value::Int(i64::try_from(until_ms).unwrap_or(i64::MAX)))
}

/// Returns the blocks of a tenant or of all, including those that have ended and are not deleted yet.
pub(super) fn load_all(node: &Node, tenant: Option<TenantId>) -> ApiResult<Vec<Block>> {
    let prefix = tenant.map(|tenant| format!("{}/", tenant.get())).unwrap_or_default();
    let mut blocks = Vec::new();
    node.for_each_record(BLOCKS, &prefix, |key, record| blocks.extend(Block::from_record(&key, &record)))?;
    Ok(blocks)
}

/// Returns the blocks that have not ended, sorted by address. Leaves out the blocks of tenants whose data is not
/// allowed in this region.
pub(super) fn load_active(node: &Node, tenant: Option<TenantId>) -> ApiResult<Vec<Block>> {
    let mut blocks = load_all(node, tenant)?;
    let control = node.control();
    let is_resident =
        |block: &Block| control.tenants.get(&block.tenant).is_some_and(|owner| owner.allows_region(node.region.id));
    blocks.retain(|block| block.until_ms > node.world.clock.wall_ms() && is_resident(block));
    blocks.sort_by_key(|block| (block.address, block.until_ms));
    Ok(blocks)
}

/// Returns the blocks of an incident's addresses, each with its start time. Searches the lists of the platform and of
/// the incident's tenants. Includes blocks that have ended recently.
pub(crate) fn load_for_incident(node: &Node, incident: &incidents::Incident) -> ApiResult<Vec<(u64, BlockView)>> {
    let has_entity = |kind, name: &str| incident.entities.contains(&Entity { kind, name: name.into() });
    let control = node.control();
    let mut blocks = Vec::new();
    let tenants = control
        .tenants
        .values()
        .filter(|candidate| candidate.id == TenantId::PLATFORM || has_entity(EntityKind::Tenant, &candidate.name));
    for tenant in tenants.filter(|tenant| tenant.allows_region(node.region.id)) {
        node.for_each_record(BLOCKS, &format!("{}/", tenant.id.get()), |key, record| {
            let block = Block::from_record(&key, &record)
                .filter(|block| has_entity(EntityKind::Address, &block.address.to_string()));
            // The cause is written once, with the block.
            let since_ms = record.fields.get(&JSON_FIELD).map(|cause| cause.stamp().hlc.wall_ms());
            blocks.extend(since_ms.zip(block.map(|block| block.into_view(node))));
        })?;
    }
    Ok(blocks)
}
