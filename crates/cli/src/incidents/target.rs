//! The incidents that a command applies to: one, or several.

use super::lookup::find;
use super::view::{changed, table};
use crate::connection::{Client, Remote, Response};
use crate::terminal::show;
use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use siem::types::{IncidentList, IncidentView};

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
    /// Also apply this to all incidents that `list` shows in the same row.
    #[arg(long)]
    alike: bool,
}

impl One {
    /// Returns the incident's path in the API.
    pub async fn path(&self, client: &Client) -> Result<String> {
        Ok(format!("/v1/incidents/{}", find(client, &self.id).await?))
    }

    /// Posts an action, and prints the changed incident.
    pub async fn act(&self, remote: &Remote, client: &Client, action: &str, body: impl Serialize) -> Result<()> {
        let response = client.post(&format!("{}/{action}", self.path(client).await?), &body).await?;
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
        if self.alike {
            let all = client.pages("/v1/incidents?alike=true", usize::MAX, |page: IncidentList| page.next).await?;
            let mut rows =
                all.read::<IncidentList>()?.incidents.into_iter().map(|row| [vec![row.id], row.alike].concat());
            ids.extend(rows.find(|row| row.contains(&ids[0])).unwrap_or_default());
        }
        let mut seen = std::collections::BTreeSet::new();
        ids.retain(|id| seen.insert(id.clone()));
        if let [id] = ids.as_slice() {
            return One { id: id.clone() }.act(remote, client, action, body).await;
        }
        let (mut done, mut failed) = (Vec::new(), Vec::new());
        for id in &ids {
            match client.post(&format!("/v1/incidents/{id}/{action}"), &body).await {
                Ok(after) => done.push(after.0),
                Err(error) => failed.push(format!("{error:#}")),
            }
        }
        let after: Vec<IncidentView> = Response(json!(done)).read()?;
        if let Some(note) = after.first().map(changed) {
            let summaries: Vec<_> = after.into_iter().map(|one| one.summary).collect();
            remote
                .print(&Response(json!({"incidents": done})), |_: Value| format!("{note}\n{}", table(&summaries, 0)))?;
        }
        ensure!(failed.is_empty(), "{} of {} were refused:\n{}", failed.len(), ids.len(), show::lines(&failed));
        Ok(())
    }
}
