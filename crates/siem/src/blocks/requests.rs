//! Request handlers for blocks. A session can access the list of its own tenant; the platform's analysts can access all
//! lists, since they handle the incidents. A list is accessible only in its tenant's regions.

use super::Blocks;
use super::formats::{self, Expiries};
use super::records::{self, BLOCKS_MAX, Block, BlockCause};
use crate::config::BLOCK_MINUTES_MAX;
use crate::list::resource;
use crate::permission::{authorise_read, check_all_regions_allowed};
use crate::types::{BlockFormat, BlockList, BlockView, NewBlock};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use machine::draft::AuditDraft;
use model::duration::MINUTE_MS;
use model::id::HexId;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{Tenant, TenantId};
use replica::audit_log::record::with_resource_and_values;
use std::net::IpAddr;
use std::sync::Arc;

const RESOURCE: &str = "blocks";
const ALL_TENANTS: &str = "*";
const REASON_CHARACTERS_MAX: usize = 256;

impl Blocks {
    /// Returns the blocks of the session's tenant, or of the named one. `*` means all that the session may see.
    pub async fn list(&self, requester: &Requester, tenant: Option<&str>) -> ApiResult<BlockList> {
        let may_see_all =
            self.node.capability(&requester.session).check_tenant(Action::IncidentRead, TenantId::PLATFORM).is_ok();
        let blocks = match tenant {
            Some(ALL_TENANTS) if may_see_all => {
                authorise_read(&self.node, requester, RESOURCE).await?;
                let mut blocks = records::load_active(&self.node, None)?;
                blocks.retain(|block| !self.is_exempt(block.address));
                let tenants = blocks.iter().filter_map(|block| self.node.tenant_name(block.tenant)).collect();
                self.node.audit_tenant_views(requester, RESOURCE, tenants).await?;
                blocks
            }
            _ => self.read_audited(requester, tenant.filter(|name| *name != ALL_TENANTS)).await?,
        };
        Ok(BlockList { blocks: blocks.into_iter().map(|block| block.into_view(&self.node)).collect() })
    }

    /// Returns the blocked addresses in the form that another program loads.
    pub async fn export(&self, requester: &Requester, format: BlockFormat) -> ApiResult<String> {
        let mut expiries = Expiries::new();
        for block in self.read_audited(requester, None).await? {
            let expiry_ms = expiries.entry(block.address).or_default();
            *expiry_ms = block.until_ms.max(*expiry_ms);
        }
        Ok(formats::render(format, &expiries, self.node.world.clock.wall_ms()))
    }

    pub async fn add(&self, requester: &Requester, tenant: Option<&str>, request: NewBlock) -> ApiResult<BlockView> {
        let tenant = self.authorise(requester, tenant, Action::IncidentManage, RESOURCE).await?;
        self.resolve_nodes().await;
        let result = self.store(requester, &tenant, request).await;
        self.node.audit_if_rejected(requester, audit::Action::BlockSet, RESOURCE.to_owned(), result).await
    }

    /// Ends all blocks of an address.
    pub async fn lift(&self, requester: &Requester, tenant: Option<&str>, address: &str) -> ApiResult<()> {
        let tenant = self.authorise(requester, tenant, Action::IncidentManage, &resource(RESOURCE, address)).await?;
        let address = parse_address(address)?;
        let now_ms = self.node.world.clock.wall_ms();
        let mut blocks = records::load_all(&self.node, Some(tenant.id))?;
        blocks.retain(|block| block.address == address && block.until_ms > now_ms);
        if blocks.is_empty() {
            return Err(Problem::not_found("block"));
        }
        for chunk in blocks.chunks(TRANSACTION_OPERATIONS_MAX) {
            let operations = chunk.iter().map(|block| block.lift_operation(now_ms)).collect();
            self.node.store_records(operations, self.audit_draft(requester, &tenant, audit::Action::BlockLift)).await?;
        }
        Ok(())
    }

