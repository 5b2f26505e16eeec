//! `holdfast access`: access requests, the grants that follow from them, and their reviews.

pub mod logs;
pub mod policy;
pub mod proposals;
pub mod strict;

use crate::accounts::grants::format_roles;
use crate::accounts::service_accounts;
use crate::connection::{Client, Remote, Response};
use crate::controls::registers::{file_sha256, parse_date};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{
    self, cells, comma_list, format_time, now_ms, parse_pair, parse_span, parse_time, text_if,
};
use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use holdfast_client::encode;
use iam::types::{
    AccessDecision, AccessDecisionRequest, AccessGrantList, AccessGrantView, AccessPeople, AccessPerson,
    AccessPersonChanges, AccessRole, AccessStep, Attestation, AttestedDocument, NewAccessRequest,
    ServiceAccountChanges, ServiceAccountList, ServiceAccountView,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const REQUESTS: &str = "/v1/access/requests";
const USERS: &str = "/v1/access/people";
/// The default duration of a grant.
const DEFAULT_DURATION_MS: u64 = 90 * model::duration::DAY_MS;

#[derive(Subcommand)]
#[command(
    after_help = "The requester's superior and the CIO or CTO approve a request, and the group's owner grants it.\n\n\
    Examples:\n  \
    holdfast access request support --purpose support --reason 'I join the help desk' --for 90d\n  \
    holdfast access list --waiting\n  \
    holdfast access approve 12\n  \
    holdfast access grant 12"
)]
pub enum Command {
    /// Request the roles of a group.
    Request {
        #[command(flatten)]
        request: RequestArgs,
        /// Get the roles at once, for a short time. This raises an alert, and is reviewed afterwards.
        #[arg(long)]
        emergency: bool,
        /// Save a draft, which nobody else sees until you submit it.
        #[arg(long, conflicts_with = "emergency")]
        draft: bool,
    },
    /// Submit your draft.
    Submit(DecisionArgs),
    /// Change your request. Its approvals become void.
    Change {
        /// The number of the request.
        id: u64,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// List your requests and grants.
    List {
        /// List the requests that wait for your decision instead.
        #[arg(long)]
        waiting: bool,
        /// List all of the tenant. Owners of groups and other approvers get those that they decide on.
        #[arg(long, conflicts_with = "waiting")]
        all: bool,
    },
    /// Show a request with its history.
    Show(DecisionArgs),
    /// Approve a request as the requester's superior, or as CIO or CTO.
    Approve(DecisionArgs),
    /// Grant a request as the owner of the group.
    Grant(DecisionArgs),
    /// Refuse a request, or withdraw your own.
    Refuse(DecisionArgs),
    /// Revoke a grant, or give up your own. The user's sessions end.
    Revoke(DecisionArgs),
    /// Suspend a grant until the owner of the group resumes it. The user's sessions end.
    Suspend(DecisionArgs),
    /// Resume a suspended grant, as the owner of the group.
    Resume(DecisionArgs),
    /// Review grants, direct roles and service accounts.
    #[command(subcommand)]
    Reviews(ReviewsCommand),
    /// List failed logins or access to records since the last review, and sign the review.
    Logs(logs::LogReviewArgs),
    /// Show and replace the access policy: groups, custom roles, offices and separation of duties.
    #[command(subcommand)]
    Policy(policy::Command),
    /// List and change the superiors and attestations of users.
    #[command(subcommand)]
    Users(UsersCommand),
}

#[derive(Subcommand)]
pub enum ReviewsCommand {
    /// List the grants, direct roles and service accounts that are due for review.
    List,
    /// Confirm a grant, the direct roles of a user, or a service account.
    Keep(ReviewSubject),
    /// Revoke a grant or the direct roles of a user, or disable a service account.
    Revoke(ReviewSubject),
}

#[derive(Args)]
pub struct ReviewSubject {
    /// The number of the grant, the user's login, or the name of the service account.
    #[arg(value_name = "NUMBER|LOGIN")]
    subject: String,
}

#[derive(Subcommand)]
pub enum UsersCommand {
    /// List users with their superiors, attestations and direct roles.
    List,
    /// Set the superior of a user, or add attestations.
    #[command(group(ArgGroup::new("change").required(true).multiple(true)))]
    #[command(group(ArgGroup::new("attestation").multiple(true)))]
    Change {
        /// The login.
        user: String,
        /// The superior's login.
        #[arg(long, group = "change")]
        superior: Option<String>,
        /// An attestation in words, such as identity='passport, seen by Olga'. The measures need --document too.
        #[arg(long, groups = ["change", "attestation"], value_name = "NAME=EVIDENCE", value_parser = parse_pair)]
        attest: Vec<(String, String)>,
        /// An attestation with its document, such as nda=nda-ann.pdf. Only the SHA-256 is stored, so keep the file.
        #[arg(long, groups = ["change", "attestation"], requires = "dated", value_name = "NAME=FILE", value_parser = parse_pair)]
        document: Vec<(String, String)>,
        /// The day on which the documents were signed or made.
        #[arg(long, requires = "document", value_name = "DATE", value_parser = parse_date)]
        dated: Option<u64>,
        /// The time at which the attestations expire.
        #[arg(long, requires = "attestation", value_name = "TIME", value_parser = parse_time)]
        until: Option<u64>,
    },
}

#[derive(Args)]
#[group(skip)]
pub struct RequestArgs {
    /// The group.
    group: String,
    /// The purpose, one of the group's.
    #[arg(long)]
    purpose: String,
    /// The reason.
    #[arg(long, alias = "why")]
    reason: String,
    /// The duration of the grant. Default: 90d; a changed request keeps its end.
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_span)]
    span_ms: Option<u64>,
    /// The service account that needs the access. You must be its owner.
    #[arg(long, value_name = "NAME")]
    service_account: Option<String>,
}

