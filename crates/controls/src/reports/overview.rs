//! The answers to a customer's first questions: where its data is, who can read it, and for how long it is kept.
//!
//! The platform's staff export it too, so it counts a tenant's people and names none.

use super::html::HtmlWriter;
use super::labels::format_duration;
use crate::periods::RetentionPeriod;
use identity::Role;
use identity::strict::DelegationScope;
use machine::control::ControlState;
use machine::control::transfer::is_in_eea;
use machine::inventory::Place;
use model::register::{RegisterEntry, kind};
use model::{Tenant, TenantId};
use replica::Node;
use serde::{Deserialize, Serialize};

const UNKNOWN: &str = "not on record";
/// The storage locations with their own retention that customers ask about, each with its name in the report.
const RETENTION_LOCATIONS: [(Place, &str); 6] = [
    (Place::Versions, "Earlier versions of records"),
    (Place::Copies, "Dropped tables"),
    (Place::Events, "Security events"),
    (Place::AuditValues, "Values in the audit log"),
    (Place::AuditEntries, "Entries of the audit log"),
    (Place::Backups, "Backups"),
];

#[derive(Default, Serialize, Deserialize)]
pub(super) struct DataOverview {
    pub locations: Vec<SiteLocation>,
    /// Each kind of reader, with their number or the extent of their access. Empty for the whole cluster.
    pub readers: Vec<[String; 2]>,
    /// Each kind of data, the time for which it is kept, and the agreed one. Empty for the whole cluster.
    pub periods: Vec<[String; 3]>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SiteLocation {
    /// The data that is there.
    pub data: String,
    pub site: String,
    pub country: String,
    pub safeguard: String,
}

impl DataOverview {
    pub(super) fn collect(node: &Node, control: &ControlState, tenant: Option<&Tenant>) -> Self {
        let cluster = node.cluster();
        let regions =
            cluster.regions.iter().filter(|region| tenant.is_none_or(|tenant| tenant.allows_region(region.id)));
        let register = control.register(TenantId::PLATFORM);
        let mut locations = Vec::new();
        let mut backups = Vec::new();
        for region in regions.map(|region| region.name.as_str()) {
            let sites =
                register.open_entries(kind::SITE).filter(|site| site.list("regions").any(|name| name == region));
            let mut sites: Vec<Option<&RegisterEntry>> = sites.map(|site| Some(&**site)).collect();
            sites.resize(sites.len().max(1), None);
            locations.extend(sites.into_iter().map(|site| SiteLocation::new(format!("Region {region}"), site)));
            let recipient = backup::schedule::recipient::observed_recipient(node, region);
            let recipient = recipient.and_then(|id| control.recipient(TenantId::PLATFORM, &id));
            backups.push(SiteLocation::new(format!("Backups of {region}"), recipient.map(|recipient| recipient.entry)));
        }
        locations.extend(backups);
        let Some(tenant) = tenant else { return Self { locations, ..Self::default() } };
        let readers = reader_rows(control, tenant, node.world.clock.wall_ms());
        Self { locations, readers, periods: retention_rows(node, control, tenant) }
    }

