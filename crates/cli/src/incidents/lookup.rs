//! Finds an incident by the beginning of its id, and the events around it.

use crate::connection::{Client, with_query};
use crate::terminal::show;
use holdfast_client::encode;
use siem::types::{EntityView, EventSearch, IncidentList, IncidentView};

/// The length of a full id of an incident or a ticket.
pub const ID_CHARACTERS: usize = 32;
/// The maximum number of entities in a search for events.
const ENTITIES_MAX: usize = 40;

/// Expands the prefix of an incident's id to the full id, escaped for a URL.
pub async fn resolve_incident_id(client: &Client, id: &str) -> anyhow::Result<String> {
    if id.len() >= ID_CHARACTERS {
        return Ok(encode(id));
    }
    let response: IncidentList = client.read(&with_query("/v1/incidents", [("text", Some(id.to_owned()))])).await?;
    anyhow::ensure!(
        response.incidents.iter().any(|incident| incident.id.starts_with(id)),
        "no incident's id begins with '{id}': if it was merged, `holdfast incidents list` has the one that remains"
    );
    show::complete_id("incident", id, response.incidents.into_iter().map(|incident| incident.id))
}

/// Returns the search for the events of an incident's entities around its time, or `None` if it has no entities.
///
/// It also finds events that only mention them, and excludes analysts' views of incidents and alerts. Hosts and nodes
/// occur in many unrelated events, so they are used only if there is no other entity.
pub fn surrounding_search(incident: &IncidentView, around_ms: u64, limit: usize) -> Option<EventSearch> {
    let summary = &incident.summary;
    let entities = &incident.graph.entities;
    let terms = |kinds: &[&str]| {
        let mut matching: Vec<&EntityView> =
            entities.iter().filter(|entity| kinds.contains(&entity.kind.as_str())).collect();
        matching.sort_by_key(|entity| std::cmp::Reverse(entity.events));
        let quoted = |entity: &&EntityView| format!("\"{}\"", entity.name.replace('\\', "\\\\").replace('"', "\\\""));
        (!matching.is_empty()).then(|| matching.iter().take(ENTITIES_MAX).map(quoted).collect::<Vec<_>>().join(" or "))
    };
    // The nodes' checks of themselves have no actor, but a name such as `root-key` can contain that of a user.
    let actors = terms(&["user", "address", "badge", "session"]);
    let actors = actors.map(|terms| format!("({terms}) not (source:audit resource:observations*)"));
    // auditd's records of a process may name nobody. A host starts many, so only those during the incident count.
    let [from, to] = [summary.first_ms, summary.last_ms.saturating_add(1_000)].map(show::format_time);
    let during = |hosts| format!(" or ((type:EXECVE or type:SYSCALL) ({hosts}) time>=\"{from}\" time<\"{to}\")");
    let processes = terms(&["host"]).map(during).unwrap_or_default();
    let terms = actors.map(|actors| format!("({actors}){processes}")).or_else(|| terms(&["host", "node"]))?;
    // An incident of the platform can concern users of any tenant.
    let tenant = match summary.tenant.as_deref() {
        None | Some("platform") => {
            entities.iter().any(|entity| entity.kind == "tenant" && entity.name != "platform").then_some("*")
        }
        tenant => tenant,
    };
    Some(EventSearch {
        tenant: tenant.map(str::to_owned),
        from_ms: Some(summary.first_ms.saturating_sub(around_ms)),
        to_ms: Some(summary.last_ms.saturating_add(around_ms)),
        query: Some(format!("({terms}) not (operation:view (resource:incidents* or resource:alerts*))")),
        limit: Some(limit),
        ..EventSearch::default()
    })
}
