//! Requests for blocks. A session reaches only the list of its own tenant, and only in that tenant's regions.

use super::Blocks;
use super::formats::{self, Ends};
use super::stored::{self, BLOCKS_MAX, Block, Cause};
use crate::config::BLOCK_MINUTES_MAX;
use crate::list::resource;
use crate::permission::may_store_everywhere;
use crate::types::{BlockFormat, BlockList, BlockView, NewBlock};
use api::ApiResult;
use api::problem::Problem;
use api::types::Who;
use identity::Action;
use model::Tenant;
use model::duration::MINUTE_MS;
use model::id::Hex;
use model::limit::TRANSACTION_OPERATIONS_MAX;
use replica::audit_log::record::described;
use std::net::IpAddr;
use std::sync::Arc;

const RESOURCE: &str = "blocks";
const REASON_CHARACTERS_MAX: usize = 256;

impl Blocks {
    pub async fn list(&self, who: &Who) -> ApiResult<BlockList> {
        Ok(BlockList { blocks: self.viewed(who).await?.into_iter().map(view).collect() })
    }

    /// Returns the blocked addresses in the form that another program loads.
    pub async fn export(&self, who: &Who, format: BlockFormat) -> ApiResult<String> {
        let mut ends = Ends::new();
        for block in self.viewed(who).await? {
            let end = ends.entry(block.address).or_default();
            *end = block.until_ms.max(*end);
        }
        Ok(formats::write(format, &ends, self.node.world.clock.wall_ms()))
    }

    pub async fn add(&self, who: &Who, request: NewBlock) -> ApiResult<BlockView> {
        let tenant = self.permitted(who, Action::IncidentManage, RESOURCE).await?;
        let done = self.store(who, &tenant, request).await;
        self.node.audit_refusal(who, audit::Action::BlockSet, RESOURCE.to_owned(), done).await
    }

    /// Ends all blocks of an address.
    pub async fn lift(&self, who: &Who, address: &str) -> ApiResult<()> {
        let tenant = self.permitted(who, Action::IncidentManage, &resource(RESOURCE, address)).await?;
        let (address, now_ms) = (parse(address)?, self.node.world.clock.wall_ms());
        let mut blocks = stored::read(&self.node, Some(tenant.id))?;
        blocks.retain(|block| block.address == address && block.until_ms > now_ms);
        if blocks.is_empty() {
            return Err(Problem::not_found("block"));
        }
        for some in blocks.chunks(TRANSACTION_OPERATIONS_MAX) {
            let operations = some.iter().map(|block| block.lift(now_ms)).collect();
            self.node.keep_all(operations, self.node.draft(who, audit::Action::BlockLift)).await?;
        }
        Ok(())
    }

    /// Checks a permission, and returns the session's tenant.
    async fn permitted(&self, who: &Who, action: Action, resource: &str) -> ApiResult<Arc<Tenant>> {
        let id = who.session.tenant();
        self.node.permit(who, action, id, resource).await?;
        let tenant = self.node.control().tenants.get(&id).cloned().ok_or(Problem::not_found("tenant"))?;
        self.node.resident(&tenant)?;
        Ok(tenant)
    }

    /// Checks and audits a read, and returns the blocks in force.
    async fn viewed(&self, who: &Who) -> ApiResult<Vec<Block>> {
        let tenant = self.permitted(who, Action::BlockRead, RESOURCE).await?;
        self.node.viewed(who, RESOURCE).await?;
        self.in_force(&tenant)
    }

    fn in_force(&self, tenant: &Tenant) -> ApiResult<Vec<Block>> {
        let now_ms = self.node.world.clock.wall_ms();
        let mut blocks = stored::read(&self.node, Some(tenant.id))?;
        blocks.retain(|block| block.until_ms > now_ms && !self.is_spared(block.address));
        blocks.sort_by_key(|block| (block.address, block.until_ms));
        Ok(blocks)
    }

    async fn store(&self, who: &Who, tenant: &Tenant, request: NewBlock) -> ApiResult<BlockView> {
        let (node, address) = (&*self.node, self.check(&request)?);
        may_store_everywhere(node, tenant.id, "blocks by hand")?;
        if self.in_force(tenant)?.len() >= BLOCKS_MAX {
            return Err(Problem::conflict(format!("{BLOCKS_MAX} blocks are in force already: lift one")));
        }
        let (id, by) = (Hex::of(who.caller.request).as_str().to_owned(), who.session.account().login.as_str());
        let cause = Cause { alert: None, by: Some(by.to_owned()), why: Some(request.why) };
        let mut block = Block { tenant: tenant.id, address, id, until_ms: request.until_ms, cause };
        // The record goes to all regions, like an alert, and the audit log stays in this one.
        if !node.cluster().regions.iter().all(|region| tenant.allows(region.id)) {
            let why = block.cause.why.take();
            let (draft, values) = (node.draft(who, audit::Action::BlockReason), serde_json::json!({ "why": why }));
            node.record(tenant.id, described(draft, block.resource(), &values)).await?;
        }
        node.keep_all(vec![block.set()], node.draft(who, audit::Action::BlockSet)).await?;
        Ok(view(block))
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

fn view(block: Block) -> BlockView {
    let Cause { alert, by, why } = block.cause;
    BlockView { address: block.address.to_string(), until_ms: block.until_ms, alert, by, why }
}
