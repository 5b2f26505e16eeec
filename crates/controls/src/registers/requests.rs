//! Handlers for registers.

use super::kinds::{ENQUIRY, Kind};
use super::rights::{Sight, require_complete_login};
use super::values::{Context, wrong};
use super::view::{self, Depth};
use super::{Registers, content, due, import};
use crate::types::{
    RegisterDueList, RegisterDueView, RegisterEntryInput, RegisterEntryList, RegisterEntryView, RegisterEvidenceInput,
    RegisterImported,
};
use api::ApiResult;
use api::headers::ConditionalHeaders;
use api::problem::{Problem, Violation};
use api::types::{PageBounds, Requester};
use identity::Action;
use machine::control::ControlState;
use machine::control::etag::TaggedObject;
use model::TenantId;
use model::register::{EntryKey, RegisterChange, RegisterEntry};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Registers {
    /// Lists the entries of a kind. The platform's administrators get the enquiries of all tenants.
    pub(super) async fn list(
        &self,
        who: &Requester,
        kind: &Kind,
        (named, has_closed): (Option<&str>, bool),
        page: &PageBounds,
    ) -> ApiResult<RegisterEntryList> {
        let (tenant, sight) = self.sight(who, kind, named, None).await?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let is_inbox = kind.name == ENQUIRY && named.is_none() && tenant == TenantId::PLATFORM;
        let tenants: Vec<TenantId> = match is_inbox && self.may(who, Action::UserManage) {
            true => control.registers.keys().copied().filter(|id| !control.is_deleted(*id)).collect(),
            false => vec![tenant],
        };
        let mut found = BTreeMap::new();
        for tenant in tenants {
            for entry in control.register(tenant).entries_of_kind(&kind.name) {
                if (has_closed || entry.is_open()) && sight.has(who, kind, entry) {
                    found.insert(format!("{}/{}", tenant.get(), entry.content.id), (tenant, kind, &**entry));
                }
            }
        }
        let depth = if sight == Sight::Published { Depth::Published } else { Depth::Listed(who.session.user()) };
        let (found, next_page_token) = paged(found, page);
        let entries: Vec<_> = found.into_iter().map(|one| view::entry(&control, one, depth, now_ms)).collect();
        self.viewed(who, &format!("registers/{}", kind.name), &entries).await?;
        Ok(RegisterEntryList { entries, next_page_token })
    }

    pub(super) async fn show(
        &self,
        who: &Requester,
        kind: &Kind,
        named: Option<&str>,
        id: &str,
    ) -> ApiResult<RegisterEntryView> {
        let (tenant, sight) = self.sight(who, kind, named, Some(id)).await?;
        let entry = self.find(tenant, kind, id).filter(|entry| sight.has(who, kind, entry));
        let entry = entry.ok_or(Problem::not_found("entry"))?;
        let depth = match sight {
            Sight::Whole => Depth::Whole,
            Sight::Limited => Depth::Personal(who.session.user()),
            Sight::Published => Depth::Published,
        };
        let view = view::entry(&self.node.control(), (tenant, kind, &*entry), depth, self.node.world.clock.wall_ms());
        self.viewed(who, &format!("registers/{}/{id}", kind.name), std::slice::from_ref(&view)).await?;
        Ok(view)
    }

    /// Lists the things that are due: all of the tenant for its readers, and for others their own.
    pub(super) async fn due(&self, who: &Requester, page: &PageBounds) -> ApiResult<RegisterDueList> {
        require_complete_login(who)?;
        let mut found = due::all(self.node.control().register(who.session.tenant()), self.node.world.clock.wall_ms());
        if !self.reads_all(who) {
            found.retain(|one| one.owner == who.session.account().login.as_str());
        }
        let position = |one: &RegisterDueView| {
            format!("{:020}/{}/{}/{}", one.due_ms, one.kind, one.id, one.topic.as_deref().unwrap_or_default())
        };
        let (due, next_page_token) = paged(found.into_iter().map(|one| (position(&one), one)).collect(), page);
        self.node.audit_view(who, "registers/due").await?;
        Ok(RegisterDueList { due, next_page_token })
    }

    pub(super) async fn put(
        &self,
        who: &Requester,
        kind: &Kind,
        id: &str,
        input: &RegisterEntryInput,
        conditions: &ConditionalHeaders,
    ) -> ApiResult<RegisterEntryView> {
        self.permit_writing(who, kind).await?;
        let tenant = who.session.tenant();
        let expected =
            self.node.expect_tag(conditions, TaggedObject::Entry(tenant, (kind.name.clone(), id.into()))).await?;
        let control = self.node.control();
        let content = content::entry(&self.context(&control, who, tenant), kind, id, input).map_err(invalid)?;
        let change = RegisterChange::Put(content);
        self.refuse_clearing(who, kind, &change).await?;
        self.change_in(who, tenant, vec![change], expected).await?;
        self.changed(who, tenant, kind, id)
    }

    pub(super) async fn close(&self, who: &Requester, kind: &Kind, id: &str) -> ApiResult<RegisterEntryView> {
        self.permit_writing(who, kind).await?;
        let key = self.open_key(who.session.tenant(), kind, id)?;
        self.commit(who, who.session.tenant(), kind, RegisterChange::Close(key)).await
    }

    pub(super) async fn attest(
        &self,
        who: &Requester,
        kind: &Kind,
        (named, id): (Option<&str>, &str),
        input: &RegisterEvidenceInput,
    ) -> ApiResult<RegisterEntryView> {
        let tenant = self.permit_attesting(who, kind, named, id).await?;
        let control = self.node.control();
        let key = self.open_key(tenant, kind, id)?;
        let evidence = content::evidence(&self.context(&control, who, tenant), kind, input).map_err(invalid)?;
        if kind.name == ENQUIRY && evidence.text.is_empty() {
            return Err(invalid(wrong("text", "an answer needs a text")));
        }
        self.commit(who, tenant, kind, RegisterChange::Attest(key, evidence)).await
    }

    pub(super) async fn acknowledge(
        &self,
        who: &Requester,
        kind: &Kind,
        id: &str,
        version: u32,
    ) -> ApiResult<RegisterEntryView> {
        let (tenant, sight) = self.sight(who, kind, None, Some(id)).await?;
        let user = who.session.user();
        let is_service = self.node.control().profile(user).service_account.is_some();
        if is_service || sight == Sight::Published {
            return Err(self.refuse(who, kind, "only the people of its tenant acknowledge an entry").await);
        }
        let key = self.open_key(tenant, kind, id)?;
        if self.find(tenant, kind, id).is_some_and(|entry| entry.version != version) {
            return Err(Problem::conflict("the entry has another version: read it again"));
        }
        self.commit(who, tenant, kind, RegisterChange::Acknowledge(key, version, user)).await
    }

    /// Imports a file for a caller who may write the kind.
    pub(super) async fn import(
        &self,
        who: &Requester,
        kind: &Kind,
        file: &[u8],
        options: &import::Options,
    ) -> ApiResult<RegisterImported> {
        let control = self.node.control();
        let ctx = Context { order: options.order, ..self.context(&control, who, who.session.tenant()) };
        let planned = import::plan(&ctx, kind, file, options);
        let (changes, counts) = planned.map_err(|violations| Problem::Invalid { violations })?;
        for change in &changes {
            self.refuse_clearing(who, kind, change).await?;
        }
        let changes = if options.is_dry { Vec::new() } else { changes };
        if changes.is_empty() {
            // The counts tell the caller which entries exist.
            self.node.audit_view(who, &format!("registers/{}", kind.name)).await?;
        }
        self.change(who, changes).await?;
        Ok(counts)
    }

    fn context<'a>(&self, control: &'a ControlState, who: &'a Requester, tenant: TenantId) -> Context<'a> {
        let author = who.session.account().login.as_str();
        let now_ms = self.node.world.clock.wall_ms();
        Context { control, tenant, author, now_ms, order: None }
    }

    fn find(&self, tenant: TenantId, kind: &Kind, id: &str) -> Option<Arc<RegisterEntry>> {
        self.node.control().register(tenant).get(&kind.name, id).cloned()
    }

    fn open_key(&self, tenant: TenantId, kind: &Kind, id: &str) -> ApiResult<EntryKey> {
        let entry = self.find(tenant, kind, id).filter(|entry| entry.is_open());
        entry.map(|entry| entry.content.key()).ok_or(Problem::not_found("open entry"))
    }

    /// Makes one change, and returns its entry.
    async fn commit(
        &self,
        who: &Requester,
        tenant: TenantId,
        kind: &Kind,
        change: RegisterChange,
    ) -> ApiResult<RegisterEntryView> {
        let id = change.key().1.to_owned();
        self.refuse_clearing(who, kind, &change).await?;
        self.change_in(who, tenant, vec![change], None).await?;
        self.changed(who, tenant, kind, &id)
    }

    /// Returns an entry as the caller who has changed it may see it.
    fn changed(&self, who: &Requester, tenant: TenantId, kind: &Kind, id: &str) -> ApiResult<RegisterEntryView> {
        let entry = self.find(tenant, kind, id).ok_or(Problem::not_found("entry"))?;
        let depth = Depth::Personal(who.session.user());
        let now_ms = self.node.world.clock.wall_ms();
        Ok(view::entry(&self.node.control(), (tenant, kind, &*entry), depth, now_ms))
    }

    /// Audits a read, also for each tenant whose entries the platform's staff have seen.
    async fn viewed(&self, who: &Requester, resource: &str, entries: &[RegisterEntryView]) -> ApiResult<()> {
        let tenants = entries.iter().map(|entry| entry.tenant.clone()).collect();
        self.node.audit_view(who, resource).await?;
        self.node.audit_tenant_views(who, resource, tenants).await
    }
}

fn invalid(violation: Violation) -> Problem {
    Problem::Invalid { violations: vec![violation] }
}

/// Returns one page of items that are ordered by their positions, and the position of its last if more follow.
fn paged<T>(mut items: BTreeMap<String, T>, page: &PageBounds) -> (Vec<T>, Option<String>) {
    items.retain(|position, _| page.after.as_ref().is_none_or(|after| position > after));
    let next = items.keys().nth(page.limit.saturating_sub(1)).filter(|_| items.len() > page.limit).cloned();
    (items.into_values().take(page.limit).collect(), next)
}
