//! Handlers for tables: their fields with rules, and their indexes.
//! All writes of a `strong` table are made in the tenant's home region, so its constraints hold across regions.

use super::Catalog;
use super::check::CheckMode;
use crate::replication::fence;
use crate::types::{DroppedTable, FieldSpec, NewTable, TableChanges, TableList, TableView};
use api::ApiResult;
use api::headers::ConditionalHeaders;
use api::problem::{Problem, Violation};
use api::types::Requester;
use identity::{Action, Capability};
use machine::control::destroy::DiscardedData;
use machine::control::lineage::TableProvenance;
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use machine::records::index::IndexPhase;
use machine::retention::fence::Fence;
use model::index::INDEXES_MAX;
use model::limit::FIELDS_MAX;
use model::{Field, FieldId, FieldRule, Index, Table, TableId, Tenant, TenantId, Value};
use replica::audit_log::record::with_resource_and_values;
use replica::problems::internal_problem;

/// The highest number of days for which earlier versions of records are kept.
const HISTORY_DAYS_MAX: u16 = 3650;

impl Catalog {
    pub async fn create_table(&self, requester: &Requester, tenant: &str, request: NewTable) -> ApiResult<TableView> {
        let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
        let resource = format!("tenants/{tenant}/tables/{}", request.name);
        self.node.authorize(requester, Action::TableManage, tenant_info.id, &resource).await?;
        if !(1..=FIELDS_MAX).contains(&request.fields.len()) {
            return Err(Problem::invalid("fields", format!("1 to {FIELDS_MAX}, not {}", request.fields.len())));
        }
        let sizes = [("indexes", request.indexes.len()), ("unique_indexes", request.unique_indexes.len())];
        check_lengths(sizes.map(|(name, count)| (name, count, INDEXES_MAX)))?;
        request.expires_at.as_deref().map_or(Ok(()), check_expiry_field)?;
        let draft = self.node.caller_draft(requester, audit::Action::TableCreate);
        let values = serde_json::json!({"fields": request.fields});
        let is_plain = |spec: &FieldSpec| {
            let plain =
                FieldSpec { name: spec.name.clone(), kind: spec.kind, merge: spec.merge, ..FieldSpec::default() };
            spec.kind.is_in_first_release() && *spec == plain
        };
        let has_plain_fields = request.fields.iter().all(is_plain);
        let NewTable {
            name,
            fields,
            indexes,
            unique_indexes,
            strong,
            history_days,
            combine_reads,
            expires_at,
            restored_from,
        } = request;
        let changes = TableChanges {
            add_fields: fields,
            add_indexes: indexes,
            add_unique_indexes: unique_indexes,
            strong: strong.then_some(true),
            history_days: Some(history_days).filter(|days| *days > 0),
            combine_reads: combine_reads.then_some(true),
            expires_at,
            ..TableChanges::default()
        };
        let fields_only = changes == TableChanges { add_fields: changes.add_fields.clone(), ..TableChanges::default() };
        // `CreateTableFromChanges` is the general command. `CreateRestoredTable` also records the source. `CreateTable` has only plain
        // fields, and its audit log entry names them as `fields`.
        let command = if let Some(source) = restored_from {
            let source = TableProvenance {
                table: TableId::new(source.table),
                point_in_time_ms: source.moment_ms,
                is_restored: true,
            };
            let draft = change_draft(draft, resource, &changes);
            let changes = self.parse_table_changes(&tenant_info, changes)?;
            ControlCommand::CreateRestoredTable { tenant: tenant_info.id, name, changes, source, draft }
        } else if has_plain_fields && fields_only {
            let fields = changes.add_fields.into_iter().map(|field| (field.name, field.kind, field.merge)).collect();
            ControlCommand::CreateTable {
                tenant: tenant_info.id,
                name,
                fields,
                draft: with_resource_and_values(draft, resource, &values),
            }
        } else {
            let draft = change_draft(draft, resource, &changes);
            ControlCommand::CreateTableFromChanges {
                tenant: tenant_info.id,
                name,
                changes: self.parse_table_changes(&tenant_info, changes)?,
                draft,
            }
        };
        match self.node.execute_control(&command, "table").await? {
            ControlOutcome::Table(table) => self.table_view(tenant_info.id, &table),
            other => Err(internal_problem("a table command had an unexpected result", &format!("{other:?}"))),
        }
    }

