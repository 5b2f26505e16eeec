//! `holdfast access`: ask for access, decide about that of others, and review it.

mod concept;
mod logs;

use super::remote::{Client, Remote};
use super::show::{self, parse_span, parse_time, print, rows, text, time};
use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use holdfast_client::{Method, encode};
use model::time::Clock as _;
use node::world::SystemClock;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Access: requests, decisions and reviews.
#[derive(Subcommand)]
#[command(
    after_help = "A request is signed by the superior, approved by the CIO or CTO, and granted by the owner of the \
    group.\nEach of them runs `holdfast access waiting`, looks at it, and approves or grants it.\n\n  \
    holdfast access request support --purpose support --why 'I join the help desk' --for 90d\n  \
    holdfast access mine\n  \
    holdfast access approve 12\n  \
    holdfast access grant 12"
)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub enum AccessCommand {
    /// Ask for access to what a group has.
    Request {
        #[command(flatten)]
        remote: Remote,
        #[command(flatten)]
        wish: Wish,
        /// Take it at once because of an emergency. It is short, raises an alert, and is reviewed afterwards.
        #[arg(long)]
        emergency: bool,
        /// Keep it as a draft, which nobody else sees until you submit it.
        #[arg(long, conflicts_with = "emergency")]
        draft: bool,
    },
    /// Submit your draft.
    Submit(Decision),
    /// Ask for something else. All approvals are void.
    Edit {
        #[command(flatten)]
        remote: Remote,
        /// The number of the request.
        id: u64,
        #[command(flatten)]
        wish: Wish,
    },
    /// List your own requests and accesses.
    Mine {
        #[command(flatten)]
        remote: Remote,
    },
    /// List the requests that wait for you.
    Waiting {
        #[command(flatten)]
        remote: Remote,
    },
    /// List all requests and accesses of the tenant, for its administrators and auditors.
    All {
        #[command(flatten)]
        remote: Remote,
    },
    /// Show a request with everything that was done with it.
    Show(Decision),
    /// Sign a request as the superior, or approve it as CIO or CTO.
    Approve(Decision),
    /// Grant a request as the owner of the group.
    Grant(Decision),
    /// Refuse a request, or withdraw your own.
    Refuse(Decision),
    /// Take access away, or give your own back. Sessions of the person end.
    Revoke(Decision),
    /// Let access rest until the owner of the group resumes it. Sessions of the person end.
    Suspend(Decision),
    /// Give suspended access back, as the owner of the group.
    Resume(Decision),
    /// List what has to be reviewed now: accesses, and roles from before the workflow.
    Review {
        #[command(flatten)]
        remote: Remote,
        /// Confirm this access, or the direct roles of this user.
        #[arg(long, value_name = "NUMBER|LOGIN", conflicts_with = "end")]
        keep: Option<String>,
        /// End this access, or take the direct roles of this user away.
        #[arg(long, value_name = "NUMBER|LOGIN")]
        end: Option<String>,
    },
    /// List failed logins or access to records since the last review, and sign that they are as they should be.
    Logs {
        #[command(flatten)]
        remote: Remote,
        /// The log.
        kind: logs::Kind,
        /// The end of what is reviewed; now by default.
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        until: Option<u64>,
        /// The text to sign, as this command printed it.
        #[arg(long, value_name = "REVIEW")]
        sign: Option<String>,
        /// An item that is not as it should be, by its number, with the reason. It raises an alert.
        #[arg(long, requires = "sign", value_name = "NUMBER=WHY")]
        open: Vec<String>,
    },
    /// Print the permissions concept as TOML, or replace it by a file.
    Concept {
        #[command(flatten)]
        remote: Remote,
        /// The new concept. It says which version it was made from, as this command prints it.
        #[arg(long, value_name = "FILE")]
        apply: Option<PathBuf>,
    },
    /// List people with their superiors and what is on record of them, or change that of one.
    People {
        #[command(flatten)]
        remote: Remote,
        /// The user to change.
        user: Option<String>,
        /// The superior.
        #[arg(long, requires = "user")]
        superior: Option<String>,
        /// Something that was seen, and by whom, such as identity='passport, seen by Olga'.
        #[arg(long, requires = "user", value_name = "NAME=HOW")]
        attest: Vec<String>,
        /// The time at which it expires.
        #[arg(long, requires = "attest", value_name = "TIME", value_parser = parse_time)]
        until: Option<u64>,
    },
}

