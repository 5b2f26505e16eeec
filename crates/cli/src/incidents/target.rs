//! The incidents that a command applies to: one, or several.

use super::lookup::resolve_incident_id;
use super::seen;
use super::view::{format_last_change, format_table};
use crate::connection::{Client, Remote, Response};
use crate::terminal::show;
use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use siem::types::{IncidentList, IncidentSummary, IncidentView};
use std::collections::{BTreeMap, BTreeSet};

/// The actions that stop the paging, or may.
const VERDICT_ACTIONS: [&str; 3] = ["acknowledge", "status", "close"];
/// The actions by which analysts widen an incident themselves.
const WIDENING_ACTIONS: [&str; 3] = ["merge", "undo", "status"];

#[derive(Args)]
pub struct IncidentArg {
    /// The incident's id, or the beginning of it.
    pub id: String,
}

#[derive(Args)]
pub struct IncidentsArgs {
    #[command(flatten)]
    pub target: IncidentArg,
    /// Other incidents to apply this to, separated by commas.
    #[arg(long, value_delimiter = ',')]
    pub also: Vec<String>,
    /// Also apply this to the incidents that `list` has shown in the same row, except those that have got a new
    /// entity since.
    #[arg(long)]
    alike: bool,
    /// Acknowledge, resolve or close an incident even if it has got a new entity since `list` or `show` showed it.
    #[arg(long)]
    force: bool,
}

impl IncidentArg {
    /// Returns the incident's path in the API.
    pub async fn path(&self, client: &Client) -> Result<String> {
        Ok(format!("/v1/incidents/{}", resolve_incident_id(client, &self.id).await?))
    }

    /// Posts an action, and prints the changed incident.
    pub async fn post_action(
        &self,
        remote: &Remote,
        client: &Client,
        action: &str,
        body: impl Serialize,
    ) -> Result<()> {
        let response = client.post(&format!("{}/{action}", self.path(client).await?), &body).await?;
        remember_own_change(action, &[response.parse::<IncidentView>()?.summary]);
        remote.print(&response, |after: IncidentView| {
            format!("{}\n{}", format_last_change(&after), format_table(&[after.summary], 0))
        })
    }
}

impl IncidentsArgs {
    /// Posts an action to each incident. Prints those that were changed, and fails if any were not.
    pub async fn post_action(
        &self,
        remote: &Remote,
        client: &Client,
        action: &str,
        body: impl Serialize,
    ) -> Result<()> {
        let mut ids = vec![resolve_incident_id(client, &self.target.id).await?];
        for id in &self.also {
            ids.push(resolve_incident_id(client, id).await?);
        }
        for id in ids.iter().filter(|_| VERDICT_ACTIONS.contains(&action) && !self.force) {
            refuse_if_widened(client, id).await?;
        }
        if self.alike {
            let (seen_ids, unseen) = alike_incidents(client, &ids[0]).await?;
            if !unseen.is_empty() {
                eprintln!(
                    "Left out, because you have not seen them as they are now: {}. Name them with --also.",
                    unseen.join(",")
                );
            }
            ids.extend(seen_ids);
        }
        let mut distinct = BTreeSet::new();
        ids.retain(|id| distinct.insert(id.clone()));
        if let [id] = ids.as_slice() {
            return IncidentArg { id: id.clone() }.post_action(remote, client, action, body).await;
        }
        let mut changed_json = Vec::new();
        let mut failed = Vec::new();
        for id in &ids {
            match client.post(&format!("/v1/incidents/{id}/{action}"), &body).await {
                Ok(after) => changed_json.push(after.0),
                Err(error) => failed.push(format!("{error:#}")),
            }
        }
        let after: Vec<IncidentView> = Response(json!(changed_json)).parse()?;
        if let Some(note) = after.first().map(format_last_change) {
            let summaries: Vec<_> = after.into_iter().map(|incident| incident.summary).collect();
            remember_own_change(action, &summaries);
            remote.print(&Response(json!({"incidents": changed_json})), |_: Value| {
                format!("{note}\n{}", format_table(&summaries, 0))
            })?;
        }
        ensure!(failed.is_empty(), "{} of {} were refused:\n{}", failed.len(), ids.len(), show::join_lines(&failed));
        Ok(())
    }
}

fn remember_own_change(action: &str, after: &[IncidentSummary]) {
    for incident in
        after.iter().filter(|incident| WIDENING_ACTIONS.contains(&action) && seen::widened_ms(&incident.id).is_some())
    {
        seen::remember(std::slice::from_ref(incident));
    }
}

async fn refuse_if_widened(client: &Client, id: &str) -> Result<()> {
    let Some(seen_ms) = seen::widened_ms(id) else { return Ok(()) };
    let current: IncidentView = client.read(&format!("/v1/incidents/{id}")).await?;
    // The action would apply to the incident that this one was merged into.
    if let Some(merged_into) = &current.summary.merged_into {
        ensure!(
            seen::widened_ms(merged_into).is_some(),
            "incident {id:.8} was merged into {merged_into:.8}, so nothing was changed: read `holdfast incidents show {merged_into:.8}`"
        );
        return Box::pin(refuse_if_widened(client, merged_into)).await;
    }
    ensure!(
        current.summary.widened_ms <= seen_ms,
        "incident {id:.8} has reopened or got a new user, address or host since you saw it, so nothing was changed: \
         read `holdfast incidents show {id:.8}`, or give --force"
    );
    Ok(())
}

/// Returns the other incidents in an incident's row: those that the user has seen in their current state, and the rest.
/// Without a remembered view the row's id decides, because a row has the id of the incident that widened last.
async fn alike_incidents(client: &Client, id: &String) -> Result<(Vec<String>, Vec<String>)> {
    let list = async |path: &str| {
        let pages = client.get_pages(path, usize::MAX, |page: IncidentList| page.next).await?;
        anyhow::Ok(pages.parse::<IncidentList>()?.incidents.into_iter())
    };
    let mut rows = list("/v1/incidents?alike=true").await?.map(|row| [vec![row.id], row.alike].concat());
    let row = rows.find(|row| row.contains(id)).unwrap_or_default();
    let widened: BTreeMap<String, u64> = list("/v1/incidents")
        .await?
        .map(|incident| (incident.id, incident.widened_ms.max(incident.opened_ms)))
        .collect();
    let is_remembered = seen::widened_ms(id).is_some();
    let seen_ms = |other: &String| if is_remembered { seen::widened_ms(other) } else { widened.get(id).copied() };
    let others = row.into_iter().filter(|other| other != id);
    Ok(others.partition(|other| widened.get(other).copied() <= seen_ms(other)))
}