    pub(super) async fn alter_table(
        &self,
        requester: &Requester,
        (tenant, table): (&str, &str),
        changes: TableChanges,
        mode: CheckMode,
        conditions: &ConditionalHeaders,
    ) -> ApiResult<TableView> {
        self.node.confirm_control_if_conditional(conditions).await?;
        let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
        let resource = format!("tenants/{tenant}/tables/{table}");
        let capability = self.node.authorize(requester, Action::TableManage, tenant_info.id, &resource).await?;
        check_lengths([
            ("add_fields", changes.add_fields.len(), FIELDS_MAX),
            ("change_fields", changes.change_fields.len(), FIELDS_MAX),
            ("retire_fields", changes.retire_fields.len(), FIELDS_MAX),
            ("add_indexes", changes.add_indexes.len(), INDEXES_MAX),
            ("add_unique_indexes", changes.add_unique_indexes.len(), INDEXES_MAX),
            ("drop_indexes", changes.drop_indexes.len(), INDEXES_MAX),
        ])?;
        let Some(existing) = tenant_info.table(table) else { return Err(Problem::not_found("table")) };
        conditions.require(Some(&super::table_view::etag(existing)))?;
        let draft = change_draft(self.node.caller_draft(requester, audit::Action::TableUpdate), resource, &changes);
        if let Some(other) = &changes.swap_with {
            if mode == CheckMode::DryRun {
                return Err(Problem::invalid("dry_run", "a swap has no dry run"));
            }
            return self.swap_tables(&capability, &tenant_info, existing, other, &changes, draft).await;
        }
        if let Some(requests) = self.node.control().restricting_requests(tenant_info.id, existing.id)
            && !changes.retire_fields.is_empty()
        {
            return Err(Problem::conflict(format!("a restriction of {requests} keeps all fields of this table")));
        }
        // Other regions may accept writes that break a new constraint until they have a fence for it.
        let has_constraints = changes.strong == Some(true)
            || !changes.add_unique_indexes.is_empty()
            || !changes.change_fields.is_empty()
            || changes
                .add_fields
                .iter()
                .any(|field| field.required || field.default.is_some() || field.minimum.is_some());
        // Planted bug: responds without raising the fence.
        let has_constraints =
            has_constraints && !self.node.home_group().machine.has_defect(machine::defects::UNIQUE_EARLY);
        self.reject_field_redefinition(&tenant_info, existing, &changes)?;
        let id = existing.id;
        let version = existing.version;
        let changes = self.parse_table_changes(&tenant_info, changes)?;
        let check_result = self.check_change(requester, &tenant_info, existing, &changes, mode).await?;
        if mode == CheckMode::DryRun {
            self.node.audit_view(requester, &format!("tenants/{tenant}/tables/{table}")).await?;
            return Ok(TableView { check: check_result, ..self.table_view(tenant_info.id, existing)? });
        }
        let command = ControlCommand::ChangeTable { tenant: tenant_info.id, table: id, version, changes, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Table(table) if has_constraints => {
                let pending = fence::raise(&self.node, &tenant_info, Fence::Constraints(table.id, table.version)).await;
                let pending_regions = pending.into_iter().map(|region| self.node.region_name(region)).collect();
                Ok(TableView { pending_regions, check: check_result, ..self.table_view(tenant_info.id, &table)? })
            }
            ControlOutcome::Table(table) => {
                Ok(TableView { check: check_result, ..self.table_view(tenant_info.id, &table)? })
            }
            ControlOutcome::Exists => Err(Problem::conflict("the table was changed concurrently: retry")),
            ControlOutcome::Missing => Err(Problem::not_found("table")),
            ControlOutcome::Invalid(reason) => Err(Problem::invalid("body", reason)),
            other => Err(internal_problem("a table command had an unexpected result", &format!("{other:?}"))),
        }
    }

