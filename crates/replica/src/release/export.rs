//! Exports: reads whose records leave for somebody else, as the header `Holdfast-Recipient` or the account says.
//!
//! The transfer is checked for the categories of the fields, the values are inspected, and the export is in the audit
//! log before the response. Any other read is charged to its budget.

use crate::audit_log::record::with_resource_and_values;
use crate::auth::authorize::AuthorizedTable;
use crate::defects;
use crate::ledger::{DeliveryAmount, EXPORT_CHANNEL};
use crate::node::Node;
use api::ApiResult;
use api::headers::NO_RECIPIENT;
use api::problem::Problem;
use api::types::Obstacle;
use api::types::{ChangeView, ConflictView, Duplicate, Fields, RecordView, Requester, VersionView};
use identity::Action;
use machine::control::ControlState;
use machine::control::instructions::UNCLASSIFIED;
use machine::draft::AuditDraft;
use model::sensitive::Masker;
use model::{Field, Tenant};
use serde::Serialize;
use std::collections::BTreeSet;

const RECIPIENT_REQUIRED: &str = "this tenant's records leave only for a registered recipient: name it with `holdfast records \
                       export --recipient`, or in the header Holdfast-Recipient";

/// A part of a response that has keys or values of records.
pub trait Exportable: Serialize + Send + Sync {
    /// Masks them. Returns whether anything was masked.
    fn mask(&mut self, masker: &mut Masker) -> bool;

    /// Returns the number of records that it counts as.
    fn record_count(&self) -> u64 {
        1
    }
}

impl Node {
    /// Returns the recipient for which a request reads. An account that belongs to one reads for no other.
    pub fn recipient(&self, requester: &Requester) -> Option<String> {
        self.recipient_with(&self.control(), requester).map(str::to_owned)
    }

    pub(crate) fn recipient_with<'a>(&self, control: &'a ControlState, requester: &'a Requester) -> Option<&'a str> {
        control.account_recipient(requester.session.account()).or(requester.caller.recipient.as_deref())
    }

    fn record_release(&self, control: &ControlState, requester: &Requester, tenant: &Tenant, table: &str) {
        if let Some(table) = tenant.table_or_bucket(table) {
            self.record_table_use(control, &requester.session, Action::RecordRead, table);
        }
    }

    /// Audits a read after the last step that can refuse it, and passes that step's result on.
    pub async fn audit_release(
        &self,
        target: &AuthorizedTable,
        draft: Option<AuditDraft>,
        result: ApiResult<()>,
    ) -> ApiResult<()> {
        let Some(draft) = draft else { return result };
        if result.is_ok() {
            return self.audit_read(target.tenant.id, target.table.id, draft).await;
        }
        let refused = AuditDraft { refused: Some("not released".into()), values: None, ..draft };
        Box::pin(self.write_audit(target.tenant.id, refused)).await.and(result)
    }

    /// Refuses recordings of these categories unless the request's recipient may have them, if it has one.
    pub async fn check_recording_export(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        categories: &[&str],
    ) -> ApiResult<()> {
        let recipient_name =
            self.recipient(requester).filter(|_| !self.home_group().machine.has_defect(defects::RECIPIENT_IGNORED));
        let Some(recipient_name) = recipient_name else { return Ok(()) };
        let refusal =
            self.control().check_transfer(tenant.id, &recipient_name, categories, self.world.clock.wall_ms()).err();
        match refusal {
            Some(detail) => Err(Box::pin(self.refuse_export(requester, tenant, &recipient_name, detail)).await),
            None => Ok(()),
        }
    }

    /// Audits and counts the delivery of a recording to a recipient that was admitted.
    pub async fn audit_recording_export(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        bucket: &str,
        amount: DeliveryAmount,
    ) -> ApiResult<()> {
        let control = self.control();
        let recipient_name = self.recipient(requester).unwrap_or_default();
        self.record_release(&control, requester, tenant, bucket);
        let purpose = control.recipient(tenant.id, &recipient_name).map(|registered| registered.purpose());
        let values = serde_json::json!({"purpose": purpose, "tables": [bucket], "amount": amount});
        let draft = with_resource_and_values(
            self.caller_draft(requester, audit::Action::TransferExport),
            recipient_resource(tenant, &recipient_name),
            &values,
        );
        self.write_audit(tenant.id, draft).await?;
        self.log_export(tenant.id, Some(&recipient_name), amount).await
    }