/// A wish for access.
#[derive(Args)]
pub struct Wish {
    /// The group.
    group: String,
    /// The purpose, one of the group's.
    #[arg(long)]
    purpose: String,
    /// The reason.
    #[arg(long)]
    why: String,
    /// For how long, such as 90d.
    #[arg(long = "for", value_name = "TIME", value_parser = parse_span, default_value = "90d")]
    span_ms: u64,
}

/// A request to decide about.
#[derive(Args)]
#[allow(missing_docs, reason = "what is flattened is described at its type")]
pub struct Decision {
    #[command(flatten)]
    remote: Remote,
    /// The number of the request.
    id: u64,
    /// The reason.
    #[arg(long)]
    why: Option<String>,
    /// The hash that `show` has printed: nothing is done if the request has changed since.
    #[arg(long)]
    hash: Option<String>,
}

impl Wish {
    fn body(&self, emergency: bool) -> Value {
        let until_ms = SystemClock::new().wall_ms().saturating_add(self.span_ms);
        json!({"group": self.group, "purpose": self.purpose, "why": self.why, "until_ms": until_ms, "emergency": emergency})
    }
}

/// Runs a command.
pub async fn run(command: &AccessCommand) -> anyhow::Result<()> {
    match command {
        AccessCommand::Request { remote, wish, emergency, draft } => {
            let mut body = wish.body(*emergency);
            body["draft"] = json!(draft);
            let client = remote.connect().await?;
            let made = client.ask(Method::POST, "/v1/access/requests", Some(body)).await?;
            print(remote, &made, describe)
        }
        AccessCommand::Edit { remote, id, wish } => {
            let made = remote.connect().await?.ask(Method::PUT, &at(*id), Some(wish.body(false))).await?;
            print(remote, &made, describe)
        }
        AccessCommand::Mine { remote } => list(remote, "mine").await,
        AccessCommand::Waiting { remote } => list(remote, "waiting").await,
        AccessCommand::All { remote } => list(remote, "all").await,
        AccessCommand::Show(decision) => {
            let found = decision.remote.connect().await?.get(&at(decision.id)).await?;
            print(&decision.remote, &found, describe)
        }
        AccessCommand::Approve(decision) => decide(decision, "approve").await,
        AccessCommand::Grant(decision) => decide(decision, "grant").await,
        AccessCommand::Refuse(decision) => decide(decision, "refuse").await,
        AccessCommand::Revoke(decision) => decide(decision, "revoke").await,
        AccessCommand::Submit(decision) => decide(decision, "submit").await,
        AccessCommand::Suspend(decision) => decide(decision, "suspend").await,
        AccessCommand::Resume(decision) => decide(decision, "resume").await,
        AccessCommand::Review { remote, keep, end } => review(remote, keep.as_deref(), end.as_deref()).await,
        AccessCommand::Logs { remote, kind, until, sign, open } => {
            logs::run(remote, *kind, *until, sign.as_deref(), open).await
        }
        AccessCommand::Concept { remote, apply } => concept::run(remote, apply.as_deref()).await,
        AccessCommand::People { remote, user, superior, attest, until } => {
            let client = remote.connect().await?;
            let Some(user) = user else {
                let found = client.get("/v1/access/people").await?;
                return print(remote, &found, |found| people(&found["people"]));
            };
            let changed = person(&client, user, superior.as_deref(), attest, *until).await?;
            print(remote, &changed, |changed| people(&json!([changed])))
        }
    }
}

fn at(id: u64) -> String {
    format!("/v1/access/requests/{id}")
}

async fn list(remote: &Remote, of: &str) -> anyhow::Result<()> {
    let found = remote.connect().await?.get(&format!("/v1/access/requests?of={of}")).await?;
    print(remote, &found, |found| accesses(&found["accesses"]))
}

async fn decide(decision: &Decision, act: &str) -> anyhow::Result<()> {
    let client = decision.remote.connect().await?;
    let Decision { id, why, hash, .. } = decision;
    let done = act_on(&client, *id, act, why.as_deref(), hash.as_deref()).await?;
    print(&decision.remote, &done, describe)
}

/// Does something with a request as it was when it had this hash, or as it is now.
async fn act_on(client: &Client, id: u64, act: &str, why: Option<&str>, hash: Option<&str>) -> anyhow::Result<Value> {
    let hash = match hash {
        Some(hash) => json!(hash),
        None => client.get(&at(id)).await?["hash"].take(),
    };
    client.ask(Method::POST, &at(id), Some(json!({"act": act, "hash": hash, "why": why}))).await
}