    /// Drops a table. It can be restored until retention destroys it.
    pub async fn drop_table(&self, requester: &Requester, tenant: &str, table: &str) -> ApiResult<()> {
        let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
        let resource = format!("tenants/{tenant}/tables/{table}");
        self.node.authorize(requester, Action::TableManage, tenant_info.id, &resource).await?;
        let Some(existing) = tenant_info.table(table) else { return Err(Problem::not_found("table")) };
        let draft = self.node.caller_draft(requester, audit::Action::TableDelete);
        let draft = AuditDraft { resource: Some(resource), ..draft };
        let command = ControlCommand::DropTable { tenant: tenant_info.id, table: existing.id, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Table(_) => Ok(()),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            _ => Err(Problem::not_found("table")),
        }
    }

    pub async fn restore_table(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        dropped_ms: Option<u64>,
    ) -> ApiResult<TableView> {
        let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
        let resource = format!("tenants/{tenant}/tables/{table}");
        self.node.authorize(requester, Action::TableManage, tenant_info.id, &resource).await?;
        let draft = self.node.caller_draft(requester, audit::Action::TableRestore);
        let draft = AuditDraft { resource: Some(resource), ..draft };
        let tenant = tenant_info.id;
        let name = table.to_owned();
        let command = match dropped_ms {
            None => ControlCommand::RestoreTable { tenant, name, draft },
            Some(dropped_ms) => ControlCommand::RestoreDropped { tenant, name, dropped_ms, draft },
        };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Table(table) => self.table_view(tenant_info.id, &table),
            ControlOutcome::Exists => Err(Problem::conflict("another table has taken this name")),
            _ => Err(Problem::not_found("table")),
        }
    }

    /// Refuses to add a field that exists with another type, or whose rules the new ones would replace.
    fn reject_field_redefinition(&self, tenant: &Tenant, table: &Table, changes: &TableChanges) -> ApiResult<()> {
        let details = self.node.control().details(tenant.id, table.id).unwrap_or_default();
        let is_retained =
            |name: &String| !changes.retire_fields.contains(name) && !changes.rename_fields.contains_key(name);
        for spec in changes.add_fields.iter().filter(|spec| is_retained(&spec.name)) {
            let Some(field) = table.field(&spec.name) else { continue };
            let is_set = |rule: &FieldRule| *rule != FieldRule::default();
            let old = details.rules.get(&field.id).filter(|rule| is_set(rule));
            let rules = old.zip(self.parse_rule(tenant, spec).ok().filter(is_set));
            if (field.kind, field.merge) != (spec.kind, spec.merge) || rules.is_some_and(|(old, new)| *old != new) {
                let reason = "this field exists with another definition: change_fields (--change-field) replaces that";
                return Err(Problem::invalid(format!("add_fields.{}", spec.name), reason));
            }
        }
        Ok(())
    }

    /// Converts requested changes to commands in dependency order: an index may use a new field, for example.
    fn parse_table_changes(&self, tenant: &Tenant, changes: TableChanges) -> ApiResult<Vec<TableChange>> {
        if changes.history_days.is_some_and(|days| days > HISTORY_DAYS_MAX) {
            return Err(Problem::invalid("history_days", format!("at most {HISTORY_DAYS_MAX}")));
        }
        changes.expires_at.as_deref().filter(|name| !name.is_empty()).map_or(Ok(()), check_expiry_field)?;
        let mut violations = Vec::new();
        let mut parse_rules = |specs: &[FieldSpec], member: &str, include_empty: bool| {
            let mut set_rules = Vec::new();
            for spec in specs {
                match self.parse_rule(tenant, spec) {
                    Ok(rule) if include_empty || rule != FieldRule::default() => {
                        set_rules.push(TableChange::SetRule(spec.name.clone(), rule));
                    }
                    Ok(_) => {}
                    Err((part, message)) => {
                        violations.push(Violation { at: format!("{member}.{}.{part}", spec.name), message });
                    }
                }
            }
            set_rules
        };
        // A changed field gets its rule even if that is empty (`true`), which clears the previous one.
        let rule_changes = [
            parse_rules(&changes.add_fields, "add_fields", false),
            parse_rules(&changes.change_fields, "change_fields", true),
        ];
        if !violations.is_empty() {
            return Err(Problem::Invalid { violations });
        }
        let dropped = changes.drop_indexes.into_iter().map(TableChange::DropIndex);
        let strong = changes.strong.map(TableChange::SetStrong);
        let retired = changes.retire_fields.into_iter().map(TableChange::RetireField);
        let renamed = TableChange::RenameFields(changes.rename_fields.into_iter().collect());
        let add = |field: FieldSpec| TableChange::AddField(field.name, field.kind, field.merge);
        let added = changes.add_fields.into_iter().map(add);
        let change = |field: FieldSpec| TableChange::ChangeField(field.name, field.kind, field.merge);
        let changed = changes.change_fields.into_iter().map(change);
        let indexed = changes.add_indexes.into_iter().map(TableChange::AddIndex);
        let unique = changes.add_unique_indexes.into_iter().map(TableChange::AddUniqueIndex);
        let history = changes.history_days.map(TableChange::SetHistory);
        let setting_changes = history.into_iter().chain(changes.combine_reads.map(TableChange::SetCombineReads));
        let setting_changes = setting_changes.chain(changes.expires_at.into_iter().flat_map(expiry_changes));
        let field_changes = dropped.chain(strong).chain(retired).chain([renamed]).chain(added).chain(changed);
        Ok(field_changes
            .chain(rule_changes.into_iter().flatten())
            .chain(indexed)
            .chain(unique)
            .chain(setting_changes)
            .collect())
    }

    /// Parses the rules of a field. The error names the invalid member and the reason.
    fn parse_rule(&self, tenant: &Tenant, spec: &FieldSpec) -> Result<FieldRule, (&'static str, String)> {
        let parse_value = |part: &'static str, json: &serde_json::Value| {
            let parse = if part == "default" { Value::from_json_exact } else { Value::from_json };
            parse(spec.kind, json).map_err(|error| (part, error.to_string()))
        };
        let parse_optional =
            |part, json: &Option<serde_json::Value>| json.as_ref().map(|json| parse_value(part, json)).transpose();
        if let Some(pattern) = &spec.pattern {
            crate::patterns::compile(pattern).map_err(|reason| ("pattern", reason))?;
            let text = spec.default.as_ref().and_then(serde_json::Value::as_str);
            let is_match =
                self.patterns.matches(pattern, text.unwrap_or_default()).map_err(|reason| ("pattern", reason))?;
            if text.is_some() && !is_match {
                return Err(("default", "it does not match the pattern".into()));
            }
        }
        let table = |name: &String| {
            let table_id = tenant.table_or_bucket(name).map(|table| table.id);
            table_id.ok_or_else(|| ("references", format!("there is no table '{name}'")))
        };
        let rule = FieldRule {
            required: spec.required,
            minimum: parse_optional("minimum", &spec.minimum)?,
            maximum: parse_optional("maximum", &spec.maximum)?,
            min_length: spec.min_length,
            max_length: spec.max_length,
            pattern: spec.pattern.clone(),
            allowed: spec.allowed.iter().map(|json| parse_value("enum", json)).collect::<Result<_, _>>()?,
            default: parse_optional("default", &spec.default)?,
            references: spec.references.as_ref().map(table).transpose()?,
        };
        let field = Field { id: FieldId::new(0), name: spec.name.clone(), kind: spec.kind, merge: spec.merge };
        rule.check_field(&field).map_err(|reason| ("rules", reason))?;
        Ok(rule)
    }

    /// Returns the view of a table, with the readiness of its indexes in this region.
    pub(super) fn table_view(&self, tenant: TenantId, table: &Table) -> ApiResult<TableView> {
        let stored = self.node.tenant_group(tenant).machine.indexes(tenant, table.id);
        let stored = stored.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
        let is_ready =
            |index: &Index| stored.iter().any(|state| state.index == *index && state.phase == IndexPhase::Ready);
        Ok(crate::catalog::table_view::describe_table(&self.node.control(), tenant, table, is_ready))
    }

    /// Changes a table. The API has checked only the shape of the JSON.
    pub async fn change_table(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        changes: TableChanges,
        mode: CheckMode,
    ) -> ApiResult<TableView> {
        self.alter_table(requester, (tenant, table), changes, mode, &ConditionalHeaders::default()).await
    }

    /// Lists the tables of a tenant, by name, with only the fields that the session may see. Buckets are listed only
    /// once they are dropped.
    pub async fn list_tables(&self, requester: &Requester, tenant: &str) -> ApiResult<TableList> {
        let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
        let capability = self.node.capability(&requester.session);
        let readable = |table: &Table| {
            capability
                .check_table(Action::TableRead, table.id)
                .ok()
                .map(|mask| self.visible_view(&capability, &tenant_info, &mask.apply_to_table(table)))
        };
        let mut tables: Vec<TableView> = tenant_info
            .tables
            .iter()
            .filter(|table| !table.is_bucket())
            .filter_map(readable)
            .collect::<ApiResult<_>>()?;
        tables.sort_by(|a, b| a.name.cmp(&b.name));
        self.node.audit_view(requester, &format!("tenants/{tenant}/tables")).await?;
        let may_restore = capability.check_tenant(Action::TableManage, tenant_info.id).is_ok();
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let is_restorable =
            |table| may_restore && control.is_restorable(DiscardedData::Table(tenant_info.id, table), now_ms);
        let dropped = control.dropped_tables(tenant_info.id).filter(|(table, _)| is_restorable(table.id));
        let dropped = dropped.map(|(table, dropped_ms)| DroppedTable {
            name: table.name.clone(),
            dropped_ms,
            bucket: table.is_bucket(),
        });
        let copies = control.running_copies(tenant_info.id).filter(|_| may_restore);
        let copying = copies
            .map(|(copy, from)| self.copy_view(&capability, &tenant_info, copy, from))
            .collect::<ApiResult<_>>()?;
        Ok(TableList { tables, dropped: dropped.collect(), copying })
    }

    pub async fn get_table(&self, requester: &Requester, tenant: &str, table: &str) -> ApiResult<TableView> {
        let target = self.node.authorize_table(requester, Action::TableRead, tenant, table).await?;
        self.node.audit_view(requester, &format!("tenants/{tenant}/tables/{table}")).await?;
        self.visible_view(&self.node.capability(&requester.session), &target.tenant, &target.table)
    }

    /// Returns the view of a masked table, without its links to tables that the session may not see.
    fn visible_view(&self, capability: &Capability, tenant: &Tenant, table: &Table) -> ApiResult<TableView> {
        let mut view = self.table_view(tenant.id, table)?;
        let is_hidden = |table: TableId| capability.check_table(Action::TableRead, table).is_err();
        for field in &mut view.fields {
            field.references.take_if(|name| tenant.table_or_bucket(name).is_none_or(|table| is_hidden(table.id)));
        }
        for source in [&mut view.copied_from, &mut view.restored_from] {
            source.take_if(|source| is_hidden(TableId::new(source.table)));
        }
        Ok(view)
    }
}