#[derive(Args)]
pub struct DecisionArgs {
    /// The number of the request.
    id: u64,
    /// The reason.
    #[arg(long, alias = "why")]
    reason: Option<String>,
    /// The hash that `show` printed. The command fails if the request has changed since.
    #[arg(long)]
    hash: Option<String>,
}

impl RequestArgs {
    async fn change(self, client: &Client, id: u64) -> Result<Response> {
        let path = format!("{REQUESTS}/{id}");
        let AccessGrantView { login, until_ms, .. } = client.read(&path).await?;
        let is_same_account = self.service_account.as_ref().is_none_or(|name| *name == login);
        anyhow::ensure!(is_same_account, "request {id} is for {login}: make a new one for another account");
        let keeps_end = self.span_ms.is_none();
        let request = self.into_body(false, false);
        client.put(&path, &if keeps_end { NewAccessRequest { until_ms, ..request } } else { request }).await
    }

    fn into_body(self, emergency: bool, draft: bool) -> NewAccessRequest {
        let Self { group, purpose, reason, span_ms, service_account } = self;
        let now_ms = now_ms();
        NewAccessRequest {
            group,
            purpose,
            why: reason,
            until_ms: now_ms.saturating_add(span_ms.unwrap_or(DEFAULT_DURATION_MS)),
            emergency,
            draft,
            service_account,
        }
    }
}

