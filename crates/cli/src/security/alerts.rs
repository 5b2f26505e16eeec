//! `holdfast alerts`: lists and shows alerts, and writes exceptions, through the API of a running node.

use super::exception::ExceptionArgs;
use crate::connection::{Client, Remote, with_query};
use crate::terminal::show::{
    self, cells, comma_list, entity_names, format_time, now_ms, sanitise, short_id, text_if, to_text,
};
use clap::{Args, Subcommand};
use holdfast_client::encode;
use serde_json::Value;
use siem::types::{AlertDetail, AlertList, AlertView};
use std::collections::BTreeSet;

#[derive(Subcommand)]
#[command(after_help = "An id may be shortened if it begins only one of the newest 500 alerts.\n\
    A tenant's analysts see the alerts of its own rules, and those of the platform see all.\n\nExamples:\n  \
    holdfast alerts list --severity high --since 24h\n  \
    holdfast alerts list --entity user:ann --rule api_brute_force\n  \
    holdfast alerts exception 9c41e07b --entity user:backup --reason 'the nightly backup' > rules/backup.yml")]
pub enum Command {
    /// List alerts, the newest first.
    List(AlertFilter),
    /// Show an alert: its rule, the entities that it concerns, and the events that matched.
    Show {
        /// The alert's id, or the beginning of it.
        id: String,
    },
    /// Print or save an exception: a Sigma filter that keeps the rule from raising this alert again.
    Exception(ExceptionArgs),
}

/// The filters and the size of a list of alerts.
#[derive(Args)]
pub struct AlertFilter {
    /// Only alerts of the rule with this id or name.
    #[arg(long)]
    rule: Option<String>,
    /// Only alerts of this severity or higher.
    #[arg(long, value_parser = ["informational", "low", "medium", "high", "critical"])]
    severity: Option<String>,
    /// Only alerts of this tenant, and those that are shared with it.
    #[arg(long)]
    tenant: Option<String>,
    /// Only alerts that concern this entity, such as user:ann or address:203.0.113.9.
    #[arg(long)]
    entity: Option<String>,
    /// Only alerts of this last period, such as 90m, 24h or 7d.
    #[arg(long, conflicts_with = "from")]
    since: Option<String>,
    /// Only alerts from this time on, such as 2026-03-02T09:00:00Z.
    #[arg(long)]
    from: Option<String>,
    /// Only alerts before this time.
    #[arg(long)]
    to: Option<String>,
    /// Also list superseded alerts. These were replaced because a late event changed them.
    #[arg(long)]
    superseded: bool,
    /// The maximum number of alerts.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=500))]
    limit: u32,
}

impl AlertFilter {
    fn path(&self, now_ms: u64) -> anyhow::Result<String> {
        let from_ms = match (&self.since, &self.from) {
            (Some(span), _) => Some(now_ms.saturating_sub(show::parse_span(span)?)),
            (None, from) => from.as_deref().map(show::parse_time).transpose()?,
        };
        let to_ms = self.to.as_deref().map(show::parse_time).transpose()?;
        let parameters = [
            ("rule", self.rule.clone()),
            ("severity", self.severity.clone()),
            ("tenant", self.tenant.clone()),
            ("entity", self.entity.clone()),
            ("from_ms", from_ms.map(|ms| ms.to_string())),
            ("to_ms", to_ms.map(|ms| ms.to_string())),
            ("superseded", self.superseded.then(|| "true".to_owned())),
        ];
        Ok(with_query(&format!("/v1/alerts?limit={}", self.limit), parameters))
    }
}

pub async fn run(remote: &Remote, command: Command) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    match command {
        Command::List(list) => remote.print(&client.get(&list.path(now_ms())?).await?, format_list),
        Command::Show { id } => remote.print(&client.get(&resolve_path(&client, &id).await?).await?, describe),
        Command::Exception(exception) => {
            exception.run(remote, &client, &client.read(&resolve_path(&client, &exception.id).await?).await?).await
        }
    }
}

/// Returns the path of an alert. A shortened id must match exactly one of the newest 500 alerts.
async fn resolve_path(client: &Client, id: &str) -> anyhow::Result<String> {
    let path = format!("/v1/alerts/{}", encode(id));
    if client.find::<Value>(&path).await?.is_some() {
        return Ok(path);
    }
    let newest: AlertList = client.read("/v1/alerts?limit=500&superseded=true").await?;
    Ok(format!("/v1/alerts/{}", show::complete_id("alert", id, newest.alerts.into_iter().map(|alert| alert.id))?))
}

