//! Handlers for registers.

use super::kinds::{ENQUIRY, RegisterKind};
use super::rights::{RegisterVisibility, require_complete_login};
use super::values::{ValidationContext, new_violation};
use super::view::{self, EntryDetail};
use super::{Registers, content, due, import};
use crate::types::{
    RegisterDueList, RegisterDueView, RegisterEntryInput, RegisterEntryList, RegisterEntryView, RegisterEvidenceInput,
    RegisterImportResult,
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
        requester: &Requester,
        kind: &RegisterKind,
        (tenant_name, include_closed): (Option<&str>, bool),
        page: &PageBounds,
    ) -> ApiResult<RegisterEntryList> {
        let (tenant, visibility) = self.authorize_read(requester, kind, tenant_name, None).await?;
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let is_inbox = kind.name == ENQUIRY && tenant_name.is_none() && tenant == TenantId::PLATFORM;
        let tenants: Vec<TenantId> = match is_inbox && self.is_permitted(requester, Action::UserManage) {
            true => control.registers.keys().copied().filter(|id| !control.is_deleted(*id)).collect(),
            false => vec![tenant],
        };
        let mut matching = BTreeMap::new();
        for tenant in tenants {
            for entry in control.register(tenant).entries_of_kind(&kind.name) {
                if (include_closed || entry.is_open()) && visibility.includes(requester, kind, entry) {
                    matching.insert(format!("{}/{}", tenant.get(), entry.content.id), (tenant, kind, &**entry));
                }
            }
        }
        let detail = if visibility == RegisterVisibility::Published {
            EntryDetail::Published
        } else {
            EntryDetail::Listed(requester.session.user())
        };
        let (matching, next_page_token) = paginate(matching, page);
        let entries: Vec<_> =
            matching.into_iter().map(|item| view::entry_view(&control, item, detail, now_ms)).collect();
        self.audit_read(requester, &format!("registers/{}", kind.name), &entries).await?;
        Ok(RegisterEntryList { entries, next_page_token })
    }

    pub(super) async fn show(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        tenant_name: Option<&str>,
        id: &str,
    ) -> ApiResult<RegisterEntryView> {
        let (tenant, visibility) = self.authorize_read(requester, kind, tenant_name, Some(id)).await?;
        let entry = self.find_entry(tenant, kind, id).filter(|entry| visibility.includes(requester, kind, entry));
        let entry = entry.ok_or(Problem::not_found("entry"))?;
        let detail = match visibility {
            RegisterVisibility::Full => EntryDetail::Full,
            RegisterVisibility::Limited => EntryDetail::Personal(requester.session.user()),
            RegisterVisibility::Published => EntryDetail::Published,
        };
        let view =
            view::entry_view(&self.node.control(), (tenant, kind, &*entry), detail, self.node.world.clock.wall_ms());
        self.audit_read(requester, &format!("registers/{}/{id}", kind.name), std::slice::from_ref(&view)).await?;
        Ok(view)
    }

    /// Lists the things that are due: all of the tenant for its readers, and for others their own.
    pub(super) async fn list_due(&self, requester: &Requester, page: &PageBounds) -> ApiResult<RegisterDueList> {
        require_complete_login(requester)?;
        let mut matching =
            due::due_items(self.node.control().register(requester.session.tenant()), self.node.world.clock.wall_ms());
        if !self.reads_all(requester) {
            matching.retain(|item| item.owner == requester.session.account().login.as_str());
        }
        let position = |item: &RegisterDueView| {
            format!("{:020}/{}/{}/{}", item.due_ms, item.kind, item.id, item.topic.as_deref().unwrap_or_default())
        };
        let (due, next_page_token) = paginate(matching.into_iter().map(|item| (position(&item), item)).collect(), page);
        self.node.audit_view(requester, "registers/due").await?;
        Ok(RegisterDueList { due, next_page_token })
    }

    pub(super) async fn put(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        id: &str,
        input: &RegisterEntryInput,
        conditions: &ConditionalHeaders,
    ) -> ApiResult<RegisterEntryView> {
        self.permit_writing(requester, kind).await?;
        let tenant = requester.session.tenant();
        let expected =
            self.node.expect_tag(conditions, TaggedObject::Entry(tenant, (kind.name.clone(), id.into()))).await?;
        let control = self.node.control();
        let content = content::validate_entry(&self.validation_context(&control, requester, tenant), kind, id, input)
            .map_err(to_problem)?;
        let change = RegisterChange::Put(content);
        self.refuse_self_clearing(requester, kind, &change).await?;
        self.apply_changes_in(requester, tenant, vec![change], expected).await?;
        self.changed_entry_view(requester, tenant, kind, id)
    }

    pub(super) async fn close(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        id: &str,
    ) -> ApiResult<RegisterEntryView> {
        self.permit_writing(requester, kind).await?;
        let key = self.open_entry_key(requester.session.tenant(), kind, id)?;
        self.commit(requester, requester.session.tenant(), kind, RegisterChange::Close(key)).await
    }

    pub(super) async fn attest(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        (tenant_name, id): (Option<&str>, &str),
        input: &RegisterEvidenceInput,
    ) -> ApiResult<RegisterEntryView> {
        let tenant = self.permit_attesting(requester, kind, tenant_name, id).await?;
        let control = self.node.control();
        let key = self.open_entry_key(tenant, kind, id)?;
        let evidence = content::validate_evidence(&self.validation_context(&control, requester, tenant), kind, input)
            .map_err(to_problem)?;
        if kind.name == ENQUIRY && evidence.text.is_empty() {
            return Err(to_problem(new_violation("text", "an answer needs a text")));
        }
        self.commit(requester, tenant, kind, RegisterChange::Attest(key, evidence)).await
    }

    pub(super) async fn acknowledge(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        id: &str,
        version: u32,
    ) -> ApiResult<RegisterEntryView> {
        let (tenant, visibility) = self.authorize_read(requester, kind, None, Some(id)).await?;
        let user = requester.session.user();
        let is_service = self.node.control().profile(user).service_account.is_some();
        if is_service || visibility == RegisterVisibility::Published {
            return Err(self.refuse(requester, kind, "only the people of its tenant acknowledge an entry").await);
        }
        let key = self.open_entry_key(tenant, kind, id)?;
        if self.find_entry(tenant, kind, id).is_some_and(|entry| entry.version != version) {
            return Err(Problem::conflict("the entry has another version: read it again"));
        }
        self.commit(requester, tenant, kind, RegisterChange::Acknowledge(key, version, user)).await
    }

    /// Imports a file for a caller who may write the kind.
    pub(super) async fn import(
        &self,
        requester: &Requester,
        kind: &RegisterKind,
        file: &[u8],
        options: &import::ImportOptions,
    ) -> ApiResult<RegisterImportResult> {
        let control = self.node.control();
        let ctx = ValidationContext {
            date_order: options.order,
            ..self.validation_context(&control, requester, requester.session.tenant())
        };
        let planned = import::plan_import(&ctx, kind, file, options);
        let (changes, counts) = planned.map_err(|violations| Problem::Invalid { violations })?;
        for change in &changes {
            self.refuse_self_clearing(requester, kind, change).await?;
        }
        let changes = if options.is_dry_run { Vec::new() } else { changes };
        if changes.is_empty() {
            // The counts tell the caller which entries exist.
            self.node.audit_view(requester, &format!("registers/{}", kind.name)).await?;
        }
        self.apply_changes(requester, changes).await?;
        Ok(counts)
    }

    fn validation_context<'a>(
        &self,
        control: &'a ControlState,
        requester: &'a Requester,
        tenant: TenantId,
    ) -> ValidationContext<'a> {
        let author = requester.session.account().login.as_str();
        let now_ms = self.node.world.clock.wall_ms();
        ValidationContext { control, tenant, author, now_ms, date_order: None }
    }

    fn find_entry(&self, tenant: TenantId, kind: &RegisterKind, id: &str) -> Option<Arc<RegisterEntry>> {
        self.node.control().register(tenant).get(&kind.name, id).cloned()
    }

    fn open_entry_key(&self, tenant: TenantId, kind: &RegisterKind, id: &str) -> ApiResult<EntryKey> {
        let entry = self.find_entry(tenant, kind, id).filter(|entry| entry.is_open());
        entry.map(|entry| entry.content.key()).ok_or(Problem::not_found("open entry"))
    }

    /// Makes one change, and returns its entry.
    async fn commit(
        &self,
        requester: &Requester,
        tenant: TenantId,
        kind: &RegisterKind,
        change: RegisterChange,
    ) -> ApiResult<RegisterEntryView> {
        let id = change.key().1.to_owned();
        self.refuse_self_clearing(requester, kind, &change).await?;
        self.apply_changes_in(requester, tenant, vec![change], None).await?;
        self.changed_entry_view(requester, tenant, kind, &id)
    }

    /// Returns an entry as the caller who has changed it may see it.
    fn changed_entry_view(
        &self,
        requester: &Requester,
        tenant: TenantId,
        kind: &RegisterKind,
        id: &str,
    ) -> ApiResult<RegisterEntryView> {
        let entry = self.find_entry(tenant, kind, id).ok_or(Problem::not_found("entry"))?;
        let detail = EntryDetail::Personal(requester.session.user());
        let now_ms = self.node.world.clock.wall_ms();
        Ok(view::entry_view(&self.node.control(), (tenant, kind, &*entry), detail, now_ms))
    }

    /// Audits a read, also for each tenant whose entries the platform's staff have seen.
    async fn audit_read(&self, requester: &Requester, resource: &str, entries: &[RegisterEntryView]) -> ApiResult<()> {
        let tenants = entries.iter().map(|entry| entry.tenant.clone()).collect();
        self.node.audit_view(requester, resource).await?;
        self.node.audit_tenant_views(requester, resource, tenants).await
    }
}

fn to_problem(violation: Violation) -> Problem {
    Problem::Invalid { violations: vec![violation] }
}

/// Returns one page of items that are ordered by their positions, and the position of its last if more follow.
fn paginate<T>(mut items: BTreeMap<String, T>, page: &PageBounds) -> (Vec<T>, Option<String>) {
    items.retain(|position, _| page.after.as_ref().is_none_or(|after| position > after));
    let next = items.keys().nth(page.limit.saturating_sub(1)).filter(|_| items.len() > page.limit).cloned();
    (items.into_values().take(page.limit).collect(), next)
}
