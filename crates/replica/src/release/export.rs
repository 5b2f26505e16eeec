//! Exports: reads whose records leave for somebody else, as the header `Holdfast-Recipient` or the account says.
//!
//! The transfer is checked for the categories of the fields, the values are inspected, and the export is in the audit
//! log before the response. Any other read is charged to its budget.

use crate::audit_log::record::described;
use crate::auth::authorize::Target;
use crate::defects;
use crate::ledger::{Amount, EXPORT};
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

const UNNAMED: &str = "this tenant's records leave only for a registered recipient: name it with `holdfast records \
                       export --recipient`, or in the header Holdfast-Recipient";

/// A part of a response that has keys or values of records.
pub trait Exported: Serialize + Send + Sync {
    /// Masks them. Returns whether anything was masked.
    fn mask(&mut self, inspection: &mut Masker) -> bool;

    /// Returns the number of records that it counts as.
    fn records(&self) -> u64 {
        1
    }
}

impl Node {
    /// Returns the recipient for which a request reads. An account that belongs to one reads for no other.
    pub fn recipient(&self, who: &Requester) -> Option<String> {
        self.recipient_in(&self.control(), who).map(str::to_owned)
    }

    pub(crate) fn recipient_in<'a>(&self, control: &'a ControlState, who: &'a Requester) -> Option<&'a str> {
        control.account_recipient(who.session.account()).or(who.caller.recipient.as_deref())
    }

    fn note_released(&self, control: &ControlState, who: &Requester, tenant: &Tenant, table: &str) {
        if let Some(table) = tenant.table_or_bucket(table) {
            self.note_use(control, &who.session, Action::RecordRead, table);
        }
    }

    /// Audits a read after the last step that can refuse it, and passes that step's result on.
    pub async fn audit_release(
        &self,
        target: &Target,
        draft: Option<AuditDraft>,
        result: ApiResult<()>,
    ) -> ApiResult<()> {
        let Some(draft) = draft else { return result };
        if result.is_ok() {
            return self.record_read(target.tenant.id, target.table.id, draft).await;
        }
        let refused = AuditDraft { refused: Some("not released".into()), values: None, ..draft };
        Box::pin(self.record(target.tenant.id, refused)).await.and(result)
    }

    /// Refuses recordings of these categories unless the request's recipient may have them, if it has one.
    pub async fn admit_recordings(&self, who: &Requester, tenant: &Tenant, categories: &[&str]) -> ApiResult<()> {
        let named = self.recipient(who).filter(|_| !self.home().machine.has_defect(defects::RECIPIENT_IGNORED));
        let Some(named) = named else { return Ok(()) };
        let refusal = self.control().check_transfer(tenant.id, &named, categories, self.world.clock.wall_ms()).err();
        match refusal {
            Some(detail) => Err(Box::pin(self.refuse_export(who, tenant, &named, detail)).await),
            None => Ok(()),
        }
    }

    /// Audits and counts the delivery of a recording to a recipient that was admitted.
    pub async fn deliver_recording(
        &self,
        who: &Requester,
        tenant: &Tenant,
        bucket: &str,
        amount: Amount,
    ) -> ApiResult<()> {
        let control = self.control();
        let named = self.recipient(who).unwrap_or_default();
        self.note_released(&control, who, tenant, bucket);
        let purpose = control.recipient(tenant.id, &named).map(|found| found.purpose());
        let values = serde_json::json!({"purpose": purpose, "tables": [bucket], "amount": amount});
        let draft = described(self.draft(who, audit::Action::TransferExport), resource(tenant, &named), &values);
        self.record(tenant.id, draft).await?;
        self.log_export(tenant.id, Some(&named), amount).await
    }

    /// Releases a list of a table's records: as an export, or else within the budget and masked for people.
    pub async fn export_table<T: Exported>(
        &self,
        who: &Requester,
        target: &Target,
        fields: &[Field],
        items: &mut [T],
    ) -> ApiResult<()> {
        self.mask_list(who, &target.tenant, items);
        self.export_records(who, target, fields, items).await
    }