impl DecisionArgs {
    /// Sends a decision about the request with this hash, or about its current version if none was given.
    async fn send(self, client: &Client, act: AccessDecision) -> Result<Response> {
        let path = format!("{REQUESTS}/{}", self.id);
        let hash = match self.hash {
            Some(hash) => hash,
            None => client.read::<AccessGrantView>(&path).await?.hash,
        };
        client.post(&path, &AccessDecisionRequest { act, hash: Some(hash), why: self.reason }).await
    }
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let response = match command {
        Command::Request { request, emergency, draft } => {
            client.post(REQUESTS, &request.into_body(emergency, draft)).await
        }
        Command::Change { id, request } => request.change(client, id).await,
        Command::List { waiting, all } => {
            let scope = [(waiting, "waiting"), (all, "all")]
                .iter()
                .find(|(is_set, _)| *is_set)
                .map_or("mine", |(_, scope)| *scope);
            return remote.print(&client.get(&format!("{REQUESTS}?of={scope}")).await?, format_requests);
        }
        Command::Show(decision) => client.get(&format!("{REQUESTS}/{}", decision.id)).await,
        Command::Submit(decision) => decision.send(client, AccessDecision::Submit).await,
        Command::Approve(decision) => decision.send(client, AccessDecision::Approve).await,
        Command::Grant(decision) => decision.send(client, AccessDecision::Grant).await,
        Command::Refuse(decision) => decision.send(client, AccessDecision::Refuse).await,
        Command::Revoke(decision) => decision.send(client, AccessDecision::Revoke).await,
        Command::Suspend(decision) => decision.send(client, AccessDecision::Suspend).await,
        Command::Resume(decision) => decision.send(client, AccessDecision::Resume).await,
        Command::Reviews(ReviewsCommand::List) => return list_reviews(remote, client).await,
        Command::Reviews(ReviewsCommand::Keep(args)) => {
            return decide_review(remote, client, &args.subject, true).await;
        }
        Command::Reviews(ReviewsCommand::Revoke(args)) => {
            return decide_review(remote, client, &args.subject, false).await;
        }
        Command::Logs(review) => return review.run(remote, client).await,
        Command::Policy(command) => return policy::run(remote, client, command).await,
        Command::Users(UsersCommand::List) => {
            return remote.print(&client.get(USERS).await?, |list: AccessPeople| format_users(&list.people));
        }
        Command::Users(UsersCommand::Change { user, superior, attest, document, dated, until }) => {
            let mut changes = AccessPersonChanges { superior, ..Default::default() };
            for (name, file) in &document {
                let sha256 = file_sha256(file.as_ref())?;
                let dated_ms = dated.unwrap_or_default();
                changes.documents.insert(name.clone(), AttestedDocument { sha256, dated_ms });
            }
            let texts = document.into_iter().chain(attest);
            changes.attested = texts.map(|(name, how)| (name, Attestation { how, until_ms: until })).collect();
            return change_user(remote, client, &user, changes).await;
        }
    };
    remote.print(&response?, describe)
}

/// Shows a request or a grant, and sends a decision that is bound to the hash of the version shown.
pub async fn sign(client: &Client, id: u64, act: AccessDecision, confirmation: &Confirmation) -> Result<Response> {
    let access: AccessGrantView = client.read(&format!("{REQUESTS}/{id}")).await?;
    let decision = DecisionArgs { id, reason: None, hash: Some(access.hash.clone()) };
    eprintln!("{}", describe(access));
    confirmation.require(&format!("Sign: {} it?", show::to_text(&act)))?;
    decision.send(client, act).await
}

/// Prints the grants, the direct roles and the service accounts that are due for review.
async fn list_reviews(remote: &Remote, client: &Client) -> Result<()> {
    let mut due = client.get(&format!("{REQUESTS}?of=review")).await?;
    let grants = format_requests(due.parse()?);
    // Callers who may not list users get an empty list: they review grants only.
    let response = client.get(USERS).await.unwrap_or_else(|_| Response(json!({"people": []})));
    let quarter_ago_ms = now_ms().saturating_sub(identity::access::REVIEW_INTERVAL_MS);
    // A user who was never reviewed is due too: `None` sorts before any time.
    let is_due =
        |account: &AccessPerson| account.reviewed_ms <= Some(quarter_ago_ms) && !account.direct_roles.is_empty();
    let direct_roles = format_users(&select_due(&response, "people", is_due, &mut due)?);
    let is_due = |account: &ServiceAccountView| {
        account.review_due_ms.is_some_and(|due_ms| due_ms <= now_ms() || account.needs_new_secret)
    };
    let response = client.get(service_accounts::PATH).await?;
    let services = service_accounts::format_list(&select_due(&response, "programs", is_due, &mut due)?);
    remote.print(&due, |_: Value| format!("{grants}\n\nDirect roles:\n{direct_roles}\n\nService accounts:\n{services}"))
}

/// Returns the items of the list `member` that are due, and adds them to `due` as the node sent them, for `--json`.
fn select_due<T: DeserializeOwned>(
    response: &Response,
    member: &str,
    is_due: impl Fn(&T) -> bool,
    due: &mut Response,
) -> Result<Vec<T>> {
    let items = Response(response.0[member].clone());
    let pairs = items.parse::<Vec<T>>()?.into_iter().zip(items.0.as_array().into_iter().flatten());
    let (typed, raw): (Vec<T>, Vec<&Value>) = pairs.filter(|(item, _)| is_due(item)).unzip();
    due.0[member] = json!(raw);
    Ok(typed)
}

