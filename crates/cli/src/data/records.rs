//! `holdfast records`: reads, writes, finds, imports and exports records.

use super::follow::FollowArgs;
use super::name::{TableName, warn_of_pattern};
use super::transfer::convert::parse_literal;
use super::transfer::export::ExportRecordsArgs;
use super::transfer::import::ImportRecordsArgs;
use crate::connection::{Client, Remote, Response, error_kind, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, comma_list, format_time, parse_pair, sanitise, text_if, to_text};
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
    Get(RecordArgs),
    /// Create a record, or replace all its fields.
    Put {
        #[command(flatten)]
        record: RecordArgs,
        /// The fields. Lists and maps are written in JSON.
        #[arg(required = true, value_name = "FIELD=VALUE", value_parser = parse_pair)]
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
        #[arg(required = true, value_name = "FIELD=VALUE", value_parser = parse_pair)]
        fields: Vec<(String, String)>,
    },
    /// Set some fields of a record, or add to its counters.
    Change(ChangeRecordArgs),
    /// Delete a record.
    Delete {
        #[command(flatten)]
        record: RecordArgs,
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
    Follow(FollowArgs),
    /// Write the rows of a file as records. Rows that do not fit the table are listed, and all others are written.
    Import(ImportRecordsArgs),
    /// Print the records of a table, or write them to a file, as they were at one moment.
    Export(ExportRecordsArgs),
}

#[derive(Args)]
pub struct RecordArgs {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
    /// The record's key.
    key: String,
}

#[derive(Args)]
pub struct ChangeRecordArgs {
    #[command(flatten)]
    record: RecordArgs,
    /// The fields to set. Lists and maps are written in JSON.
    #[arg(required_unless_present = "increment", value_name = "FIELD=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Add to a counter. Can be repeated.
    #[arg(long, value_name = "FIELD=AMOUNT", value_parser = parse_pair)]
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
        Command::Get(record) => remote.print(&client.get(&record.path()?).await?, |response: RecordView| {
            let fields =
                show::table(["field", "value"], response.fields.iter().map(|(name, value)| cells![name, value]));
            format!(
                "{}, ETag {}, updated {}\n{fields}",
                sanitise(&response.key),
                to_text(&response.etag),
                format_time(response.updated_ms)
            )
        }),
        Command::Put { record, fields, overwrite, etag, condition, literal_key } => {
            let table = client.read(&record.table.path()).await?;
            record.check_key(&table, literal_key)?;
            let body = json!(PutBody { fields: parse_fields(&table, fields)? });
            let put = async |etag| record.write(&client, Method::PUT, Some(&body), etag, condition.clone()).await;
            let mut written = put(etag.as_ref().map(|etag| quote_etag(etag))).await;
            // `If-Match: *` fails if the record does not exist, so it is sent only after the attempt to create it.
            if overwrite && written.as_ref().is_err_and(|error| error_kind(error) == Some(Kind::PreconditionRequired)) {
                written = put(Some("*".into())).await;
            }
            remote.print(&written.map_err(explain_precondition)?, |_: Value| {
                format!("{} is written.", sanitise(&record.key))
            })
        }
        Command::Insert { table, fields } => {
            let body = PutBody { fields: parse_fields(&client.read(&table.path()).await?, fields)? };
            let written = client.post(&format!("{}/records", table.path()), &body).await?;
            remote.print(&written, |written: Value| to_text(&written["key"]))
        }
        Command::Change(change) => change.run(remote, &client).await,
        Command::Delete { record, etag, condition, confirmation } => {
            confirmation.confirm_irreversible(&format!("Delete the record {} of {}", record.key, record.table))?;
            // Reports a missing record as such, not as a failed precondition.
            client.get(&record.path()?).await?;
            let etag = Some(etag.map_or("*".into(), |etag| quote_etag(&etag)));
            let deleted = record.write(&client, Method::DELETE, None, etag, condition).await;
            remote.print(&deleted.map_err(explain_precondition)?, |_: Value| {
                format!("{} is deleted.", sanitise(&record.key))
            })
        }
        Command::Find { table, filter, order, prefix, limit } => {
            warn_of_pattern(prefix.as_deref());
            let hint = filter.as_deref().and_then(filter_hint);
            let parameters = [("filter", filter), ("order", order), ("prefix", prefix)];
            let path = with_query(&format!("{}/records", table.path()), parameters);
            let response = client.get_pages(&path, limit, |page: RecordList| page.next_page_token).await?;
            if let Some(hint) = hint
                && response.parse::<RecordList>()?.records.is_empty()
            {
                eprintln!("holdfast: {hint}");
            }
            remote.print(&response, format_list)
        }
        Command::Follow(follow) => follow.run(&client).await,
        Command::Import(import) => import.run(&client.with_retries(), remote.json).await,
        Command::Export(export) => export.run(&client).await,
    }
}

