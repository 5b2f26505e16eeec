//! `holdfast apply` and `holdfast describe`: the company or a tenant as one file.
//!
//! `current` reads the cluster's state in the form of the `file`, and `plan` turns the difference into ordinary
//! requests.

mod check;
mod file;
mod plan;
mod present;
mod tables;

use crate::access::policy::without_null;
use crate::connection::{Client, Remote, Response, kind};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use file::File;
use holdfast_client::Kind;
use iam::types::{ApprovedPlan, NewPlan, PlanStep, ProposalDecision};
use plan::{Plan, Step};
use present::Present;
use serde_json::{Value, json};
use std::path::PathBuf;

const PLANS: &str = "/v1/access/plans";

#[derive(Args)]
#[command(
    after_help = "A customer's file is applied by the platform's administrator and by its own; each does their part.\n\n\
    Example:\n  holdfast describe > company.toml\n  holdfast apply company.toml --plan\n  holdfast apply company.toml"
)]
pub struct Apply {
    /// The file, as `holdfast describe` prints it.
    file: PathBuf,
    /// Only print the difference.
    #[arg(long, alias = "dry-run")]
    plan: bool,
    /// Also remove what the file's sections lack: drop tables, retire fields, disable people, close entries.
    /// Also make changes that delete old data, such as a shorter retention period.
    #[arg(long, alias = "prune")]
    delete: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Args)]
pub struct Describe {
    /// The tenant. Default: your own.
    tenant: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

impl Describe {
    pub async fn run(self) -> Result<()> {
        let present = Present::read(&self.remote.connect().await?, self.tenant.as_deref(), None).await?;
        ensure!(present.exists, "there is no tenant {}", present.is.tenant);
        present.unread.iter().for_each(|(section, who)| eprintln!("Left out: {section}, which {who} can describe."));
        let document = without_null(&json!(present.is));
        let text = toml::to_string(&document)?;
        self.remote.print(&Response(document), |_: Value| text)
    }
}

impl Apply {
    pub async fn run(self) -> Result<()> {
        let file = File::read(&self.file)?;
        let client = &self.remote.connect().await?;
        let Plan { steps, notes, is_new } = self.compare(client, &file).await?;
        let lines: Vec<&String> = steps.iter().flat_map(|step| &step.lines).collect();
        if self.plan || steps.is_empty() {
            let none = steps.is_empty().then(|| "Nothing to change.".to_owned());
            let text = show::lines(lines.iter().copied().chain(&none).chain(&notes));
            return self.remote.print(&Response(json!({"changes": lines, "notes": notes})), |_: Value| text);
        }
        eprintln!("{}", show::lines(&lines));
        self.confirmation.confirm("Make these changes?")?;
        if self.confirmation.is_asked() {
            // Compare again: the prompt may have been open for minutes, and some requests replace a whole list or
            // object.
            let now = self.compare(client, &file).await?.steps;
            let is_same = now.iter().flat_map(|step| &step.lines).eq(lines.iter().copied());
            ensure!(is_same, "nothing was changed: somebody has made changes meanwhile, so run this again");
        }
        let mut done = Vec::new();
        let result = carry_out(client, &file, (&steps, is_new), &mut done).await;
        // Initial passwords are shown only once, so print them even if a later step has failed.
        let accounts: Vec<&Value> = done.iter().filter(|one| one["password"].is_string()).collect();
        let row = |one: &&Value| {
            ["login", "password", "totp_uri"].map(|member| one[member].as_str().unwrap_or_default()).join("  ")
        };
        let title = (!accounts.is_empty()).then(|| "First passwords and second factors, shown only now:".to_owned());
        let text = show::lines(
            [format!("Made {} of {} changes.", done.len(), steps.len())]
                .into_iter()
                .chain(title)
                .chain(accounts.iter().map(row)),
        );
        self.remote.print(
            &Response(json!({"changes": lines, "done": done.len(), "accounts": accounts, "notes": notes})),
            |_: Value| text,
        )?;
        result?;
        notes.iter().for_each(|note| eprintln!("{}", show::plain(note)));
        let after = self.compare(client, &file).await.context("the changes are made, but could not be checked")?;
        let left = after
            .steps
            .iter()
            .filter(|step| steps.iter().any(|made| made.keys == step.keys))
            .flat_map(|step| &step.lines);
        let left: Vec<&String> = left.collect();
        ensure!(
            left.is_empty(),
            "this still differs; `holdfast describe` shows how it was stored:\n{}",
            show::lines(left)
        );
        Ok(())
    }

    async fn compare(&self, client: &Client, file: &File) -> Result<Plan> {
        Plan::new(file, &Present::read(client, Some(&file.wanted.tenant), Some(&file.wanted)).await?, self.delete)
    }
}

/// Sends the requests, under one proposal if any needs a second person. `done` gets an item for each that succeeded.
async fn carry_out(
    client: &Client,
    file: &File,
    (steps, is_new): (&[Step], bool),
    done: &mut Vec<Value>,
) -> Result<()> {
    let propose = async |steps: &[Step], always| {
        let plan = NewPlan {
            tenant: file.wanted.tenant.clone(),
            steps: steps.iter().map(|step| step.request.clone()).collect(),
            always,
        };
        anyhow::Ok(client.post(PLANS, &plan).await?.read::<ApprovedPlan>()?.proposal)
    };
    // Only the escalation policy has a precondition, and an analyst applies it without an approval.
    let mut proposal =
        if is_new || steps.iter().all(|step| step.condition.is_some()) { None } else { propose(steps, false).await? };
    while let Some(step) = steps.get(done.len()) {
        match send(client, step, proposal).await {
            Ok(Response(made)) => done.push(json!({"login": made["login"], "password": step.request.body["password"], "totp_uri": made["totp_uri"]})),
            // An earlier step has appointed the second approver, or this one always needs an approval.
            Err(error) if proposal.is_none() && kind(&error) == Some(Kind::ApprovalRequired) => {
                let own = crate::access::proposals::opened(&error);
                let withdrawal = ProposalDecision { approve: false, why: Some("one proposal covers the rest of the file".into()) };
                client.post(&format!("/v1/access/proposals/{}", own.ok_or(error)?), &withdrawal).await?;
                proposal = propose(&steps[done.len()..], true).await.map_err(|error| anyhow::anyhow!("the other changes wait: {}", error.root_cause()))?;
            }
            Err(error) => return Err(error.context(file.place(&step.keys))),
        }
    }
    if let Some(id) = proposal {
        client.delete(&format!("{PLANS}/{id}")).await?;
    }
    Ok(())
}

async fn send(client: &Client, step: &Step, proposal: Option<u64>) -> Result<Response> {
    let PlanStep { method, path, body } = &step.request;
    let headers =
        proposal.map(|id| (api::plan::PROPOSAL_HEADER, id.to_string())).into_iter().chain(step.condition.clone());
    client
        .send(method.parse()?, path, |request| {
            headers.fold(if body.is_null() { request } else { request.json(body) }, |request, (name, value)| {
                request.header(name, &value)
            })
        })
        .await
}
