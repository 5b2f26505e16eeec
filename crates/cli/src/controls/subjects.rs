//! `holdfast subjects`: the requests of data subjects, from their arrival to the answer.

use crate::connection::{Client, Remote, Response};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, left, time};
use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use controls::types::{NewSubjectRequest, SubjectAct, SubjectRequest, SubjectRequestList, SubjectRight, SubjectStep};
use holdfast_client::{Error, Find, Kind, encode};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use store::types::TableList;

const PATH: &str = "/v1/subject-requests";
/// The shortest value that is searched for. Shorter ones match other people.
const VALUE_CHARACTERS_MIN: usize = 3;

type Keys = BTreeMap<String, BTreeSet<String>>;

#[derive(Subcommand)]
#[command(after_help = "Example:\n  \
    holdfast subjects open ticket-4711 --right erasure --owner dana\n  \
    holdfast subjects find ticket-4711 ann@example.com '+41 44 555 01 02'\n  \
    holdfast subjects erase ticket-4711\n  \
    holdfast subjects close ticket-4711 --answer 'confirmed by mail'")]
pub enum Command {
    /// Register a request. Its deadline is one month after its arrival.
    Open {
        /// A reference that does not name the person, such as ticket-4711.
        id: String,
        /// The right: access, rectification, erasure, restriction or portability.
        #[arg(long, value_parser = show::word::<SubjectRight>)]
        right: SubjectRight,
        /// The day of its arrival, such as 2027-01-31. Default: today.
        #[arg(long, value_name = "DATE")]
        received: Option<jiff::civil::Date>,
        /// The login of the person who finds and exports the records. Default: your own.
        #[arg(long, value_name = "LOGIN")]
        owner: Option<String>,
    },
    /// List the requests with their deadlines and steps.
    List,
    /// Read all tables that you may read, and add the records in which a key or a value is one of these, with the
    /// recordings that they refer to, and those that have one as their subject.
    Find {
        /// The reference.
        id: String,
        /// Mail addresses, telephone numbers, names. Case, spaces and punctuation do not count.
        #[arg(required = true)]
        values: Vec<String>,
        /// Only list the records.
        #[arg(long)]
        dry_run: bool,
    },
    /// Add records by their keys, and recordings by their names.
    Add {
        /// The reference.
        id: String,
        /// The records, such as contacts/c-9.
        #[arg(value_name = "TABLE/KEY", required = true)]
        records: Vec<String>,
    },
    /// Print the person's records as JSON.
    Export {
        /// The reference.
        id: String,
    },
    /// Hide the person's records from all reads, and refuse writes to them.
    Restrict {
        /// The reference.
        id: String,
    },
    /// List the accounts that have read the person's records and recordings, in all regions.
    Readers {
        /// The reference.
        id: String,
    },
    /// End a restriction.
    Lift {
        /// The reference.
        id: String,
    },
    /// Erase the person's records in all regions.
    Erase {
        /// The reference.
        id: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Note the answer, and close the request.
    Close {
        /// The reference.
        id: String,
        /// The way in which the person was answered.
        #[arg(long)]
        answer: String,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = &remote.connect().await?;
    let plain = |step| SubjectAct { step, records: Keys::new(), subjects: BTreeSet::new(), text: None };
    let mut skipped = Vec::new();
    let (id, act) = match command {
        Command::List => return remote.print(&client.get(PATH).await?, |all: SubjectRequestList| list(&all.requests)),
        Command::Open { id, right, received, owner } => {
            let received_ms = received.map(|day| show::parse_time(&format!("{day}T00:00:00Z"))).transpose()?;
            let opened = client.post(PATH, &NewSubjectRequest { id, right, received_ms, owner }).await?;
            return remote.print(&opened, |request| list(&[request]));
        }
        Command::Find { id, values, dry_run } => {
            let records = find(client, &values, &mut skipped).await?;
            let names = records.iter().flat_map(|(table, keys)| keys.iter().map(move |key| format!("{table}/{key}")));
            let names = show::lines(names);
            if dry_run {
                remote.print(&Response(serde_json::json!(records)), |_: Value| names)?;
                return ensure_complete(&skipped);
            }
            eprintln!("{names}");
            let subjects = if has_buckets(client).await? { BTreeSet::from_iter(values) } else { BTreeSet::new() };
            (id, SubjectAct { records, subjects, ..plain(SubjectStep::Add) })
        }
        Command::Add { id, records } => {
            let mut act = plain(SubjectStep::Add);
            for record in &records {
                let (table, key) = record.split_once('/').with_context(|| format!("'{record}' is not TABLE/KEY"))?;
                act.records.entry(table.into()).or_default().insert(key.into());
            }
            (id, act)
        }
        Command::Export { id } => (id, plain(SubjectStep::Export)),
        Command::Restrict { id } => (id, plain(SubjectStep::Restrict)),
        Command::Readers { id } => return super::readers::run(remote, client, &id).await,
        Command::Lift { id } => (id, plain(SubjectStep::Lift)),
        Command::Erase { id, confirmation } => {
            confirmation.ask(&format!("Erase the records of the request {id} in all regions"))?;
            (id, plain(SubjectStep::Erase))
        }
        Command::Close { id, answer } => (id, SubjectAct { text: Some(answer), ..plain(SubjectStep::Close) }),
    };
    let response = client.post(&format!("{PATH}/{}", encode(&id)), &act).await?;
    if act.step == SubjectStep::Export {
        println!("{:#}", response.0["exported"]);
        return Ok(());
    }
    remote.print(&response, |request| list(&[request]))?;
    ensure_complete(&skipped)
}

fn ensure_complete(skipped: &[String]) -> Result<()> {
    ensure!(
        skipped.is_empty(),
        "the search is incomplete: repeat it once you may read {}, or use `holdfast subjects add`",
        skipped.join(", ")
    );
    Ok(())
}

/// Returns whether the session sees a bucket. Earlier releases have none, and refuse a search by subject.
async fn has_buckets(client: &Client) -> Result<bool> {
    let tenant = client.me().await?.user.tenant.unwrap_or_default();
    let found: Option<Value> = client.find(&format!("/v1/tenants/{tenant}/buckets")).await?;
    Ok(found.is_some_and(|found| found["buckets"].as_array().is_some_and(|all| !all.is_empty())))
}

/// Returns whether an error only keeps the session from one table.
fn is_denied(error: &Error) -> bool {
    matches!(error.kind(), Some(Kind::Forbidden | Kind::NotInstructed | Kind::NotFound))
}

/// Reads every table, because a person's data is also in fields without an index. Those that the session may not read
/// to their end are added to `skipped`.
async fn find(client: &Client, values: &[String], skipped: &mut Vec<String>) -> Result<Keys> {
    let wanted: BTreeSet<String> = values.iter().map(|value| comparable(value)).collect();
    let is_long = |value: &String| value.chars().count() >= VALUE_CHARACTERS_MIN;
    ensure!(wanted.iter().all(is_long), "a value needs at least {VALUE_CHARACTERS_MIN} letters or digits");
    let tenant = client.me().await?.user.tenant.context("only accounts of a tenant have data subjects")?;
    let TableList { tables, .. } = client.read(&format!("/v1/tenants/{tenant}/tables")).await?;
    let mut found = Keys::new();
    for table in &tables {
        let mut records = client.retrying().cluster().table(&tenant, &table.name).find(Find::all());
        loop {
            let record = match records.next().await {
                Ok(Some(record)) => record,
                Ok(None) => break,
                Err(error) if is_denied(&error) => {
                    eprintln!("Skipped the table {}: {error}", table.name);
                    skipped.push(table.name.clone());
                    break;
                }
                Err(error) => return Err(error).with_context(|| format!("the table {}", table.name)),
            };
            if wanted.contains(&comparable(&record.key)) || record.fields.values().any(|value| has(value, &wanted)) {
                for field in &table.fields {
                    // A reference is shown only to those who see its target, so one to no listed table is to a bucket.
                    let bucket = field.references.as_ref().filter(|to| tables.iter().all(|other| other.name != **to));
                    if let (Some(bucket), Some(Value::String(name))) = (bucket, record.fields.get(&field.name)) {
                        found.entry(bucket.clone()).or_default().insert(name.clone());
                    }
                }
                found.entry(table.name.clone()).or_default().insert(record.key);
            }
        }
    }
    let searched = tables.iter().map(|one| &one.name).filter(|name| !skipped.contains(*name));
    eprintln!("Searched the tables and fields that you may read: {}", show::list(searched));
    Ok(found)
}

/// Returns whether a value, or one inside it, is among the wanted ones.
fn has(value: &Value, wanted: &BTreeSet<String>) -> bool {
    match value {
        Value::String(text) => wanted.contains(&comparable(text)),
        Value::Number(number) => wanted.contains(&number.to_string()),
        Value::Array(items) => items.iter().any(|item| has(item, wanted)),
        Value::Object(members) => members.values().any(|member| has(member, wanted)),
        Value::Null | Value::Bool(_) => false,
    }
}

/// Returns a value without case and spaces. Mail addresses keep their punctuation, which tells people apart.
fn comparable(text: &str) -> String {
    let is_kept = |letter: &char| letter.is_alphanumeric() || text.contains('@') && !letter.is_whitespace();
    text.chars().filter(is_kept).flat_map(char::to_lowercase).collect()
}

fn list(requests: &[SubjectRequest]) -> String {
    let row = |one: &SubjectRequest| {
        let state = one.closed_ms.map_or_else(|| left(one.due_ms, show::now_ms()), |ms| format!("closed {}", time(ms)));
        cells![one.id, one.right, one.owner, time(one.due_ms), state, one.restricted, one.steps.join("; ")]
    };
    let header = ["request", "right", "owner", "deadline", "", "restricted", "steps"];
    show::table_or("No requests.", header, requests.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_forbidden_table_is_skipped_and_makes_the_search_incomplete() {
        let refused = |kind| Error::Refused(Box::new(holdfast_client::Problem { kind, ..Default::default() }));
        let kinds = [Kind::Forbidden, Kind::NotInstructed, Kind::SessionExpired];
        assert_eq!(kinds.map(|kind| is_denied(&refused(kind))), [true, true, false]);
        assert!(ensure_complete(&[]).is_ok());
        let message = ensure_complete(&["calls".to_owned()]).unwrap_err().to_string();
        assert!(message.contains("incomplete") && message.contains("calls"), "{message}");
    }

    #[test]
    fn a_person_is_found_however_the_value_was_typed_and_nobody_else() {
        let wanted = ["+41 44 555 01 02", "Ann.Lee@example.com"].map(comparable).into();
        for value in [json!("+41(44)555-0102"), json!(41_445_550_102_u64), json!({"to": [" ann.lee@EXAMPLE.com"]})] {
            assert!(has(&value, &wanted), "{value}");
        }
        assert!(!has(&json!(["annlee@example.com", "+41 44 555 01 021"]), &wanted));
    }
}