    fn mask_list<T: Exported>(&self, who: &Requester, tenant: &Tenant, items: &mut [T]) {
        if self.masks_lists(who, tenant) && self.recipient(who).is_none() {
            let mut inspection = Masker::except([]);
            items.iter_mut().for_each(|item| _ = item.mask(&mut inspection));
        }
    }

    /// Like [`Self::export_table`], for a record that is opened by its key, and so masked only for a recipient.
    pub async fn export_records<T: Exported>(
        &self,
        who: &Requester,
        target: &Target,
        fields: &[Field],
        items: &mut [T],
    ) -> ApiResult<()> {
        if self.recipient(who).is_none() {
            if !self.has_budgets(target.tenant.id) {
                return Ok(());
            }
            let names = fields.iter().map(|field| field.name.clone()).collect();
            let records = items.iter().map(Exported::records).sum();
            return Box::pin(self.spend_budget(who, (&target.tenant, &target.table), &names, records)).await;
        }
        let fields = fields.iter().map(|field| (target.table.name.clone(), field.name.clone())).collect();
        Box::pin(self.export(who, &target.tenant, fields, items)).await
    }

    /// Exports the record that a write returns. The write has succeeded, so a refusal only withholds the record.
    pub async fn export_written(
        &self,
        who: &Requester,
        readable: Option<&Target>,
        record: Option<RecordView>,
    ) -> Option<RecordView> {
        let (target, mut record) = readable.zip(record)?;
        self.export_records(who, target, &target.table.fields, std::slice::from_mut(&mut record)).await.ok()?;
        Some(record)
    }

    /// Exports items with these `fields`, each a table and a field, if the request names a recipient.
    /// Otherwise the caller has charged them to their budgets.
    pub async fn export<T: Exported>(
        &self,
        who: &Requester,
        tenant: &Tenant,
        fields: BTreeSet<(String, String)>,
        items: &mut [T],
    ) -> ApiResult<()> {
        let own = self.recipient(who);
        let Some(named) = own.as_deref() else {
            self.mask_list(who, tenant, items);
            return Ok(());
        };
        let control = self.control();
        let now_ms = self.world.clock.wall_ms();
        // The names are those with which the request began, and may be of other fields by now.
        let category = |(table, field): &(String, String)| {
            let table = tenant.table_or_bucket(table)?;
            Some(control.category(tenant.id, table.id, table.field(field)?.id))
        };
        let categories: BTreeSet<&str> = fields.iter().map(|one| category(one).unwrap_or(UNCLASSIFIED)).collect();
        let categories = Vec::from_iter(categories);
        let recipient = Some(named).filter(|named| *named != NO_RECIPIENT);
        let checked = match recipient {
            _ if who.caller.recipient.as_deref().is_some_and(|asked| asked != named && asked != NO_RECIPIENT) => {
                Err(format!("this account belongs to the recipient '{named}', and reads for no other"))
            }
            Some(id) => control.check_transfer(tenant.id, id, &categories, now_ms).map(Some),
            None if control.needs_instructions(tenant.id) => Err(UNNAMED.to_owned()),
            None => Ok(None),
        };
        let found = match checked {
            Ok(found) => found,
            Err(detail) => return Err(self.refuse_export(who, tenant, named, detail).await),
        };
        let mut inspection =
            found.map_or_else(Masker::disabled, |found| Masker::except(found.entry.list("categories")));
        let mut amount =
            Amount { categories: categories.iter().map(|one| (*one).to_owned()).collect(), ..Amount::default() };
        for item in items {
            amount.masked += u64::from(item.mask(&mut inspection));
            amount.bytes += serde_json::to_vec(&*item).map_or(0, |json| json.len() as u64);
            amount.records += 1;
        }
        if amount.records == 0 {
            return Ok(());
        }
        let tables: BTreeSet<&str> = fields.iter().map(|(table, _)| table.as_str()).collect();
        tables.iter().for_each(|table| self.note_released(&control, who, tenant, table));
        if let Some(found) = found {
            let values = serde_json::json!({"purpose": found.purpose(), "tables": tables, "amount": amount});
            let draft = described(self.draft(who, audit::Action::TransferExport), resource(tenant, named), &values);
            if amount.masked > 0 {
                let refused = Some(format!("masked: {}", inspection.summary()));
                self.record(tenant.id, AuditDraft { action: audit::Action::TransferMask, refused, ..draft.clone() })
                    .await?;
            }
            self.record(tenant.id, draft).await?;
        }
        self.log_export(tenant.id, recipient, amount).await
    }