/// Keeps or revokes a grant if `subject` is a number, and otherwise the service account or the user's direct roles.
async fn decide_review(remote: &Remote, client: &Client, subject: &str, keep: bool) -> Result<()> {
    if let Ok(id) = subject.parse() {
        let act = if keep { AccessDecision::Keep } else { AccessDecision::Revoke };
        return remote.print(&DecisionArgs { id, reason: None, hash: None }.send(client, act).await?, describe);
    }
    let services: ServiceAccountList = client.read(service_accounts::PATH).await?;
    if services.programs.iter().any(|account| account.name == subject) {
        let changes = ServiceAccountChanges { reviewed: keep, disabled: (!keep).then_some(true), ..Default::default() };
        return service_accounts::change(remote, client, subject, &changes).await;
    }
    let changes = AccessPersonChanges { keep_direct_roles: Some(keep), ..Default::default() };
    change_user(remote, client, subject, changes).await
}

async fn change_user(remote: &Remote, client: &Client, login: &str, changes: AccessPersonChanges) -> Result<()> {
    remote.print(&client.patch(&format!("{USERS}/{}", encode(login)), &changes).await?, |user| format_users(&[user]))
}

fn format_requests(response: AccessGrantList) -> String {
    let row = |request: &AccessGrantView| {
        let advice = text_if(request.unused, "unused: revoke it");
        cells![
            request.id,
            request.login,
            request.group,
            request.purpose,
            request.stage,
            format_time(request.until_ms),
            format_time(request.used_ms),
            advice
        ]
    };
    let header = ["", "user", "group", "purpose", "stage", "until", "last used", "advice"];
    let warnings =
        response.accesses.iter().flat_map(|request| request.warnings.iter().map(move |text| cells![request.id, text]));
    show::table(header, response.accesses.iter().map(row)) + &show::section("Warnings:", ["", "warning"], warnings)
}

fn format_users(users: &[AccessPerson]) -> String {
    let row = |user: &AccessPerson| {
        let label = |name: &String| format!("{name}{}", text_if(!user.documents.contains_key(name), " (no document)"));
        let attested = comma_list(user.attested.keys().map(label));
        cells![
            user.login,
            user.person,
            user.superior,
            attested,
            format_roles(&user.direct_roles),
            format_time(user.reviewed_ms)
        ]
    };
    show::table(["login", "person", "superior", "attestations", "direct roles", "reviewed"], users.iter().map(row))
}

fn describe(access: AccessGrantView) -> String {
    let AccessGrantView { id, person, login, group, purpose, why, stage, hash, .. } = &access;
    let role = |granted: &AccessRole| match &granted.tables {
        None => granted.role.clone(),
        Some(tables) => format!("{}({})", granted.role, tables.join(" ")),
    };
    let summary = [
        format!("Request {id}: {person} ({login}) to {group} for {purpose}, until {}", format_time(access.until_ms)),
        format!("  roles   {}", comma_list(access.roles.iter().map(role))),
        format!("  reason  {why}"),
        format!("  stage   {stage}"),
        format!("  hash    {hash}"),
    ];
    let summary =
        show::join_lines(summary.into_iter().chain(access.warnings.iter().map(|text| format!("  warning {text}"))));
    let row = |step: &AccessStep| {
        cells![format_time(step.at_ms), step.act, step.by.as_deref().unwrap_or("the system"), step.position, step.why]
    };
    format!("{summary}\n{}", show::table(["time", "action", "by", "as", "reason"], access.steps.iter().map(row)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_request_details_and_list_show_warnings() {
        let access: AccessGrantView =
            crate::sample::from_partial(json!({"id": 12, "warnings": ["nobody can take the next step"]}));
        assert!(describe(access.clone()).contains("\n  warning nobody can take the next step\n"));
        let listed = format_requests(AccessGrantList { accesses: vec![access] });
        assert!(listed.split_once("Warnings:").unwrap().1.contains("nobody can take the next step"), "{listed}");
        assert!(!format_requests(AccessGrantList { accesses: Vec::new() }).contains("Warnings"));
    }
}