    /// Releases a list of a table's records: as an export, or else within the budget and masked for people.
    pub async fn export_table<T: Exportable>(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        fields: &[Field],
        items: &mut [T],
    ) -> ApiResult<()> {
        self.mask_list(requester, &target.tenant, items);
        self.export_records(requester, target, fields, items).await
    }

    fn mask_list<T: Exportable>(&self, requester: &Requester, tenant: &Tenant, items: &mut [T]) {
        if self.masks_lists(requester, tenant) && self.recipient(requester).is_none() {
            let mut masker = Masker::except([]);
            items.iter_mut().for_each(|item| _ = item.mask(&mut masker));
        }
    }

    /// Like [`Self::export_table`], for a record that is opened by its key, and so masked only for a recipient.
    pub async fn export_records<T: Exportable>(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        fields: &[Field],
        items: &mut [T],
    ) -> ApiResult<()> {
        if self.recipient(requester).is_none() {
            if !self.has_budgets(target.tenant.id) {
                return Ok(());
            }
            let names = fields.iter().map(|field| field.name.clone()).collect();
            let record_count = items.iter().map(Exportable::record_count).sum();
            return Box::pin(self.spend_budget(requester, (&target.tenant, &target.table), &names, record_count)).await;
        }
        let fields = fields.iter().map(|field| (target.table.name.clone(), field.name.clone())).collect();
        Box::pin(self.export(requester, &target.tenant, fields, items)).await
    }

    /// Exports the record that a write returns. The write has succeeded, so a refusal only withholds the record.
    pub async fn export_written(
        &self,
        requester: &Requester,
        readable: Option<&AuthorizedTable>,
        record: Option<RecordView>,
    ) -> Option<RecordView> {
        let (target, mut record) = readable.zip(record)?;
        self.export_records(requester, target, &target.table.fields, std::slice::from_mut(&mut record)).await.ok()?;
        Some(record)
    }

    /// Exports items with these `fields`, each a table and a field, if the request names a recipient.
    /// Otherwise the caller has charged them to their budgets.
    pub async fn export<T: Exportable>(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        fields: BTreeSet<(String, String)>,
        items: &mut [T],
    ) -> ApiResult<()> {
        let request_recipient = self.recipient(requester);
        let Some(recipient_name) = request_recipient.as_deref() else {
            self.mask_list(requester, tenant, items);
            return Ok(());
        };
        let control = self.control();
        let now_ms = self.world.clock.wall_ms();
        // The names are those with which the request began, and may be of other fields by now.
        let category = |(table, field): &(String, String)| {
            let table = tenant.table_or_bucket(table)?;
            Some(control.category(tenant.id, table.id, table.field(field)?.id))
        };
        let categories: BTreeSet<&str> =
            fields.iter().map(|element| category(element).unwrap_or(UNCLASSIFIED)).collect();
        let categories = Vec::from_iter(categories);
        let recipient = Some(recipient_name).filter(|recipient_name| *recipient_name != NO_RECIPIENT);
        let checked = match recipient {
            _ if requester
                .caller
                .recipient
                .as_deref()
                .is_some_and(|requested| requested != recipient_name && requested != NO_RECIPIENT) =>
            {
                Err(format!("this account belongs to the recipient '{recipient_name}', and reads for no other"))
            }
            Some(id) => control.check_transfer(tenant.id, id, &categories, now_ms).map(Some),
            None if control.needs_instructions(tenant.id) => Err(RECIPIENT_REQUIRED.to_owned()),
            None => Ok(None),
        };
        let registered = match checked {
            Ok(registered) => registered,
            Err(detail) => return Err(self.refuse_export(requester, tenant, recipient_name, detail).await),
        };
        let mut masker =
            registered.map_or_else(Masker::disabled, |registered| Masker::except(registered.entry.list("categories")));
        let mut amount = DeliveryAmount {
            categories: categories.iter().map(|element| (*element).to_owned()).collect(),
            ..DeliveryAmount::default()
        };
        for item in items {
            amount.masked += u64::from(item.mask(&mut masker));
            amount.bytes += serde_json::to_vec(&*item).map_or(0, |json| json.len() as u64);
            amount.records += 1;
        }
        if amount.records == 0 {
            return Ok(());
        }
        let tables: BTreeSet<&str> = fields.iter().map(|(table, _)| table.as_str()).collect();
        tables.iter().for_each(|table| self.record_release(&control, requester, tenant, table));
        if let Some(registered) = registered {
            let values = serde_json::json!({"purpose": registered.purpose(), "tables": tables, "amount": amount});
            let draft = with_resource_and_values(
                self.caller_draft(requester, audit::Action::TransferExport),
                recipient_resource(tenant, recipient_name),
                &values,
            );
            if amount.masked > 0 {
                let refused = Some(format!("masked: {}", masker.summary()));
                self.write_audit(
                    tenant.id,
                    AuditDraft { action: audit::Action::TransferMask, refused, ..draft.clone() },
                )
                .await?;
            }
            self.write_audit(tenant.id, draft).await?;
        }
        self.log_export(tenant.id, recipient, amount).await
    }