/// Returns a hint for a filter that is valid, but seems to use the syntax of another query language.
fn filter_hint(filter: &str) -> Option<&'static str> {
    let compact = filter.replace(' ', "");
    let has = |parts: &[&str]| parts.iter().any(|part| compact.contains(part));
    let has_inner_star = filter.split('*').skip(1).any(|after| after.starts_with(char::is_alphanumeric));
    [
        (has(&["=[", ":["]), "brackets are part of a value: write `FIELD IN (a, b)`, or `FIELD:a` for a member"),
        (has(&["<null", ">null", "<=null", ">=null"]), "nothing is above or below null: write `FIELD != null`"),
        (has(&[":True", ":False"]), "members are compared as they are written in JSON: true and false"),
        (has_inner_star, "* stands for any text only at the end of a value"),
    ]
    .into_iter()
    .find_map(|(applies, advice)| applies.then_some(advice))
}

impl ChangeRecordArgs {
    async fn run(self, remote: &Remote, client: &Client) -> Result<()> {
        let Self { record, set, increment, create, etag, condition, literal_key } = self;
        let table: TableView = client.read(&record.table.path()).await?;
        record.check_key(&table, literal_key)?;
        let mut body = json!({"set": parse_fields(&table, set)?, "increment": parse_fields(&table, increment)?});
        // Nodes of earlier releases refuse these members.
        if create || condition.is_some() {
            body["create"] = create.into();
            body["if"] = json!(condition);
        }
        let etag = (!create).then(|| etag.map_or("*".into(), |etag| quote_etag(&etag)));
        let written = record.write(client, Method::PATCH, Some(&body), etag, None).await;
        remote
            .print(&written.map_err(explain_precondition)?, |_: Value| format!("{} is written.", sanitise(&record.key)))
    }
}

impl RecordArgs {
    /// Rejects a key that looks like `FIELD=VALUE` before it is sent: it may be personal data, and keys stay in the
    /// audit log even after an erasure. Scripts may really use such keys, so they get only a warning.
    fn check_key(&self, table: &TableView, is_literal: bool) -> Result<()> {
        let is_field =
            self.key.split_once('=').is_some_and(|(name, _)| table.fields.iter().any(|field| field.name == name));
        if is_field && !is_literal {
            let advice =
                "give one, or let `holdfast records insert` generate it; if this is the key, add --literal-key";
            let message = format!("the key seems to be missing before '{}': {advice}", sanitise(&self.key));
            anyhow::ensure!(!std::io::stdin().is_terminal(), message);
            eprintln!("holdfast: warning: {message}");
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
        client.send(method, &with_query(&self.path()?, [("if", condition)]), prepare).await
    }
}

fn quote_etag(etag: &str) -> String {
    format!("\"{}\"", etag.trim_matches('"'))
}

/// Rewrites the error of a failed precondition in terms of the command's options.
fn explain_precondition(error: anyhow::Error) -> anyhow::Error {
    match error_kind(&error) {
        Some(Kind::PreconditionRequired) => anyhow!("the record exists: replace it with --overwrite, or with --etag"),
        Some(Kind::PreconditionFailed) if format!("{error:#}").contains("ETag") => {
            anyhow!("the ETag does not match: the record has changed; read it again")
        }
        _ => error,
    }
}

/// Converts texts to the kinds of a table's fields.
fn parse_fields(table: &TableView, given: Vec<(String, String)>) -> Result<Fields> {
    let value = |(name, text): (String, String)| {
        let Some(field) = table.fields.iter().find(|field| field.name == name) else {
            bail!("the table has no field '{name}', only {}", comma_list(table.fields.iter().map(|field| &field.name)))
        };
        let value = parse_literal(field.kind, text).map_err(anyhow::Error::msg).with_context(|| name.clone())?;
        Ok((name, value))
    };
    let mut names = BTreeSet::new();
    if let Some((name, _)) = given.iter().find(|(name, _)| !names.insert(name.clone())) {
        bail!("the field '{name}' is given twice");
    }
    given.into_iter().map(value).collect()
}

fn format_list(response: RecordList) -> String {
    if response.records.is_empty() {
        return "No records.".into();
    }
    let names: BTreeSet<&str> =
        response.records.iter().flat_map(|record| record.fields.keys().map(String::as_str)).collect();
    let mut table = show::empty_table(["key"].into_iter().chain(names.iter().copied()));
    for record in &response.records {
        let values = names.iter().map(|name| to_text(&record.fields.get(*name)));
        table.add_row([record.key.clone()].into_iter().chain(values).map(|cell| sanitise(&cell)));
    }
    format!("{table}{}", text_if(response.next_page_token.is_some(), "\nThere may be more: raise --limit."))
}

#[cfg(test)]
mod tests {
    #[test]
    fn record_filter_in_unsupported_syntax_produces_hint() {
        for filter in [r#"tags:["vip"]"#, "name = [bob]", "secs > null", "tags:True", r#"name = "A*r""#] {
            assert!(super::filter_hint(filter).is_some(), "{filter}");
        }
        assert_eq!(super::filter_hint(r#"name = "A*" AND secs != null AND city = B* OR tags:true"#), None);
    }
}