    pub(super) fn write(&self, page: &mut HtmlWriter) {
        let rows = self.locations.iter().map(|location| {
            [&location.data, &location.site, &location.country, &location.safeguard].map(String::clone)
        });
        page.element("h3", "Where the data and its backups are");
        page.table("There is no region.", ["Data", "Site", "Country", "Safeguard"], rows);
        let per_tenant = "That differs by customer: see the report on each.";
        page.element("h3", "Who can read it").table(per_tenant, ["Reader", "Access"], self.readers.iter().cloned());
        page.element("h3", "How long it is kept");
        page.table(per_tenant, ["Data", "Kept for", "Agreed"], self.periods.iter().cloned());
    }
}

impl SiteLocation {
    /// Describes a site or a recipient.
    fn new(data: String, entry: Option<&RegisterEntry>) -> Self {
        let or_unknown = |text: Option<&str>| text.filter(|text| !text.is_empty()).unwrap_or(UNKNOWN).to_owned();
        let country = or_unknown(entry.map(|entry| entry.field("country")));
        let safeguard = match entry.map(|entry| entry.field("transfer_tool")) {
            _ if is_in_eea(&country) => "inside the EEA",
            Some("adequacy") => "adequacy decision",
            Some("scc") => "standard contractual clauses",
            Some("bcr") => "binding corporate rules",
            _ => UNKNOWN,
        };
        Self {
            data,
            site: or_unknown(entry.map(|entry| &*entry.content.title)),
            country,
            safeguard: safeguard.to_owned(),
        }
    }
}

fn reader_rows(control: &ControlState, tenant: &Tenant, now_ms: u64) -> Vec<[String; 2]> {
    let mut people = 0;
    let mut services = 0;
    let mut auditors = 0;
    let mut recipients = 0;
    for account in control.accounts_in(tenant.id).filter(|account| !account.disabled) {
        let roles = control.roles(account, now_ms);
        let count_if_role = |role| {
            usize::from(roles.iter().any(|assigned| assigned.withheld.is_none() && assigned.grant.role.includes(role)))
        };
        auditors += count_if_role(Role::Auditor);
        match control.profile(account.id).service_account {
            _ if control.account_recipient(account).is_some() => recipients += count_if_role(Role::Reader),
            Some(_) => services += count_if_role(Role::Reader),
            None => people += count_if_role(Role::Reader),
        }
    }
    let is_delegated = |scope| control.strict_mode(tenant.id).delegated_until(scope, now_ms).is_some();
    let provider = match (
        control.is_strict(tenant.id),
        is_delegated(DelegationScope::Accounts),
        is_delegated(DelegationScope::Values),
    ) {
        (false, ..) => "events and values in the audit log, and records through accounts that they can create",
        (_, true, _) => "the customer has delegated the management of its accounts to them",
        (_, _, true) => "events and values in the audit log, while the customer delegates that",
        _ => "none through the platform; those who run the servers hold the keys of the disks",
    };
    let agreed_recipients = control.agreement(tenant.id).into_iter().flat_map(|agreement| agreement.list("recipients"));
    let agreed_recipients = Vec::from_iter(agreed_recipients).join(", ");
    let rows = [
        ("The customer's people", format!("{people} can read records or recordings")),
        ("The customer's applications", format!("{services} can read records or recordings")),
        ("The customer's auditors", format!("{auditors} can read the audit log with its values")),
        ("Accounts of recipients", format!("{recipients} can read the categories for which they are registered")),
        (
            "Recipients that the agreement names",
            if agreed_recipients.is_empty() { "none".to_owned() } else { agreed_recipients },
        ),
        ("The provider's staff", provider.to_owned()),
    ];
    rows.map(|(reader, access)| [reader.to_owned(), access]).to_vec()
}

fn retention_rows(node: &Node, control: &ControlState, tenant: &Tenant) -> Vec<[String; 3]> {
    let agreed =
        control.agreement(tenant.id).map(|agreement| agreement.field("retention")).filter(|text| !text.is_empty());
    let retained = tenant.tables.iter().map(|table| control.retention_ms(tenant.id, table.id).unwrap_or(u64::MAX));
    let longest = match retained.max() {
        None => "there are none".to_owned(),
        Some(u64::MAX) => "until they are deleted".to_owned(),
        Some(retained_ms) => format!("up to {}", format_duration(retained_ms)),
    };
    let agreed = agreed.map_or_else(String::new, |text| {
        model::duration::parse(text).map_or_else(|_| text.to_owned(), format_duration)
    });
    let mut rows = vec![["Records and recordings".to_owned(), longest, agreed]];
    for (location, name) in RETENTION_LOCATIONS {
        let RetentionPeriod { retained_ms, allowed_ms } = RetentionPeriod::new(node, control, tenant, location);
        let retained = match retained_ms {
            Some(0) => "not kept".to_owned(),
            Some(retained_ms) => format_duration(retained_ms),
            None if location == Place::Events => "the period of each node's archive".to_owned(),
            None => UNKNOWN.to_owned(),
        };
        rows.push([name.to_owned(), retained, allowed_ms.map(format_duration).unwrap_or_default()]);
    }
    rows
}
