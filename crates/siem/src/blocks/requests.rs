//! Request handlers for blocks. A session can access the list of its own tenant; the platform's analysts can access all
//! lists, since they handle the incidents. A list is accessible only in its tenant's regions.

use super::Blocks;
use super::formats::{self, Ends};
use super::stored::{self, BLOCKS_MAX, Block, Cause};
use crate::config::BLOCK_MINUTES_MAX;
use crate::list::resource;
use crate::permission::{may_see, may_store_everywhere};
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
const ALL: &str = "*";
const REASON_CHARACTERS_MAX: usize = 256;

impl Blocks {
    /// Returns the blocks of the session's tenant, or of the named one. `*` means all that the session may see.
    pub async fn list(&self, who: &Requester, tenant: Option<&str>) -> ApiResult<BlockList> {
        let may_see_all =
            self.node.capability(&who.session).check_tenant(Action::IncidentRead, TenantId::PLATFORM).is_ok();
        let blocks = match tenant {
            Some(ALL) if may_see_all => {
                may_see(&self.node, who, RESOURCE).await?;
                let mut blocks = stored::in_force(&self.node, None)?;
                blocks.retain(|block| !self.is_spared(block.address));
                let tenants = blocks.iter().filter_map(|block| self.node.tenant_name(block.tenant)).collect();
                self.node.audit_tenant_views(who, RESOURCE, tenants).await?;
                blocks
            }
            _ => self.viewed(who, tenant.filter(|name| *name != ALL)).await?,
        };
        Ok(BlockList { blocks: blocks.into_iter().map(|block| block.view(&self.node)).collect() })
    }

    /// Returns the blocked addresses in the form that another program loads.
    pub async fn export(&self, who: &Requester, format: BlockFormat) -> ApiResult<String> {
        let mut ends = Ends::new();
        for block in self.viewed(who, None).await? {
            let end = ends.entry(block.address).or_default();
            *end = block.until_ms.max(*end);
        }
        Ok(formats::write(format, &ends, self.node.world.clock.wall_ms()))
    }

    pub async fn add(&self, who: &Requester, tenant: Option<&str>, request: NewBlock) -> ApiResult<BlockView> {
        let tenant = self.permitted(who, tenant, Action::IncidentManage, RESOURCE).await?;
        self.resolve_nodes().await;
        let done = self.store(who, &tenant, request).await;
        self.node.audit_if_rejected(who, audit::Action::BlockSet, RESOURCE.to_owned(), done).await
    }

    /// Ends all blocks of an address.
    pub async fn lift(&self, who: &Requester, tenant: Option<&str>, address: &str) -> ApiResult<()> {
        let tenant = self.permitted(who, tenant, Action::IncidentManage, &resource(RESOURCE, address)).await?;
        let address = parse(address)?;
        let now_ms = self.node.world.clock.wall_ms();
        let mut blocks = stored::read(&self.node, Some(tenant.id))?;
        blocks.retain(|block| block.address == address && block.until_ms > now_ms);
        if blocks.is_empty() {
            return Err(Problem::not_found("block"));
        }
        for some in blocks.chunks(TRANSACTION_OPERATIONS_MAX) {
            let operations = some.iter().map(|block| block.lift(now_ms)).collect();
            self.node.store_records(operations, self.draft(who, &tenant, audit::Action::BlockLift)).await?;
        }
        Ok(())
    }

    /// Checks a permission, and returns the named tenant or else the session's.
    async fn permitted(
        &self,
        who: &Requester,
        name: Option<&str>,
        action: Action,
        resource: &str,
    ) -> ApiResult<Arc<Tenant>> {
        let id = who.session.tenant();
        let control = self.node.control();
        self.node.authorize(who, action, id, resource).await?;
        let mut tenant = control.tenants.get(&id);
        if let Some(name) = name.filter(|name| tenant.is_none_or(|own| own.name != *name)) {
            // The platform's firewall reads only its own list.
            let action = if action == Action::BlockRead { Action::IncidentRead } else { action };
            self.node.authorize(who, action, TenantId::PLATFORM, resource).await?;
            tenant = control.tenant(name);
        }
        let tenant = Arc::clone(tenant.ok_or(Problem::not_found("tenant"))?);
        self.node.check_residency(&tenant)?;
        Ok(tenant)
    }

