//! The filters of `holdfast incidents list`.

use crate::connection::with_query;
use clap::Args;

/// The filters and the order of a list of incidents.
#[derive(Args)]
pub struct IncidentFilter {
    /// Only incidents with this status: new, in_progress, on_hold, resolved or closed, or `open` for all but closed.
    /// Separate several with commas.
    #[arg(long, default_value = "open")]
    status: String,
    /// Only incidents of this severity or higher.
    #[arg(long)]
    severity: Option<String>,
    /// Only incidents of this priority or higher.
    #[arg(long)]
    priority: Option<String>,
    /// Only incidents that are assigned to this login; `nobody` for those without an assignee.
    #[arg(long)]
    assignee: Option<String>,
    /// Only incidents of this tenant, and those with an alert that is shared with it.
    #[arg(long)]
    tenant: Option<String>,
    /// Only incidents that concern this entity, such as user:ann or address:203.0.113.9.
    #[arg(long)]
    entity: Option<String>,
    /// Only incidents with this text in their title, entities, rules or comments.
    #[arg(long)]
    text: Option<String>,
    /// The order: newest, updated, risk, priority, severity or due.
    #[arg(long, default_value = "priority")]
    sort: String,
    /// The maximum number of rows.
    #[arg(long, default_value_t = 50)]
    limit: u32,
    /// Print one row for each incident, even if several look the same.
    #[arg(long)]
    each: bool,
}

impl IncidentFilter {
    pub fn omits_closed(&self) -> bool {
        self.status == "open"
    }

    pub fn path(&self, is_json: bool) -> String {
        let assignee = self.assignee.as_deref().map(|login| if login == "nobody" { "" } else { login });
        let parameters = [
            ("status", Some(self.status.as_str())),
            ("severity", self.severity.as_deref()),
            ("priority", self.priority.as_deref()),
            ("assignee", assignee),
            ("tenant", self.tenant.as_deref()),
            ("entity", self.entity.as_deref()),
            ("text", self.text.as_deref()),
            ("sort", Some(self.sort.as_str())),
            // JSON always lists every incident.
            ("alike", (!self.each && !is_json).then_some("true")),
        ];
        with_query(
            &format!("/v1/incidents?limit={}", self.limit),
            parameters.map(|(name, value)| (name, value.map(str::to_owned))),
        )
    }
}
