//! The record of processing (GDPR article 30(2)), made from the tables that exist and from the uses and deliveries that
//! were observed. Each activity is compared with the agreement and the registers as they are now.

use super::Processing;
use super::deliveries::{days_in_period, format_day};
use crate::periods::RetentionPeriod;
use crate::types::{ProcessingActivity, ProcessingRecord, TenantProcessing};
use api::ApiResult;
use machine::control::ControlState;
use machine::inventory::Place;
use model::register::RegisterEntry;
use model::{Table, Tenant, TenantId, duration};
use replica::ledger::{BACKUP_CHANNEL_PREFIX, DayRange, DeliveryAmount, DeliveryKey, EXPORT_CHANNEL, TableUse};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The kind and the id of the platform's entry whose title names the processor, and whose owner is responsible for it.
const PROCESSOR: (&str, &str) = ("process", "record-of-processing");
const NO_AGREEMENT: &str = "the tenant has no processing agreement";
const NO_PURPOSE: &str = "no purpose was stated for it";

/// The categories, regions and days of one activity.
struct ObservedActivity {
    categories: BTreeSet<String>,
    regions: BTreeSet<String>,
    days: DayRange,
}

/// Builds one tenant's activities, and compares them with its agreement as it is now.
struct ActivityBuilder<'a> {
    control: &'a ControlState,
    tenant: &'a Tenant,
    agreement: Option<&'a RegisterEntry>,
    now_ms: u64,
}

impl Processing {
    /// Returns the record of a tenant, or of all customers. The caller checks the permission.
    pub fn processing_record(&self, tenant: Option<&Tenant>, period_ms: Range<u64>) -> ApiResult<ProcessingRecord> {
        let control = self.node.control();
        let now_ms = self.node.world.clock.wall_ms();
        let days = days_in_period(&period_ms);
        let is_customer =
            |id: TenantId| id != TenantId::PLATFORM && Some(id) != control.probe_tenant && !control.is_deleted(id);
        let mut tenants: Vec<&Tenant> = match tenant {
            Some(tenant) => vec![tenant],
            None => control.tenants.values().map(|tenant| &**tenant).filter(|tenant| is_customer(tenant.id)).collect(),
        };
        tenants.sort_by(|left, right| left.name.cmp(&right.name));
        let processor = control.register(TenantId::PLATFORM).get(PROCESSOR.0, PROCESSOR.1);
        let processor = processor
            .map_or_else(|| self.node.cluster().name.clone(), |entry| mark_if_sample(entry, &entry.content.title));
        let backups = self.backup_deliveries(days.clone())?;
        let mut record = ProcessingRecord { processor, tenants: Vec::new() };
        for tenant in tenants {
            let builder =
                ActivityBuilder { control: &control, tenant, agreement: control.agreement(tenant.id), now_ms };
            let regions: Vec<String> = tenant.allowed_regions.iter().map(|id| self.node.region_name(*id)).collect();
            let mut activities: Vec<_> =
                tenant.tables.iter().map(|table| builder.storage_activity(table, &regions)).collect();
            activities.extend(builder.usage_activities(self.node.table_uses(tenant.id)?, &days));
            activities.extend(builder.delivery_activities(self.tenant_deliveries(tenant, days.clone(), &backups)?));
            let mut processing = builder.finish(activities);
            let locations = Place::ALL
                .iter()
                .filter(|location| !matches!(location, Place::Records | Place::Recordings | Place::Objects));
            processing.activities.extend(locations.map(|location| {
                retention_activity(*location, &RetentionPeriod::new(&self.node, &control, tenant, *location))
            }));
            record.tenants.push(processing);
        }
        Ok(record)
    }
}

