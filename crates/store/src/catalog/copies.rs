//! Handles requests to copy a table.

use super::Catalog;
use crate::types::{NewCopy, TableCopy};
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::{Action, Capability};
use machine::control::{ControlCommand, ControlOutcome};
use model::schema::check_name;
use model::{Table, TableId, Tenant};
use replica::audit_log::record::with_resource_and_values;
use replica::problems::internal_problem;

impl Catalog {
    /// Starts to copy a table. [`super::copy_task`] copies the records.
    async fn start_copy(
        &self,
        requester: &Requester,
        (tenant, table): (&str, &str),
        request: NewCopy,
    ) -> ApiResult<TableCopy> {
        let tenant_info = self.node.authorize_tenant(requester, tenant).await?;
        let resource = format!("tenants/{tenant}/tables/{table}");
        let capability = self.node.authorize(requester, Action::TableManage, tenant_info.id, &resource).await?;
        check_name(&request.name).map_err(|error| Problem::invalid("name", error.to_string()))?;
        let from = tenant_info.table(table).ok_or(Problem::not_found("table"))?.id;
        let draft = self.node.caller_draft(requester, audit::Action::TableCopy);
        let draft = with_resource_and_values(draft, resource, &serde_json::json!({"name": request.name}));
        let command = ControlCommand::CopyTable { tenant: tenant_info.id, from, name: request.name, draft };
        match self.node.submit_control(&command).await? {
            ControlOutcome::Table(copy) => self.copy_view(&capability, &tenant_info, &copy, from),
            ControlOutcome::Exists => Err(Problem::conflict("a table with this name already exists")),
            ControlOutcome::Missing => Err(Problem::not_found("table")),
            ControlOutcome::Invalid(reason) => Err(Problem::conflict(reason)),
            other => Err(internal_problem("a copy had an unexpected result", &format!("{other:?}"))),
        }
    }

    /// Returns the view of a copy that is being made. The number of its records needs the right to read them all.
    pub(super) fn copy_view(
        &self,
        capability: &Capability,
        tenant: &Tenant,
        copy: &Table,
        from: TableId,
    ) -> ApiResult<TableCopy> {
        let may_read = capability.check_table(Action::RecordRead, from).is_ok_and(|mask| mask.allows_all());
        let copying = self.node.tenant_group(tenant.id).machine.copy_progress(tenant.id, from);
        let copying = copying.map_err(|error| internal_problem("a copy's progress cannot be read", &error))?;
        let source = tenant.tables.iter().find(|table| table.id == from);
        Ok(TableCopy {
            name: copy.name.clone(),
            from: source.map(|table| table.name.clone()),
            records: copying.filter(|copying| may_read && copying.to == copy.id).map(|copying| copying.count),
        })
    }

    pub async fn copy_table(
        &self,
        requester: &Requester,
        tenant: &str,
        table: &str,
        request: NewCopy,
    ) -> ApiResult<TableCopy> {
        self.start_copy(requester, (tenant, table), request).await
    }
}
