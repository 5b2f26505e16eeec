//! `holdfast apply` and `holdfast describe`: the company or a tenant as one file.
//!
//! `current` reads the cluster's state in the form of the `file`, and `plan` turns the difference into ordinary
//! requests.

mod check;
mod current;
mod file;
mod plan;
mod tables;

use crate::access::policy::without_null;
use crate::connection::{Client, Remote, Response, error_kind};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show;
use anyhow::{Context as _, Result, ensure};
use clap::Args;
use current::CurrentState;
use file::ApplyFile;
use holdfast_client::Kind;
use iam::types::{ApprovedPlan, NewPlan, PlanStep, ProposalDecision};
use plan::{ApplyPlan, ApplyStep};
use serde_json::{Value, json};
use std::path::PathBuf;

const PLANS: &str = "/v1/access/plans";

#[derive(Args)]
#[command(
    after_help = "A customer's file is applied by the platform's administrator and by its own; each does their part.\n\n\
    Example:\n  holdfast describe > company.toml\n  holdfast apply company.toml --plan\n  holdfast apply company.toml"
)]
pub struct ApplyArgs {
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
pub struct DescribeArgs {
    /// The tenant. Default: your own.
    tenant: Option<String>,
    #[command(flatten)]
    remote: Remote,
}

impl DescribeArgs {
    pub async fn run(self) -> Result<()> {
        let current = CurrentState::read(&self.remote.connect().await?, self.tenant.as_deref(), None).await?;
        ensure!(current.exists, "there is no tenant {}", current.spec.tenant);
        current
            .unreadable
            .iter()
            .for_each(|(section, reader)| eprintln!("Left out: {section}, which {reader} can describe."));
        let document = without_null(&json!(current.spec));
        let text = toml::to_string(&document)?;
        self.remote.print(&Response(document), |_: Value| text)
    }
}

impl ApplyArgs {
    pub async fn run(self) -> Result<()> {
        let file = ApplyFile::read(&self.file)?;
        let client = &self.remote.connect().await?;
        let ApplyPlan { steps, notes, creates_tenant } = self.compute_plan(client, &file).await?;
        let lines: Vec<&String> = steps.iter().flat_map(|step| &step.lines).collect();
        if self.plan || steps.is_empty() {
            let no_changes = steps.is_empty().then(|| "Nothing to change.".to_owned());
            let text = show::join_lines(lines.iter().copied().chain(&no_changes).chain(&notes));
            return self.remote.print(&Response(json!({"changes": lines, "notes": notes})), |_: Value| text);
        }
        eprintln!("{}", show::join_lines(&lines));
        self.confirmation.confirm("Make these changes?")?;
        if self.confirmation.will_prompt() {
            // Compare again: the prompt may have been open for minutes, and some requests replace a whole list or
            // object.
            let current_steps = self.compute_plan(client, &file).await?.steps;
            let is_same = current_steps.iter().flat_map(|step| &step.lines).eq(lines.iter().copied());
            ensure!(is_same, "nothing was changed: somebody has made changes meanwhile, so run this again");
        }
        let mut completed = Vec::new();
        let result = execute_steps(client, &file, (&steps, creates_tenant), &mut completed).await;
        // Initial passwords are shown only once, so print them even if a later step has failed.
        let accounts: Vec<&Value> = completed.iter().filter(|account| account["password"].is_string()).collect();
        let row = |account: &&Value| {
            ["login", "password", "totp_uri"].map(|member| account[member].as_str().unwrap_or_default()).join("  ")
        };
        let title = (!accounts.is_empty()).then(|| "First passwords and second factors, shown only now:".to_owned());
        let text = show::join_lines(
            [format!("Made {} of {} changes.", completed.len(), steps.len())]
                .into_iter()
                .chain(title)
                .chain(accounts.iter().map(row)),
        );
        self.remote.print(
            &Response(json!({"changes": lines, "done": completed.len(), "accounts": accounts, "notes": notes})),
            |_: Value| text,
        )?;
        result?;
        notes.iter().for_each(|note| eprintln!("{}", show::sanitise(note)));
        let after = self.compute_plan(client, &file).await.context("the changes are made, but could not be checked")?;
        let remaining = after
            .steps
            .iter()
            .filter(|step| steps.iter().any(|applied| applied.keys == step.keys))
            .flat_map(|step| &step.lines);
        let remaining: Vec<&String> = remaining.collect();
        ensure!(
            remaining.is_empty(),
            "this still differs; `holdfast describe` shows how it was stored:\n{}",
            show::join_lines(remaining)
        );
        Ok(())
    }

    async fn compute_plan(&self, client: &Client, file: &ApplyFile) -> Result<ApplyPlan> {
        ApplyPlan::new(
            file,
            &CurrentState::read(client, Some(&file.desired.tenant), Some(&file.desired)).await?,
            self.delete,
        )
    }
}

/// Sends the requests, under one proposal if any needs a second person. `completed` gets an item for each that succeeded.
async fn execute_steps(
    client: &Client,
    file: &ApplyFile,
    (steps, creates_tenant): (&[ApplyStep], bool),
    completed: &mut Vec<Value>,
) -> Result<()> {
    let propose = async |steps: &[ApplyStep], always| {
        let plan = NewPlan {
            tenant: file.desired.tenant.clone(),
            steps: steps.iter().map(|step| step.request.clone()).collect(),
            always,
        };
        anyhow::Ok(client.post(PLANS, &plan).await?.parse::<ApprovedPlan>()?.proposal)
    };
    // Only the escalation policy has a precondition, and an analyst applies it without an approval.
    let mut proposal = if creates_tenant || steps.iter().all(|step| step.precondition.is_some()) {
        None
    } else {
        propose(steps, false).await?
    };
    while let Some(step) = steps.get(completed.len()) {
        match send_step(client, step, proposal).await {
            Ok(Response(body)) => completed.push(json!({"login": body["login"], "password": step.request.body["password"], "totp_uri": body["totp_uri"]})),
            // Either an earlier step has appointed the second approver, or this step always needs an approval.
            Err(error) if proposal.is_none() && error_kind(&error) == Some(Kind::ApprovalRequired) => {
                let opened_id = crate::access::proposals::id_from_error(&error);
                let withdrawal = ProposalDecision { approve: false, why: Some("one proposal covers the rest of the file".into()) };
                client.post(&format!("/v1/access/proposals/{}", opened_id.ok_or(error)?), &withdrawal).await?;
                proposal = propose(&steps[completed.len()..], true).await.map_err(|error| anyhow::anyhow!("the other changes wait: {}", error.root_cause()))?;
            }
            Err(error) => return Err(error.context(file.locate(&step.keys))),
        }
    }
    if let Some(id) = proposal {
        client.delete(&format!("{PLANS}/{id}")).await?;
    }
    Ok(())
}

async fn send_step(client: &Client, step: &ApplyStep, proposal: Option<u64>) -> Result<Response> {
    let PlanStep { method, path, body } = &step.request;
    let headers =
        proposal.map(|id| (api::plan::PROPOSAL_HEADER, id.to_string())).into_iter().chain(step.precondition.clone());
    client
        .send(method.parse()?, path, |request| {
            headers.fold(if body.is_null() { request } else { request.json(body) }, |request, (name, value)| {
                request.header(name, &value)
            })
        })
        .await
}
