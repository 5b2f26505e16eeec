//! Saved searches. They are records of the platform whose keys start with the id of their tenant.

use super::Search;
use crate::list::resource;
use crate::permission::check_all_regions_allowed;
use crate::types::{NewSavedSearch, SavedSearch, SavedSearchList, SearchLanguage};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use machine::command::{OperationChange, RecordOperation, WriteCondition};
use machine::control::platform::SEARCHES;
use machine::draft::AuditDraft;
use model::TenantId;
use std::collections::BTreeMap;

/// The highest number of saved searches of a tenant. Further ones are refused.
const SEARCHES_MAX: usize = 200;
const RESOURCE: &str = "events/searches";

impl Search {
    /// Lists the searches by name.
    pub async fn list_saved_searches(&self, requester: &Requester) -> ApiResult<SavedSearchList> {
        let mut searches = self.tenant_searches(requester).await?;
        self.node.audit_view(requester, RESOURCE).await?;
        // Earlier releases stored no dialect, and had no setting for it.
        for search in searches.iter_mut().filter(|search| search.language == SearchLanguage::Sql) {
            search.dialect.get_or_insert_with(|| self.node.control().sql_dialect());
        }
        searches.sort_by_cached_key(|search| search.name.to_lowercase());
        Ok(SavedSearchList { searches })
    }

    /// Saves a search, and replaces one with the same name.
    pub async fn save_search(&self, requester: &Requester, request: NewSavedSearch) -> ApiResult<SavedSearch> {
        let NewSavedSearch { name, language, text, dialect } = request;
        let dialect = (language == SearchLanguage::Sql).then(|| self.node.resolve_dialect(dialect));
        let existing = self.tenant_searches(requester).await?;
        check_all_regions_allowed(&self.node, requester.session.tenant(), "saved searches")?;
        if existing.iter().filter(|search| search.name != name).count() >= SEARCHES_MAX {
            return Err(Problem::conflict(format!("{SEARCHES_MAX} searches are saved already: delete one")));
        }
        let id = blake3::hash(name.as_bytes()).to_hex()[..32].to_owned();
        let draft = self.node.caller_draft(requester, audit::Action::SearchSave);
        let draft = AuditDraft { resource: Some(resource(RESOURCE, &id)), ..draft };
        let by = requester.session.account().login.as_str().to_owned();
        let search = SavedSearch { id, name, language, text, dialect, by };
        self.node
            .store_json(
                SEARCHES,
                record_key(requester.session.tenant(), &search.id),
                WriteCondition::Always,
                &search,
                draft,
            )
            .await?;
        Ok(search)
    }

    pub async fn delete_saved_search(&self, requester: &Requester, id: &str) -> ApiResult<()> {
        if self.tenant_searches(requester).await?.iter().all(|search| search.id != id) {
            return Err(Problem::not_found("search"));
        }
        let operation = delete_operation(requester.session.tenant(), id);
        self.node.store_records(vec![operation], self.node.caller_draft(requester, audit::Action::SearchDelete)).await
    }

    /// Checks the permission, and returns the searches of the session's tenant.
    async fn tenant_searches(&self, requester: &Requester) -> ApiResult<Vec<SavedSearch>> {
        self.node.authorize(requester, Action::EventSearch, requester.session.tenant(), RESOURCE).await?;
        let records = self.node.json_records(SEARCHES, &record_key(requester.session.tenant(), ""))?;
        Ok(records.into_iter().map(|(_, _, search)| search).collect())
    }
}

pub(crate) fn delete_operation(tenant: TenantId, id: &str) -> RecordOperation {
    RecordOperation {
        table: SEARCHES,
        key: record_key(tenant, id),
        condition: WriteCondition::Always,
        visible_fields: None,
        change: OperationChange::Delete,
        resource: resource(RESOURCE, id),
        field_names: BTreeMap::new(),
    }
}

fn record_key(tenant: TenantId, id: &str) -> String {
    format!("{}/{id}", tenant.get())
}