    /// Checks a permission, and returns the named tenant or else the session's.
    async fn authorise(
        &self,
        requester: &Requester,
        name: Option<&str>,
        action: Action,
        resource: &str,
    ) -> ApiResult<Arc<Tenant>> {
        let id = requester.session.tenant();
        let control = self.node.control();
        self.node.authorize(requester, action, id, resource).await?;
        let mut tenant = control.tenants.get(&id);
        if let Some(name) = name.filter(|name| tenant.is_none_or(|current| current.name != *name)) {
            // The platform's firewall reads only its own list.
            let action = if action == Action::BlockRead { Action::IncidentRead } else { action };
            self.node.authorize(requester, action, TenantId::PLATFORM, resource).await?;
            tenant = control.tenant(name);
        }
        let tenant = Arc::clone(tenant.ok_or(Problem::not_found("tenant"))?);
        self.node.check_residency(&tenant)?;
        Ok(tenant)
    }

    /// Returns an entry for the audit log of the tenant whose list changes.
    fn audit_draft(&self, requester: &Requester, tenant: &Tenant, action: audit::Action) -> AuditDraft {
        AuditDraft { tenant: Some(tenant.name.clone()), ..self.node.caller_draft(requester, action) }
    }

    /// Checks and audits a read, and returns the blocks in force.
    async fn read_audited(&self, requester: &Requester, name: Option<&str>) -> ApiResult<Vec<Block>> {
        let tenant = self.authorise(requester, name, Action::BlockRead, RESOURCE).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        self.node.audit_tenant_views(requester, RESOURCE, [tenant.name.clone()].into()).await?;
        self.active_blocks(&tenant)
    }

    fn active_blocks(&self, tenant: &Tenant) -> ApiResult<Vec<Block>> {
        let mut blocks = records::load_active(&self.node, Some(tenant.id))?;
        blocks.retain(|block| !self.is_exempt(block.address));
        Ok(blocks)
    }

    async fn store(&self, requester: &Requester, tenant: &Tenant, request: NewBlock) -> ApiResult<BlockView> {
        let node = &*self.node;
        let address = self.validate(&request)?;
        check_all_regions_allowed(node, tenant.id, "blocks by hand")?;
        if self.active_blocks(tenant)?.len() >= BLOCKS_MAX {
            return Err(Problem::conflict(format!("{BLOCKS_MAX} blocks are in force already: lift one")));
        }
        let id = HexId::new(requester.caller.request_id).as_str().to_owned();
        let login = requester.session.account().login.as_str();
        let cause = BlockCause { alert: None, by: Some(login.to_owned()), why: Some(request.why) };
        let mut block = Block { tenant: tenant.id, address, id, until_ms: request.until_ms, cause };
        // The record replicates to all regions, but the audit log stays in this one. So if the tenant's data is not
        // allowed everywhere, the reason goes only into the audit log.
        if !node.cluster().regions.iter().all(|region| tenant.allows_region(region.id)) {
            let reason = block.cause.why.take();
            let draft = self.audit_draft(requester, tenant, audit::Action::BlockReason);
            let values = serde_json::json!({ "why": reason });
            node.write_audit(tenant.id, with_resource_and_values(draft, block.resource(), &values)).await?;
        }
        node.store_records(
            vec![block.insert_operation()],
            self.audit_draft(requester, tenant, audit::Action::BlockSet),
        )
        .await?;
        Ok(block.into_view(node))
    }

    /// Checks a request, and returns its address.
    fn validate(&self, request: &NewBlock) -> ApiResult<IpAddr> {
        let address = parse_address(&request.address)?;
        if self.is_exempt(address) {
            let reason = "is spared: it is loopback, no single host, a node's, or in detection.blocks.spare";
            return Err(Problem::invalid("address", reason));
        }
        let duration_ms = request.until_ms.saturating_sub(self.node.world.clock.wall_ms());
        if !(1..=BLOCK_MINUTES_MAX * MINUTE_MS).contains(&duration_ms) {
            return Err(Problem::invalid("until_ms", "must be in the next 30 days"));
        }
        if request.why.trim().is_empty() || request.why.chars().count() > REASON_CHARACTERS_MAX {
            return Err(Problem::invalid("why", format!("1 to {REASON_CHARACTERS_MAX} characters")));
        }
        Ok(address)
    }
}

fn parse_address(text: &str) -> ApiResult<IpAddr> {
    let address = text.trim().parse::<IpAddr>().map(|address| address.to_canonical());
    address.map_err(|_| Problem::invalid("address", "must be one IP address, such as 203.0.113.7"))
}