    /// Refuses a person's walk through a whole table unless it names a recipient, if the tenant needs instructions.
    /// Service accounts have purposes of their own, and the owner of a data subject's open request has to search.
    pub async fn require_recipient(&self, requester: &Requester, tenant: &Tenant) -> ApiResult<()> {
        let control = self.control();
        let is_person = || control.profile(requester.session.user()).service_account.is_none();
        let login = requester.session.account().login.as_str();
        let owns_subject_request =
            || control.register(tenant.id).open_entries("request").any(|request| request.content.owner == login);
        if self.recipient(requester).is_some()
            || !control.needs_instructions(tenant.id)
            || !is_person()
            || owns_subject_request()
        {
            return Ok(());
        }
        let detail = format!("more than one page without a filter or prefix is an export; {RECIPIENT_REQUIRED}");
        Err(Box::pin(self.refuse_export(requester, tenant, NO_RECIPIENT, detail)).await)
    }

    async fn refuse_export(&self, requester: &Requester, tenant: &Tenant, recipient: &str, detail: String) -> Problem {
        // The caller chooses the name, so only registered recipients are counted in the ledger.
        let is_registered = self.control().recipient(tenant.id, recipient).is_some();
        if is_registered {
            self.count_delivery(
                tenant.id,
                EXPORT_CHANNEL,
                Some(recipient),
                DeliveryAmount { refused: 1, ..DeliveryAmount::default() },
            );
        }
        self.deny(requester, recipient_resource(tenant, recipient), "not-instructed", Problem::NotInstructed { detail })
            .await
    }
}

fn recipient_resource(tenant: &Tenant, recipient: &str) -> String {
    format!("tenants/{}/recipients/{recipient}", tenant.name)
}

fn mask_fields(fields: &mut Fields, masker: &mut Masker) -> bool {
    fields.values_mut().map(|value| masker.mask_json(value)).filter(|is_masked| *is_masked).count() > 0
}

impl Exportable for RecordView {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        masker.mask_text(&mut self.key) | mask_fields(&mut self.fields, masker)
    }
}

impl Exportable for VersionView {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        self.record.as_mut().is_some_and(|record| record.mask(masker))
    }
}

impl Exportable for ChangeView {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        let records = self.record.iter_mut().chain(self.old.iter_mut().chain(&mut self.new).flatten());
        let masked = records.map(|record| record.mask(masker)).filter(|is_masked| *is_masked).count();
        masker.mask_text(&mut self.key) || masked > 0
    }
}

impl Exportable for Duplicate {
    fn record_count(&self) -> u64 {
        self.keys.len() as u64
    }

    fn mask(&mut self, masker: &mut Masker) -> bool {
        let keys = self.keys.iter_mut().map(|key| masker.mask_text(key)).filter(|is_masked| *is_masked).count();
        mask_fields(&mut self.fields, masker) || keys > 0
    }
}

impl Exportable for ConflictView {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        masker.mask_text(&mut self.key) | masker.mask_json(&mut self.lost) | masker.mask_json(&mut self.won)
    }
}

impl Exportable for Obstacle {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        masker.mask_text(&mut self.key) | self.same_as.as_mut().is_some_and(|key| masker.mask_text(key))
    }
}