fn check_expiry_field(name: &str) -> ApiResult<()> {
    model::schema::check_name(name).map_err(|error| Problem::invalid("expires_at", error.to_string()))
}

/// Returns the changes that make records expire by a field, which needs an index; or by none, if the name is empty.
fn expiry_changes(field: String) -> Vec<TableChange> {
    match field.is_empty() {
        true => vec![TableChange::SetExpiry(None)],
        false => vec![TableChange::AddIndex(vec![field.clone()]), TableChange::SetExpiry(Some(field))],
    }
}

/// Refuses lists that are too long. Each is given as its name, its length and its limit.
fn check_lengths<const COUNT: usize>(lists: [(&str, usize, usize); COUNT]) -> ApiResult<()> {
    match lists.into_iter().find(|(_, count, limit)| count > limit) {
        Some((name, _, limit)) => Err(Problem::invalid(name, format!("at most {limit}"))),
        None => Ok(()),
    }
}

/// Completes the audit draft of table changes. Detection rules cannot see values, so `combine_reads` is listed in
/// `fields`.
fn change_draft(draft: AuditDraft, resource: String, changes: &TableChanges) -> AuditDraft {
    let fields = (changes.combine_reads == Some(true)).then(|| "combine_reads".to_owned()).into_iter().collect();
    AuditDraft { fields, ..with_resource_and_values(draft, resource, &serde_json::json!(changes)) }
}