fn format_list(AlertList { alerts, next, .. }: AlertList) -> String {
    if alerts.is_empty() {
        return "No alerts.".into();
    }
    let header =
        ["alert", "last event", "severity", "title", "user", "address", "group", "events", "tenant", "incident"];
    let tenants: BTreeSet<_> = alerts.iter().map(|alert| &alert.tenant).collect();
    let row = |alert: &AlertView| {
        let id = short_id(&alert.id) + text_if(alert.superseded_by.is_some(), " (superseded)");
        let user = entity_names(&alert.about, &["user", "badge"]);
        let address = entity_names(&alert.about, &["address", "number"]);
        let group = (user.is_empty() && address.is_empty()).then(|| format_group(&alert.group));
        let tenant = alert.tenant.as_ref().filter(|_| tenants.len() > 1);
        cells![
            id,
            format_time(alert.last_event_ms),
            alert.severity,
            alert.title,
            user,
            address,
            group,
            alert.count,
            tenant,
            short_id(&alert.incident)
        ]
    };
    let more = text_if(next.is_some(), "; there are more: narrow the list or raise --limit");
    format!("{}\n{} alerts{more}", show::sparse_table(header, alerts.iter().map(row)), alerts.len())
}

/// Formats the values that an alert is grouped by: `ip=192.0.2.7 user=ann`.
fn format_group(values: &Value) -> String {
    let pairs = values.as_object().into_iter().flatten().map(|(name, value)| format!("{name}={}", to_text(value)));
    pairs.collect::<Vec<_>>().join(" ")
}

fn describe(mut detail: AlertDetail) -> String {
    detail.concerned.sort_by_key(|item| std::cmp::Reverse(item.events));
    let alert = &detail.alert;
    let not_named = detail.not_named;
    let rule = alert.name.as_ref().unwrap_or(&alert.rule);
    let concerned = comma_list(detail.concerned.iter().map(|item| format!("{} ({})", item.entity, item.events)));
    let facts = [
        cells!["alert", alert.id],
        cells!["rule", format!("{} ({rule})", alert.title)],
        cells!["description", detail.description],
        cells!["severity", alert.severity],
        cells!["tenant", alert.tenant],
        cells!["group", format_group(&alert.group)],
        cells!["first event", format_time(detail.first_ms)],
        cells!["last event", format_time(detail.last_ms)],
        cells!["events", alert.count],
        cells!["entities", if concerned.is_empty() { comma_list(&detail.entities) } else { concerned }],
        cells!["", text_if(not_named > 0, &format!("and others {not_named} times, too many to name"))],
        cells!["tags", comma_list(&detail.tags)],
        cells!["incident", alert.incident],
        cells!["replaced by", alert.superseded_by],
        cells!["note", text_if(detail.late, "an event came late")],
        cells!["note", text_if(detail.clamped, "a source's clock was ahead")],
    ];
    let facts = facts.iter().filter(|[_, value]| !value.is_empty()).map(|[name, value]| format!("{name:>12}  {value}"));
    let events =
        detail.events.iter().map(|event| cells![format_time(event.time_ms), event.text, comma_list(&event.entities)]);
    let mut parts = vec![show::join_lines(facts), show::table(["time", "event", "entities"], events)];
    parts.extend(detail.runbook.iter().map(|_| sanitise(&format!("Runbook: holdfast rules show {rule}"))));
    parts.extend(
        alert
            .incident
            .iter()
            .map(|id| sanitise(&format!("Surrounding events: holdfast incidents events {}", short_id(id)))),
    );
    parts.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use serde_json::json;

    #[derive(Parser)]
    struct Arguments {
        #[command(flatten)]
        list: AlertFilter,
    }

    #[test]
    fn alert_list_filters_become_query_parameters() {
        let parse = |arguments: &[&str]| Arguments::try_parse_from(["x"].iter().chain(arguments));
        let arguments = ["--since", "1h", "--entity", "user:ann b", "--superseded", "--severity", "high"];
        let list = parse(&arguments).unwrap().list;
        let path = list.path(7_200_000).unwrap();
        assert_eq!(path, "/v1/alerts?limit=50&severity=high&entity=user%3Aann%20b&from_ms=3600000&superseded=true");
        assert!(parse(&["--since", "1h", "--from", "2026-03-02T09:00:00Z"]).is_err());
        assert!(parse(&["--limit", "501"]).is_err());
        assert!(parse(&["--since", "soon"]).unwrap().list.path(0).is_err());
    }

    #[test]
    fn control_characters_in_alerts_are_removed() {
        let alert = json!({"id": "a", "title": "t\u{1b}[2J", "events": [{"time_ms": 1, "text": "x\u{1b}]0;y\u{7}"}]});
        assert!(!describe(crate::sample::from_partial(alert)).contains('\u{1b}'));
        let list = json!({"alerts": [{"id": "abc", "group": {"ip": "\u{1b}[1m"}}]});
        assert!(!format_list(crate::sample::from_partial(list)).contains('\u{1b}'));
    }
}
