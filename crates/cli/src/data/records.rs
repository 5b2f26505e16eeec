//! `holdfast records`: reads, writes, finds, imports and exports records.

use super::follow::Follow;
use super::name::{TableName, warn_of_pattern};
use super::transfer::convert::literal;
use super::transfer::export::Export;
use super::transfer::import::Import;
use crate::connection::{Client, Remote, Response, kind, query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, list, pair, plain, text, time, when};
use anyhow::{Context as _, Result, anyhow, bail};
use api::types::{Fields, RecordList, RecordView};
use clap::{Args, Subcommand};
use holdfast_client::{Kind, Method, Request, encode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use store::types::{PutBody, TableView};

#[derive(Subcommand)]
#[command(after_help = "Examples:\n  \
    holdfast records put acme/contacts c-9 name=Barbara city=Boston\n  \
    holdfast records change acme/contacts c-9 --increment visits=1 --if 'city = \"Boston\"'\n  \
    holdfast records get acme/contacts c-9\n  \
    holdfast records find acme/contacts 'city = \"Boston\"'")]
pub enum Command {
    /// Print a record.
    Get(Record),
    /// Create a record, or replace all its fields.
    Put {
        #[command(flatten)]
        record: Record,
        /// The fields. Lists and maps are written in JSON.
        #[arg(required = true, value_name = "FIELD=VALUE", value_parser = pair)]
        fields: Vec<(String, String)>,
        /// Replace the record if it exists.
        #[arg(long)]
        overwrite: bool,
        /// Replace the record only if it has this ETag.
        #[arg(long, conflicts_with = "overwrite")]
        etag: Option<String>,
        /// Replace the record only if it matches this filter, such as 'state = "open"'.
        #[arg(long = "if", value_name = "FILTER", conflicts_with = "overwrite")]
        condition: Option<String>,
        /// Accept a key that looks like FIELD=VALUE.
        #[arg(long)]
        literal_key: bool,
    },
    /// Create a record, and print the key that it was given.
    Insert {
        /// The table.
        #[arg(value_name = "TENANT/TABLE")]
        table: TableName,
        /// The fields. Lists and maps are written in JSON.
        #[arg(required = true, value_name = "FIELD=VALUE", value_parser = pair)]
        fields: Vec<(String, String)>,
    },
    /// Set some fields of a record, or add to its counters.
    Change(Change),
    /// Delete a record.
    Delete {
        #[command(flatten)]
        record: Record,
        /// Delete it only if it has this ETag.
        #[arg(long)]
        etag: Option<String>,
        /// Delete it only if it matches this filter, such as 'state = "open"'.
        #[arg(long = "if", value_name = "FILTER")]
        condition: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List the records of a table, or those that match a filter.
    Find {
        /// The table.
        #[arg(value_name = "TENANT/TABLE")]
        table: TableName,
        /// A filter such as 'city IN (Basel, Bern) AND fold(name) = "an*"'. Its fields need an index.
        filter: Option<String>,
        /// The fields by which to sort, such as 'city,fold(name) desc', or 'key desc'.
        #[arg(long, value_name = "NAME,…")]
        order: Option<String>,
        /// Only records whose keys begin with this text.
        #[arg(long)]
        prefix: Option<String>,
        /// The maximum number of records.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Print the changes of a table from now on, one line of JSON for each, until interrupted.
    Follow(Follow),
    /// Write the rows of a file as records. Rows that do not fit the table are listed, and all others are written.
    Import(Import),
    /// Print the records of a table, or write them to a file, as they were at one moment.
    Export(Export),
}

#[derive(Args)]
pub struct Record {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// The record's key.
    key: String,
}

#[derive(Args)]
pub struct Change {
    #[command(flatten)]
    record: Record,
    /// The fields to set. Lists and maps are written in JSON.
    #[arg(required_unless_present = "increment", value_name = "FIELD=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Add to a counter. Can be repeated.
    #[arg(long, value_name = "FIELD=AMOUNT", value_parser = pair)]
    increment: Vec<(String, String)>,
    /// Create the record if it does not exist.
    #[arg(long)]
    create: bool,
    /// Change the record only if it has this ETag.
    #[arg(long, conflicts_with = "create")]
    etag: Option<String>,
    /// Change the record only if it matches this filter, such as 'state = "open"'.
    #[arg(long = "if", value_name = "FILTER")]
    condition: Option<String>,
    /// Accept a key that looks like FIELD=VALUE.
    #[arg(long)]
    literal_key: bool,
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    match command {
        Command::Get(record) => remote.print(&client.get(&record.path()?).await?, |found: RecordView| {
            let fields = show::table(["field", "value"], found.fields.iter().map(|(name, value)| cells![name, value]));
            format!("{}, ETag {}, updated {}\n{fields}", plain(&found.key), text(&found.etag), time(found.updated_ms))
        }),
        Command::Put { record, fields, overwrite, etag, condition, literal_key } => {
            let table = client.read(&record.table.path()).await?;
            record.check_key(&table, literal_key)?;
            let body = json!(PutBody { fields: values(&table, fields)? });
            let put = async |etag| record.write(&client, Method::PUT, Some(&body), etag, condition.clone()).await;
            let mut written = put(etag.as_ref().map(|etag| quoted(etag))).await;
            // `If-Match: *` fails if the record does not exist, so it is sent only after the attempt to create it.
            if overwrite && written.as_ref().is_err_and(|error| kind(error) == Some(Kind::PreconditionRequired)) {
                written = put(Some("*".into())).await;
            }
            remote.print(&written.map_err(explain)?, |_: Value| format!("{} is written.", plain(&record.key)))
        }
        Command::Insert { table, fields } => {
            let body = PutBody { fields: values(&client.read(&table.path()).await?, fields)? };
            let written = client.post(&format!("{}/records", table.path()), &body).await?;
            remote.print(&written, |written: Value| text(&written["key"]))
        }
        Command::Change(change) => change.run(remote, &client).await,
        Command::Delete { record, etag, condition, confirmation } => {
            confirmation.ask(&format!("Delete the record {} of {}", record.key, record.table))?;
            // Reports a missing record as such, not as a failed precondition.
            client.get(&record.path()?).await?;
            let etag = Some(etag.map_or("*".into(), |etag| quoted(&etag)));
            let deleted = record.write(&client, Method::DELETE, None, etag, condition).await;
            remote.print(&deleted.map_err(explain)?, |_: Value| format!("{} is deleted.", plain(&record.key)))
        }
        Command::Find { table, filter, order, prefix, limit } => {
            warn_of_pattern(prefix.as_deref());
            let hint = filter.as_deref().and_then(likely_slip);
            let parameters = [("filter", filter), ("order", order), ("prefix", prefix)];
            let path = query(&format!("{}/records", table.path()), parameters);
            let found = client.pages(&path, limit, |page: RecordList| page.next_page_token).await?;
            if let Some(hint) = hint
                && found.read::<RecordList>()?.records.is_empty()
            {
                eprintln!("holdfast: {hint}");
            }
            remote.print(&found, records)
        }
        Command::Follow(follow) => follow.run(&client).await,
        Command::Import(import) => import.run(&client.retrying(), remote.json).await,
        Command::Export(export) => export.run(&client).await,
    }
}

/// Returns a hint for a filter that is valid, but seems to use the syntax of another query language.
fn likely_slip(filter: &str) -> Option<&'static str> {
    let packed = filter.replace(' ', "");
    let has = |parts: &[&str]| parts.iter().any(|part| packed.contains(part));
    let has_inner_star = filter.split('*').skip(1).any(|after| after.starts_with(char::is_alphanumeric));
    [
        (has(&["=[", ":["]), "brackets are part of a value: write `FIELD IN (a, b)`, or `FIELD:a` for a member"),
        (has(&["<null", ">null", "<=null", ">=null"]), "nothing is above or below null: write `FIELD != null`"),
        (has(&[":True", ":False"]), "members are compared as they are written in JSON: true and false"),
        (has_inner_star, "* stands for any text only at the end of a value"),
    ]
    .into_iter()
    .find_map(|(is_found, advice)| is_found.then_some(advice))
}

impl Change {
    async fn run(self, remote: &Remote, client: &Client) -> Result<()> {
        let Self { record, set, increment, create, etag, condition, literal_key } = self;
        let table: TableView = client.read(&record.table.path()).await?;
        record.check_key(&table, literal_key)?;
        let mut body = json!({"set": values(&table, set)?, "increment": values(&table, increment)?});
        // Nodes of earlier releases refuse these members.
        if create || condition.is_some() {
            body["create"] = create.into();
            body["if"] = json!(condition);
        }
        let etag = (!create).then(|| etag.map_or("*".into(), |etag| quoted(&etag)));
        let written = record.write(client, Method::PATCH, Some(&body), etag, None).await;
        remote.print(&written.map_err(explain)?, |_: Value| format!("{} is written.", plain(&record.key)))
    }
}

impl Record {
    /// Rejects a key that looks like `FIELD=VALUE` before it is sent: it may be personal data, and keys stay in the
    /// audit log even after an erasure. Scripts may really use such keys, so they get only a warning.
    fn check_key(&self, table: &TableView, is_literal: bool) -> Result<()> {
        let is_field =
            self.key.split_once('=').is_some_and(|(name, _)| table.fields.iter().any(|one| one.name == name));
        if is_field && !is_literal {
            let advice =
                "give one, or let `holdfast records insert` generate it; if this is the key, add --literal-key";
            let doubt = format!("the key seems to be missing before '{}': {advice}", plain(&self.key));
            anyhow::ensure!(!std::io::stdin().is_terminal(), doubt);
            eprintln!("holdfast: warning: {doubt}");
        }
        Ok(())
    }

    fn path(&self) -> Result<String> {
        // A URL with such a key would name the table, or the list of its records.
        anyhow::ensure!(!["", ".", ".."].contains(&self.key.as_str()), "'{}' is not a valid key", self.key);
        Ok(format!("{}/records/{}", self.table.path(), encode(&self.key)))
    }

    async fn write(
        &self,
        client: &Client,
        method: Method,
        body: Option<&Value>,
        if_match: Option<String>,
        condition: Option<String>,
    ) -> Result<Response> {
        let prepare = |request: Request| {
            let request = body.iter().fold(request, |request, body| request.json(body));
            if_match.iter().fold(request, |request, etag| request.header("if-match", etag))
        };
        client.send(method, &query(&self.path()?, [("if", condition)]), prepare).await
    }
}

fn quoted(etag: &str) -> String {
    format!("\"{}\"", etag.trim_matches('"'))
}

/// Rewrites the error of a failed precondition in terms of the command's options.
fn explain(error: anyhow::Error) -> anyhow::Error {
    match kind(&error) {
        Some(Kind::PreconditionRequired) => anyhow!("the record exists: replace it with --overwrite, or with --etag"),
        Some(Kind::PreconditionFailed) if format!("{error:#}").contains("ETag") => {
            anyhow!("the ETag does not match: the record has changed; read it again")
        }
        _ => error,
    }
}

/// Converts texts to the kinds of a table's fields.
fn values(table: &TableView, given: Vec<(String, String)>) -> Result<Fields> {
    let value = |(name, text): (String, String)| {
        let Some(field) = table.fields.iter().find(|field| field.name == name) else {
            bail!("the table has no field '{name}', only {}", list(table.fields.iter().map(|field| &field.name)))
        };
        let value = literal(field.kind, text).map_err(anyhow::Error::msg).with_context(|| name.clone())?;
        Ok((name, value))
    };
    let mut names = BTreeSet::new();
    if let Some((name, _)) = given.iter().find(|(name, _)| !names.insert(name.clone())) {
        bail!("the field '{name}' is given twice");
    }
    given.into_iter().map(value).collect()
}

fn records(found: RecordList) -> String {
    if found.records.is_empty() {
        return "No records.".into();
    }
    let names: BTreeSet<&str> = found.records.iter().flat_map(|one| one.fields.keys().map(String::as_str)).collect();
    let mut table = show::frame(["key"].into_iter().chain(names.iter().copied()));
    for one in &found.records {
        let values = names.iter().map(|name| text(&one.fields.get(*name)));
        table.add_row([one.key.clone()].into_iter().chain(values).map(|cell| plain(&cell)));
    }
    format!("{table}{}", when(found.next_page_token.is_some(), "\nThere may be more: raise --limit."))
}

#[cfg(test)]
mod tests {
    #[test]
    fn filters_in_the_way_of_other_languages_get_advice() {
        for filter in [r#"tags:["vip"]"#, "name = [bob]", "secs > null", "tags:True", r#"name = "A*r""#] {
            assert!(super::likely_slip(filter).is_some(), "{filter}");
        }
        assert_eq!(super::likely_slip(r#"name = "A*" AND secs != null AND city = B* OR tags:true"#), None);
    }
}
