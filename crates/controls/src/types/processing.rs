//! Data that has left the platform, and the record of processing (GDPR article 30(2)).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The data of one tenant that went to one recipient on one day, in one way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeliveryView {
    /// The tenant.
    pub tenant: String,
    /// The day in UTC, such as `2027-01-31`.
    pub day: String,
    /// The recipient; none if the sink, export or backup named none.
    pub recipient: Option<String>,
    /// The purpose for which the recipient was registered.
    pub purpose: Option<String>,
    /// The way: `export`, `sink:NAME` or `backup:REGION`.
    pub way: String,
    /// The categories of the data. Backups are encrypted, and have none.
    pub categories: Vec<String>,
    /// The number of records, events or backups. A tenant gets none for backups, which have the data of all tenants.
    pub records: Option<u64>,
    /// Their size in bytes, before compression in transit.
    pub bytes: Option<u64>,
    /// The number of those in which a card, account or insurance number was masked.
    pub masked: u64,
    /// The number of further events that were kept from a sink, and of refused exports.
    pub refused: u64,
}

/// A page of deliveries, by tenant and day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeliveryList {
    /// The deliveries.
    pub deliveries: Vec<DeliveryView>,
    /// The token of the next page, if there may be one.
    pub next_page_token: Option<String>,
    /// The reason why the filter may match nothing, such as a name that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The processing that was observed in a period, beside the agreements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessingRecord {
    /// The name and contact of the processor, which runs the platform.
    pub processor: String,
    /// The tenants, by name.
    pub tenants: Vec<TenantProcessing>,
}

/// The processing for one controller. Each tenant has at least one activity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantProcessing {
    /// The tenant's name.
    pub tenant: String,
    /// The controller, its contact, the data subjects and the retention, as the agreement names them.
    pub controller: String,
    /// The controller's contact.
    pub contact: String,
    /// The categories of data subjects.
    pub subjects: String,
    /// The retention that was agreed.
    pub agreed_retention: String,
    /// The activities.
    pub activities: Vec<ProcessingActivity>,
}

/// The use of a table for a purpose, or the deliveries to a recipient.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessingActivity {
    /// `store`, `read`, `write`, the way of a delivery, `none` for an instruction that nothing has used, or `keep:PLACE`
    /// for a place other than tables and buckets.
    pub operation: String,
    /// The purpose.
    pub purpose: String,
    /// The table's name.
    pub table: String,
    /// The categories of data.
    pub categories: Vec<String>,
    /// The regions in which it was observed.
    pub regions: Vec<String>,
    /// The time after which the table's records are deleted.
    pub retention: String,
    /// The recipient's id.
    pub recipient: String,
    /// The recipient's country, and the safeguard if that is outside the EEA.
    pub country: String,
    /// The transfer safeguard.
    pub safeguard: String,
    /// The first and the last day on which it was observed, in UTC.
    pub first_day: String,
    /// The last day.
    pub last_day: String,
    /// The points in which it differs from the agreement and the registers, as they are now.
    pub differences: Vec<String>,
}

impl ProcessingRecord {
    /// The headings of [`Self::rows`].
    pub const COLUMNS: [&'static str; 19] = [
        "processor",
        "tenant",
        "controller",
        "contact",
        "data subjects",
        "operation",
        "purpose",
        "table",
        "categories",
        "regions",
        "retention",
        "agreed retention",
        "recipient",
        "country",
        "transfer safeguard",
        "first day",
        "last day",
        "security measures",
        "differences",
    ];
    /// The general description of the measures of article 32(1).
    const SECURITY_MEASURES: &'static str = "those of the statement of applicability";

    /// Returns a row for each activity. The cells are users' text, not escaped.
    pub fn rows(&self) -> Vec<Vec<String>> {
        let row = |tenant: &TenantProcessing, activity: &ProcessingActivity| {
            vec![
                self.processor.clone(),
                tenant.tenant.clone(),
                tenant.controller.clone(),
                tenant.contact.clone(),
                tenant.subjects.clone(),
                activity.operation.clone(),
                activity.purpose.clone(),
                activity.table.clone(),
                activity.categories.join(", "),
                activity.regions.join(", "),
                activity.retention.clone(),
                tenant.agreed_retention.clone(),
                activity.recipient.clone(),
                activity.country.clone(),
                activity.safeguard.clone(),
                activity.first_day.clone(),
                activity.last_day.clone(),
                Self::SECURITY_MEASURES.to_owned(),
                activity.differences.join("; "),
            ]
        };
        let activities =
            self.tenants.iter().flat_map(|tenant| tenant.activities.iter().map(move |activity| (tenant, activity)));
        activities.map(|(tenant, activity)| row(tenant, activity)).collect()
    }
}