impl ActivityBuilder<'_> {
    fn agreement_field(&self, name: &str) -> &str {
        self.agreement.map_or("", |agreement| agreement.field(name))
    }

    fn agreement_lists(&self, list: &str, item: &str) -> bool {
        model::register::split_list(self.agreement_field(list)).any(|listed| listed == item)
    }

    /// Returns the activity of storing a table.
    fn storage_activity(&self, table: &Table, regions: &[String]) -> ProcessingActivity {
        let category = |field: &model::Field| self.control.category(self.tenant.id, table.id, field.id).to_owned();
        let categories: BTreeSet<String> = table.fields.iter().map(category).collect();
        let retained_ms = self.control.retention_ms(self.tenant.id, table.id);
        let mut differences = Vec::new();
        match self.agreement {
            None => differences.push(NO_AGREEMENT.to_owned()),
            Some(agreement) if !agreement.is_valid(self.now_ms) => differences.push("the agreement has ended".into()),
            Some(_) => {
                let unlisted = categories.iter().filter(|name| !self.agreement_lists("categories", name));
                differences.extend(unlisted.map(|name| format!("the agreement does not name the category '{name}'")));
                let unlisted = regions.iter().filter(|name| !self.agreement_lists("regions", name));
                differences.extend(unlisted.map(|name| format!("the agreement does not name the region {name}")));
            }
        }
        // An agreement may also state its retention in words, which only a person can compare.
        if duration::parse(self.agreement_field("retention"))
            .is_ok_and(|agreed_ms| retained_ms.is_none_or(|ms| ms > agreed_ms))
        {
            differences.push("records are kept longer than agreed".into());
        }
        ProcessingActivity {
            operation: "store".into(),
            table: table.name.clone(),
            categories: categories.into_iter().collect(),
            regions: regions.to_vec(),
            retention: retained_ms.map_or_else(|| "until deleted".into(), duration::format),
            differences,
            ..ProcessingActivity::default()
        }
    }

    /// Returns the reads and writes that overlap a period, by table and purpose.
    fn usage_activities(&self, uses: BTreeMap<TableUse, DayRange>, period: &Range<u64>) -> Vec<ProcessingActivity> {
        let mut grouped = BTreeMap::new();
        for (item, days) in uses.into_iter().filter(|(_, days)| days.first < period.end && period.start <= days.last) {
            let observed =
                grouped.entry((item.table, item.purpose, item.is_write)).or_insert_with(|| ObservedActivity::new(days));
            observed.categories.insert(item.category);
            observed.regions.insert(item.region);
            observed.days = observed.days.union(days);
        }
        let activity = |((table, purpose, is_write), observed): ((String, String, bool), ObservedActivity)| {
            let differences = match self.control.instructed_categories(self.tenant.id, &purpose, self.now_ms) {
                Err(_) if purpose.is_empty() && self.agreement.is_some() => vec![NO_PURPOSE.to_owned()],
                Err(reason) => vec![reason],
                Ok(allowed) => {
                    let disallowed = observed.categories.iter().filter(|item| !allowed.contains(item.as_str()));
                    disallowed.map(|item| format!("the purpose may not use the category '{item}'")).collect()
                }
            };
            let operation = if is_write { "write" } else { "read" }.to_owned();
            ProcessingActivity { operation, purpose, table, differences, ..observed.into_activity() }
        };
        grouped.into_iter().map(activity).collect()
    }

    /// Returns the deliveries by way, recipient and purpose. Those that were only refused are no processing.
    fn delivery_activities(&self, deliveries: Vec<(DeliveryKey, DeliveryAmount)>) -> Vec<ProcessingActivity> {
        let mut grouped = BTreeMap::new();
        for (delivery, amount) in deliveries {
            if amount.records > 0 || delivery.channel.starts_with(BACKUP_CHANNEL_PREFIX) {
                let day = DayRange::single(delivery.day);
                let observed = grouped
                    .entry((delivery.channel, delivery.recipient, delivery.purpose))
                    .or_insert_with(|| ObservedActivity::new(day));
                observed.categories.extend(amount.categories);
                observed.days = observed.days.union(day);
            }
        }
        let activity = |((operation, recipient, purpose), observed): (
            (String, Option<String>, Option<String>),
            ObservedActivity,
        )| {
            let categories: Vec<&str> = observed.categories.iter().map(String::as_str).collect();
            let difference = match &recipient {
                Some(id) if operation == EXPORT_CHANNEL => {
                    self.control.check_transfer(self.tenant.id, id, &categories, self.now_ms).err()
                }
                Some(id) => self.control.check_delivery(self.tenant.id, id, &categories, self.now_ms).err(),
                None => Some("it names no recipient".to_owned()),
            };
            let difference = difference.or_else(|| self.agreement.is_none().then(|| NO_AGREEMENT.to_owned()));
            let purpose = purpose.unwrap_or_default();
            let differences = difference.into_iter().collect();
            let activity = ProcessingActivity { operation, purpose, differences, ..observed.into_activity() };
            self.with_recipient(recipient.as_deref().unwrap_or_default(), activity)
        };
        grouped.into_iter().map(activity).collect()
    }

    /// Adds a recipient to an activity, with its country and its safeguard.
    fn with_recipient(&self, id: &str, activity: ProcessingActivity) -> ProcessingActivity {
        let recipient = match activity.operation.as_str() {
            EXPORT_CHANNEL | "none" => self.control.recipient(self.tenant.id, id),
            _ => self.control.configured_recipient(self.tenant.id, id),
        };
        let field = |name: &str| recipient.map_or("", |recipient| recipient.entry.field(name));
        let safeguard = match recipient {
            Some(recipient) if recipient.is_in_eea() => "inside the EEA".to_owned(),
            _ => format!("{} {}", field("transfer_tool"), field("assessment")).trim().to_owned(),
        };
        ProcessingActivity { recipient: id.to_owned(), country: field("country").to_owned(), safeguard, ..activity }
    }

    /// Completes the observed activities with the agreed purposes and recipients that none of them has used.
    fn finish(&self, mut activities: Vec<ProcessingActivity>) -> TenantProcessing {
        let empty_activity = || ProcessingActivity { operation: "none".into(), ..ProcessingActivity::default() };
        let unused = || ProcessingActivity { differences: vec!["agreed, but not observed".into()], ..empty_activity() };
        for purpose in model::register::split_list(self.agreement_field("purposes")) {
            if activities.iter().all(|activity| activity.purpose != purpose) {
                activities.push(ProcessingActivity { purpose: purpose.to_owned(), ..unused() });
            }
        }
        for recipient in model::register::split_list(self.agreement_field("recipients")) {
            if activities.iter().all(|activity| activity.recipient != recipient) {
                activities.push(self.with_recipient(recipient, unused()));
            }
        }
        if activities.is_empty() {
            activities.push(empty_activity());
        }
        TenantProcessing {
            tenant: self.tenant.name.clone(),
            controller: self
                .agreement
                .map(|entry| mark_if_sample(entry, entry.field("controller")))
                .unwrap_or_default(),
            contact: self.agreement_field("contact").to_owned(),
            subjects: self.agreement_field("subjects").to_owned(),
            agreed_retention: self.agreement_field("retention").to_owned(),
            activities,
        }
    }
}

impl ObservedActivity {
    const fn new(days: DayRange) -> Self {
        Self { categories: BTreeSet::new(), regions: BTreeSet::new(), days }
    }

    fn into_activity(self) -> ProcessingActivity {
        ProcessingActivity {
            categories: self.categories.into_iter().collect(),
            regions: self.regions.into_iter().collect(),
            first_day: format_day(self.days.first),
            last_day: format_day(self.days.last),
            ..ProcessingActivity::default()
        }
    }
}

/// Returns the activity of retaining data in a location other than tables and buckets.
fn retention_activity(location: Place, period: &RetentionPeriod) -> ProcessingActivity {
    ProcessingActivity {
        operation: format!("keep:{}", location.name()),
        retention: period
            .retained_ms
            .map_or_else(|| location.obligations().retention.text().replace('`', ""), duration::format),
        differences: Vec::from_iter(period.is_exceeded().then(|| "kept longer than agreed".to_owned())),
        ..ProcessingActivity::default()
    }
}

/// Returns a name from an entry, with a suffix if the entry is sample data.
fn mark_if_sample(entry: &RegisterEntry, name: &str) -> String {
    if entry.content.is_sample { format!("{name} (sample)") } else { name.to_owned() }
}