async fn review(remote: &Remote, keep: Option<&str>, end: Option<&str>) -> anyhow::Result<()> {
    let client = remote.connect().await?;
    let Some(chosen) = keep.or(end) else {
        let due = client.get("/v1/access/requests?of=review").await?;
        // People who do not manage others review accesses only.
        let known = client.get("/v1/access/people").await.unwrap_or_default();
        let quarter_ago_ms = SystemClock::new().wall_ms().saturating_sub(identity::access::REVIEW_MS);
        let is_due = |person: &&Value| {
            person["reviewed_ms"].as_u64() <= Some(quarter_ago_ms) && person["direct_roles"] != json!([])
        };
        let direct: Vec<&Value> = known["people"].as_array().into_iter().flatten().filter(is_due).collect();
        let answer = json!({"accesses": due["accesses"], "people": direct});
        return print(remote, &answer, |answer| {
            format!(
                "{}\n\nRoles that accounts have of their own:\n{}",
                accesses(&answer["accesses"]),
                people(&answer["people"])
            )
        });
    };
    if let Ok(id) = chosen.parse() {
        let done = act_on(&client, id, if keep.is_some() { "keep" } else { "revoke" }, None, None).await?;
        return print(remote, &done, describe);
    }
    let change = json!({"keep_direct_roles": keep.is_some()});
    let done = client.ask(Method::PATCH, &format!("/v1/access/people/{}", encode(chosen)), Some(change)).await?;
    print(remote, &done, |done| people(&json!([done])))
}

async fn person(
    client: &Client,
    login: &str,
    superior: Option<&str>,
    attest: &[String],
    until_ms: Option<u64>,
) -> anyhow::Result<Value> {
    let mut attested = serde_json::Map::new();
    for one in attest {
        let (name, how) = one.split_once('=').with_context(|| format!("'{one}' is not NAME=HOW"))?;
        attested.insert(name.to_owned(), json!({"how": how, "until_ms": until_ms}));
    }
    if superior.is_none() && attested.is_empty() {
        bail!("say what to change: --superior or --attest");
    }
    let changes = json!({"superior": superior, "attested": attested});
    client.ask(Method::PATCH, &format!("/v1/access/people/{}", encode(login)), Some(changes)).await
}

/// Returns a role with its tables, such as `agent(contacts:name,city)`.
fn role(role: &Value) -> String {
    match role["tables"].as_array() {
        None => text(&role["role"]),
        Some(tables) => {
            format!("{}({})", text(&role["role"]), tables.iter().map(text).collect::<Vec<_>>().join(" "))
        }
    }
}

fn accesses(list: &Value) -> String {
    let row = |one: &Value| {
        [
            text(&one["id"]),
            text(&one["login"]),
            text(&one["group"]),
            text(&one["purpose"]),
            text(&one["stage"]),
            time(&one["until_ms"]),
            time(&one["used_ms"]),
            if one["unused"] == true { "unused: end it" } else { "" }.to_owned(),
        ]
    };
    show::table(["", "person", "group", "purpose", "stage", "until", "last used", "proposal"], rows(list, row))
        .to_string()
}

fn people(list: &Value) -> String {
    let row = |one: &Value| {
        let attested: Vec<&str> =
            one["attested"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
        [
            text(&one["login"]),
            text(&one["person"]),
            text(&one["superior"]),
            attested.join(", "),
            super::programs::roles(&one["direct_roles"]),
            time(&one["reviewed_ms"]),
        ]
    };
    show::table(["login", "person", "superior", "on record", "direct roles", "reviewed"], rows(list, row)).to_string()
}

fn describe(access: &Value) -> String {
    let roles: Vec<String> = access["roles"].as_array().into_iter().flatten().map(role).collect();
    let head = format!(
        "Access {}: {} ({}) to {} for {}, until {}\n  roles   {}\n  reason  {}\n  stage   {}\n  hash    {}\n",
        text(&access["id"]),
        show::plain(&text(&access["person"])),
        text(&access["login"]),
        text(&access["group"]),
        show::plain(&text(&access["purpose"])),
        time(&access["until_ms"]),
        roles.join(", "),
        show::plain(&text(&access["why"])),
        text(&access["stage"]),
        text(&access["hash"]),
    );
    let row = |step: &Value| {
        let by = step["by"].as_str().unwrap_or("the system").to_owned();
        [time(&step["at_ms"]), text(&step["act"]), by, text(&step["position"]), text(&step["why"])]
    };
    format!("{head}{}", show::table(["when", "act", "by", "as", "why"], rows(&access["steps"], row)))
}
