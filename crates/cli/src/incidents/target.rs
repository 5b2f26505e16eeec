//! The incidents that a command applies to: one, or several.

use super::lookup::find;
use super::seen;
use super::view::{changed, table};
use crate::connection::{Client, Remote, Response};
use crate::terminal::show;
use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use siem::types::{IncidentList, IncidentSummary, IncidentView};
use std::collections::{BTreeMap, BTreeSet};

/// The actions that stop the paging, or may.
const VERDICTS: [&str; 3] = ["acknowledge", "status", "close"];
/// The actions by which analysts widen an incident themselves.
const WIDENING: [&str; 3] = ["merge", "undo", "status"];

#[derive(Args)]
pub struct One {
    /// The incident's id, or the beginning of it.
    pub id: String,
}

#[derive(Args)]
pub struct Many {
    #[command(flatten)]
    pub one: One,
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

impl One {
    /// Returns the incident's path in the API.
    pub async fn path(&self, client: &Client) -> Result<String> {
        Ok(format!("/v1/incidents/{}", find(client, &self.id).await?))
    }

    /// Posts an action, and prints the changed incident.
    pub async fn act(&self, remote: &Remote, client: &Client, action: &str, body: impl Serialize) -> Result<()> {
        let response = client.post(&format!("{}/{action}", self.path(client).await?), &body).await?;
        remember_own_change(action, &[response.read::<IncidentView>()?.summary]);
        remote.print(&response, |after: IncidentView| format!("{}\n{}", changed(&after), table(&[after.summary], 0)))
    }
}

impl Many {
    /// Posts an action to each incident. Prints those that were changed, and fails if any were not.
    pub async fn act(&self, remote: &Remote, client: &Client, action: &str, body: impl Serialize) -> Result<()> {
        let mut ids = vec![find(client, &self.one.id).await?];
        for id in &self.also {
            ids.push(find(client, id).await?);
        }
        for id in ids.iter().filter(|_| VERDICTS.contains(&action) && !self.force) {
            refuse_if_widened(client, id).await?;
        }
        if self.alike {
            let (shown, later) = row_of(client, &ids[0]).await?;
            if !later.is_empty() {
                eprintln!(
                    "Left out, because you have not seen them as they are now: {}. Name them with --also.",
                    later.join(",")
                );
            }
            ids.extend(shown);
        }
        let mut distinct = BTreeSet::new();
        ids.retain(|id| distinct.insert(id.clone()));
        if let [id] = ids.as_slice() {
            return One { id: id.clone() }.act(remote, client, action, body).await;
        }
        let mut done = Vec::new();
        let mut failed = Vec::new();
        for id in &ids {
            match client.post(&format!("/v1/incidents/{id}/{action}"), &body).await {
                Ok(after) => done.push(after.0),
                Err(error) => failed.push(format!("{error:#}")),
            }
        }
        let after: Vec<IncidentView> = Response(json!(done)).read()?;
        if let Some(note) = after.first().map(changed) {
            let summaries: Vec<_> = after.into_iter().map(|one| one.summary).collect();
            remember_own_change(action, &summaries);
            remote
                .print(&Response(json!({"incidents": done})), |_: Value| format!("{note}\n{}", table(&summaries, 0)))?;
        }
        ensure!(failed.is_empty(), "{} of {} were refused:\n{}", failed.len(), ids.len(), show::lines(&failed));
        Ok(())
    }
}

fn remember_own_change(action: &str, after: &[IncidentSummary]) {
    for one in after.iter().filter(|one| WIDENING.contains(&action) && seen::widened_ms(&one.id).is_some()) {
        seen::remember(std::slice::from_ref(one));
    }
}

async fn refuse_if_widened(client: &Client, id: &str) -> Result<()> {
    let Some(seen_ms) = seen::widened_ms(id) else { return Ok(()) };
    let now: IncidentView = client.read(&format!("/v1/incidents/{id}")).await?;
    // The action would apply to the incident that this one was merged into.
    if let Some(into) = &now.summary.merged_into {
        ensure!(
            seen::widened_ms(into).is_some(),
            "incident {id:.8} was merged into {into:.8}, so nothing was changed: read `holdfast incidents show {into:.8}`"
        );
        return Box::pin(refuse_if_widened(client, into)).await;
    }
    ensure!(
        now.summary.widened_ms <= seen_ms,
        "incident {id:.8} has reopened or got a new user, address or host since you saw it, so nothing was changed: \
         read `holdfast incidents show {id:.8}`, or give --force"
    );
    Ok(())
}

/// Returns the other incidents in an incident's row: those that the user has seen in their current state, and the rest.
/// Without a remembered view the row's id decides, because a row has the id of the incident that widened last.
async fn row_of(client: &Client, id: &String) -> Result<(Vec<String>, Vec<String>)> {
    let list = async |path: &str| {
        let pages = client.pages(path, usize::MAX, |page: IncidentList| page.next).await?;
        anyhow::Ok(pages.read::<IncidentList>()?.incidents.into_iter())
    };
    let mut rows = list("/v1/incidents?alike=true").await?.map(|row| [vec![row.id], row.alike].concat());
    let row = rows.find(|row| row.contains(id)).unwrap_or_default();
    let widened: BTreeMap<String, u64> =
        list("/v1/incidents").await?.map(|one| (one.id, one.widened_ms.max(one.opened_ms))).collect();
    let is_remembered = seen::widened_ms(id).is_some();
    let seen_ms = |other: &String| if is_remembered { seen::widened_ms(other) } else { widened.get(id).copied() };
    let others = row.into_iter().filter(|other| other != id);
    Ok(others.partition(|other| widened.get(other).copied() <= seen_ms(other)))
}