    /// Refuses a person's walk through a whole table unless it names a recipient, if the tenant needs instructions.
    /// Service accounts have purposes of their own, and the owner of a data subject's open request has to search.
    pub async fn require_recipient(&self, who: &Requester, tenant: &Tenant) -> ApiResult<()> {
        let control = self.control();
        let is_person = || control.profile(who.session.user()).service_account.is_none();
        let login = who.session.account().login.as_str();
        let is_searching = || control.register(tenant.id).open_entries("request").any(|one| one.content.owner == login);
        if self.recipient(who).is_some() || !control.needs_instructions(tenant.id) || !is_person() || is_searching() {
            return Ok(());
        }
        let detail = format!("more than one page without a filter or prefix is an export; {UNNAMED}");
        Err(Box::pin(self.refuse_export(who, tenant, NO_RECIPIENT, detail)).await)
    }

    async fn refuse_export(&self, who: &Requester, tenant: &Tenant, recipient: &str, detail: String) -> Problem {
        // The caller chooses the name, so only registered recipients are counted in the ledger.
        let is_registered = self.control().recipient(tenant.id, recipient).is_some();
        if is_registered {
            self.count_delivery(tenant.id, EXPORT, Some(recipient), Amount { refused: 1, ..Amount::default() });
        }
        self.deny(who, resource(tenant, recipient), "not-instructed", Problem::NotInstructed { detail }).await
    }
}

fn resource(tenant: &Tenant, recipient: &str) -> String {
    format!("tenants/{}/recipients/{recipient}", tenant.name)
}

fn mask_fields(fields: &mut Fields, inspection: &mut Masker) -> bool {
    fields.values_mut().map(|value| inspection.mask_json(value)).filter(|is_masked| *is_masked).count() > 0
}

impl Exported for RecordView {
    fn mask(&mut self, inspection: &mut Masker) -> bool {
        inspection.mask_text(&mut self.key) | mask_fields(&mut self.fields, inspection)
    }
}

impl Exported for VersionView {
    fn mask(&mut self, inspection: &mut Masker) -> bool {
        self.record.as_mut().is_some_and(|record| record.mask(inspection))
    }
}

impl Exported for ChangeView {
    fn mask(&mut self, inspection: &mut Masker) -> bool {
        let records = self.record.iter_mut().chain(self.old.iter_mut().chain(&mut self.new).flatten());
        let masked = records.map(|record| record.mask(inspection)).filter(|is_masked| *is_masked).count();
        inspection.mask_text(&mut self.key) || masked > 0
    }
}

impl Exported for Duplicate {
    fn records(&self) -> u64 {
        self.keys.len() as u64
    }

    fn mask(&mut self, inspection: &mut Masker) -> bool {
        let keys = self.keys.iter_mut().map(|key| inspection.mask_text(key)).filter(|is_masked| *is_masked).count();
        mask_fields(&mut self.fields, inspection) || keys > 0
    }
}

impl Exported for ConflictView {
    fn mask(&mut self, inspection: &mut Masker) -> bool {
        inspection.mask_text(&mut self.key) | inspection.mask_json(&mut self.lost) | inspection.mask_json(&mut self.won)
    }
}

impl Exported for Obstacle {
    fn mask(&mut self, inspection: &mut Masker) -> bool {
        inspection.mask_text(&mut self.key) | self.same_as.as_mut().is_some_and(|key| inspection.mask_text(key))
    }
}