    /// Returns an entry for the audit log of the tenant whose list changes.
    fn draft(&self, who: &Requester, tenant: &Tenant, action: audit::Action) -> AuditDraft {
        AuditDraft { tenant: Some(tenant.name.clone()), ..self.node.caller_draft(who, action) }
    }

    /// Checks and audits a read, and returns the blocks in force.
    async fn viewed(&self, who: &Requester, name: Option<&str>) -> ApiResult<Vec<Block>> {
        let tenant = self.permitted(who, name, Action::BlockRead, RESOURCE).await?;
        self.node.audit_view(who, RESOURCE).await?;
        self.node.audit_tenant_views(who, RESOURCE, [tenant.name.clone()].into()).await?;
        self.in_force(&tenant)
    }

    fn in_force(&self, tenant: &Tenant) -> ApiResult<Vec<Block>> {
        let mut blocks = stored::in_force(&self.node, Some(tenant.id))?;
        blocks.retain(|block| !self.is_spared(block.address));
        Ok(blocks)
    }

    async fn store(&self, who: &Requester, tenant: &Tenant, request: NewBlock) -> ApiResult<BlockView> {
        let node = &*self.node;
        let address = self.check(&request)?;
        may_store_everywhere(node, tenant.id, "blocks by hand")?;
        if self.in_force(tenant)?.len() >= BLOCKS_MAX {
            return Err(Problem::conflict(format!("{BLOCKS_MAX} blocks are in force already: lift one")));
        }
        let id = HexId::new(who.caller.request_id).as_str().to_owned();
        let by = who.session.account().login.as_str();
        let cause = Cause { alert: None, by: Some(by.to_owned()), why: Some(request.why) };
        let mut block = Block { tenant: tenant.id, address, id, until_ms: request.until_ms, cause };
        // The record replicates to all regions, but the audit log stays in this one. So if the tenant's data is not
        // allowed everywhere, the reason goes only into the audit log.
        if !node.cluster().regions.iter().all(|region| tenant.allows_region(region.id)) {
            let why = block.cause.why.take();
            let draft = self.draft(who, tenant, audit::Action::BlockReason);
            let values = serde_json::json!({ "why": why });
            node.write_audit(tenant.id, with_resource_and_values(draft, block.resource(), &values)).await?;
        }
        node.store_records(vec![block.set()], self.draft(who, tenant, audit::Action::BlockSet)).await?;
        Ok(block.view(node))
    }

    /// Checks a request, and returns its address.
    fn check(&self, request: &NewBlock) -> ApiResult<IpAddr> {
        let address = parse(&request.address)?;
        if self.is_spared(address) {
            let reason = "is spared: it is loopback, no single host, a node's, or in detection.blocks.spare";
            return Err(Problem::invalid("address", reason));
        }
        let span_ms = request.until_ms.saturating_sub(self.node.world.clock.wall_ms());
        if !(1..=BLOCK_MINUTES_MAX * MINUTE_MS).contains(&span_ms) {
            return Err(Problem::invalid("until_ms", "must be in the next 30 days"));
        }
        if request.why.trim().is_empty() || request.why.chars().count() > REASON_CHARACTERS_MAX {
            return Err(Problem::invalid("why", format!("1 to {REASON_CHARACTERS_MAX} characters")));
        }
        Ok(address)
    }
}

fn parse(text: &str) -> ApiResult<IpAddr> {
    let address = text.trim().parse::<IpAddr>().map(|address| address.to_canonical());
    address.map_err(|_| Problem::invalid("address", "must be one IP address, such as 203.0.113.7"))
}
