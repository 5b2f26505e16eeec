//! `holdfast tables`: tables, their fields and their indexes.

use super::name::TableName;
use crate::connection::{Client, Remote, Response, with_query};
use crate::terminal::prompt::Confirmation;
use crate::terminal::show::{self, cells, comma_list, format_time, parse_enum, parse_pair, text_if, to_text};
use anyhow::{Context as _, Result, bail, ensure};
use api::types::Duplicate;
use clap::{Args, Subcommand};
use holdfast_client::{Method, encode};
use model::column::ColumnName;
use serde_json::json;
use std::time::Duration;
use store::types::{DuplicateList, FieldSpec, NewCopy, NewTable, TableChanges, TableCheck, TableList, TableView};

/// The interval between requests for the progress of a copy.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Subcommand)]
#[command(
    after_help = "A FIELD is NAME:KIND, followed by :required or by a merge rule (:counter, :max, :min) if needed.\n\
    The kinds are text, int, float, decimal, bool, time, date, bytes, list and map.\n\
    For other constraints, give the field as a JSON object of the API.\n\
    In an index, fold(NAME) ignores case and accents, each(NAME) has the members of a list, words(NAME) the words of\n\
    a text, and 'NAME desc' the largest values first.\n\nExamples:\n  \
    holdfast tables create acme/contacts --field name:text:required --field visits:int:counter --index name\n  \
    holdfast tables change acme/contacts --add-field '{\"name\":\"age\",\"kind\":\"int\",\"minimum\":0}'\n  \
    holdfast tables change acme/contacts --add-index 'fold(name),visits desc' --add-index 'words(name)'\n  \
    holdfast tables copy acme/contacts contacts-before"
)]
pub enum Command {
    /// List the tables of a tenant.
    List {
        /// The tenant. Default: your own.
        tenant: Option<String>,
    },
    /// Show the fields, indexes and settings of a table.
    Show(TableArg),
    /// Create a table.
    Create(CreateTableArgs),
    /// Change the fields, indexes and settings of a table. Either all changes are made, or none. Records that are in
    /// the way of new constraints are listed, and prevent the change.
    Change(ChangeTableArgs),
    /// Drop a table. It can be restored until the retention of dropped tables ends.
    Delete(TableArg),
    /// Restore the table or bucket of this name that was dropped last.
    Restore {
        #[command(flatten)]
        target: TableArg,
        /// Restore an earlier one, by its `dropped_ms` in `holdfast tables list --json`.
        #[arg(long, value_name = "MILLISECONDS")]
        dropped_ms: Option<u64>,
    },
    /// Copy a table as it is now, with its fields, indexes and records. Writes can continue meanwhile.
    Copy {
        #[command(flatten)]
        target: TableArg,
        /// The new table, in the same tenant.
        #[arg(value_name = "[TENANT/]COPY")]
        name: String,
    },
    /// Exchange the names of two tables, such as a live and a restored one. Grants, references and retention stay with
    /// the name. Running it again undoes it.
    Swap {
        #[command(flatten)]
        target: TableArg,
        /// The table that replaces it, in the same tenant.
        #[arg(value_name = "[TENANT/]OTHER")]
        other: String,
    },
    /// List records with equal values, which a unique index would reject. The fields need an index.
    Duplicates {
        #[command(flatten)]
        target: TableArg,
        /// The fields to compare; fold(NAME) ignores case and accents.
        #[arg(required = true)]
        fields: Vec<String>,
    },
}

#[derive(Args)]
pub struct TableArg {
    /// The table.
    #[arg(value_name = "TENANT/TABLE")]
    table: TableName,
}

#[derive(Args)]
pub struct CreateTableArgs {
    #[command(flatten)]
    target: TableArg,
    /// A field, such as city:text; `holdfast tables --help` has the syntax. Can be repeated.
    #[arg(long, required = true, value_parser = parse_field)]
    field: Vec<FieldSpec>,
    /// An index on these fields. Can be repeated.
    #[arg(long, value_name = "NAME,…")]
    index: Vec<String>,
    /// A unique index on these fields. Can be repeated.
    #[arg(long, value_name = "NAME,…")]
    unique_index: Vec<String>,
    /// Order all writes in the tenant's home region, instead of merging them.
    #[arg(long)]
    strong: bool,
    /// Keep earlier versions of records for this long.
    #[arg(long, value_name = "DAYS", default_value_t = 0)]
    history_days: u16,
    /// Let a session's reads by key share entries of the audit log.
    #[arg(long)]
    combine_reads: bool,
    /// Delete each record at the time in this field.
    #[arg(long, value_name = "NAME")]
    expires_at: Option<String>,
}

#[derive(Args)]
pub struct ChangeTableArgs {
    #[command(flatten)]
    target: TableArg,
    /// Add a field, such as city:text; `holdfast tables --help` has the syntax.
    #[arg(long, value_name = "FIELD", value_parser = parse_field)]
    add_field: Vec<FieldSpec>,
    /// Replace the definition of a field. Constraints that it does not name are removed.
    #[arg(long, value_name = "FIELD", value_parser = parse_field)]
    change_field: Vec<FieldSpec>,
    /// Rename a field.
    #[arg(long, value_name = "OLD=NEW", value_parser = parse_pair)]
    rename_field: Vec<(String, String)>,
    /// Delete a field. Its values can never be read again.
    #[arg(long, value_name = "NAME")]
    delete_field: Vec<String>,
    /// Add an index. It is built in the background.
    #[arg(long, value_name = "NAME,…")]
    add_index: Vec<String>,
    /// Add a unique index.
    #[arg(long, value_name = "NAME,…")]
    add_unique_index: Vec<String>,
    /// Delete an index.
    #[arg(long, value_name = "NAME,…")]
    delete_index: Vec<String>,
    /// Order all writes in the tenant's home region, instead of merging them.
    #[arg(long)]
    strong: Option<bool>,
    /// Keep earlier versions of records for this long.
    #[arg(long, value_name = "DAYS")]
    history_days: Option<u16>,
    /// Let a session's reads by key share entries of the audit log.
    #[arg(long)]
    combine_reads: Option<bool>,
    /// Delete each record at the time in this field; '' ends that.
    #[arg(long, value_name = "NAME")]
    expires_at: Option<String>,
    /// Change nothing, and list the records that are in the way.
    #[arg(long)]
    dry_run: bool,
    /// Make the change although records may be in its way.
    #[arg(long, conflicts_with = "dry_run")]
    no_check: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Parses `visits:int:counter`, or a field in JSON.
fn parse_field(text: &str) -> Result<FieldSpec> {
    if text.starts_with('{') {
        return Ok(serde_json::from_str(text)?);
    }
    let mut parts = text.split(':');
    let (name, kind) = parts.next().zip(parts.next()).context("expected NAME:KIND, such as city:text")?;
    let mut field = FieldSpec { name: name.to_owned(), kind: parse_enum(kind)?, ..FieldSpec::default() };
    for part in parts {
        match part {
            "required" => field.required = true,
            merge => field.merge = parse_enum(merge)?,
        }
    }
    Ok(field)
}

fn parse_indexes(specs: &[String]) -> Vec<Vec<String>> {
    specs.iter().map(|fields| fields.split(',').map(str::to_owned).collect()).collect()
}

/// Returns the name of another table of the same tenant, which may be given without the tenant.
fn sibling_table(table: &TableName, name: &str) -> Result<TableName> {
    let other: TableName = if name.contains('/') { name.parse() } else { format!("{}/{name}", table.tenant).parse() }?;
    ensure!(other.tenant == table.tenant, "{other} and {table} must belong to the same tenant");
    Ok(other)
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    let response = match command {
        Command::List { tenant } => {
            let tenant = if tenant.is_some() { tenant } else { client.me().await?.user.tenant };
            let tenant = tenant.context("your account belongs to no tenant: name one")?;
            let listing = client.get(&format!("/v1/tenants/{}/tables", encode(&tenant))).await?;
            return remote.print(&listing, |listing| format_list(&tenant, &listing));
        }
        Command::Show(TableArg { table }) => client.get(&table.path()).await?,
        Command::Create(CreateTableArgs {
            target: TableArg { table },
            field,
            index,
            unique_index,
            strong,
            history_days,
            combine_reads,
            expires_at,
        }) => {
            let unique_indexes = parse_indexes(&unique_index);
            let indexes = parse_indexes(&index);
            let fields = field;
            let name = table.table;
            let new = NewTable {
                name,
                fields,
                indexes,
                unique_indexes,
                strong,
                history_days,
                combine_reads,
                expires_at,
                restored_from: None,
            };
            client.post(&format!("/v1/tenants/{}/tables", table.tenant), &new).await?
        }
        Command::Change(change) if change.dry_run => {
            let listing = change.send(&client).await?;
            return remote.print(&listing, |table: TableView| format_dry_run(&table.check.unwrap_or_default()));
        }
        Command::Change(change) => change.send(&client).await?,
        Command::Delete(TableArg { table }) => {
            let dropped = client.delete(&table.path()).await?;
            return remote.print(&dropped, |()| format!("{table} is dropped; `holdfast tables restore` undoes it."));
        }
        Command::Restore { target: TableArg { table }, dropped_ms } => {
            let time = [("dropped_ms", dropped_ms.map(|time_ms| time_ms.to_string()))];
            client.post_empty(&with_query(&format!("{}/restore", table.path()), time)).await?
        }
        Command::Copy { target: TableArg { table }, name } => {
            return copy(remote, &client, &table, &sibling_table(&table, &name)?).await;
        }
        Command::Swap { target: TableArg { table }, other } => {
            let other = sibling_table(&table, &other)?;
            let changes = TableChanges { swap_with: Some(other.table.clone()), ..TableChanges::default() };
            let response = client.patch(&table.path(), &changes).await?;
            if let Ok(TableView { expires_at: Some(field), .. }) = client.read(&other.path()).await
                && response.parse::<TableView>()?.expires_at.is_none()
            {
                let advice = format!("`holdfast tables change {table} --expires-at {field}`");
                eprintln!("holdfast: warning: the records of {table} no longer expire: {advice} sets that again");
            }
            return remote.print(&response, |swapped: TableView| {
                let pending = swapped.pending_regions.iter();
                let pending = pending
                    .map(|region| format!("\n{region} has not confirmed it, and may still write to the former table."));
                format!("{table} and {other} are swapped.{}", pending.collect::<String>())
            });
        }
        Command::Duplicates { target: TableArg { table }, fields } => {
            let path = with_query(&format!("{}/duplicates", table.path()), [("fields", Some(fields.join(",")))]);
            let listing = client.get_pages(&path, usize::MAX, |page: DuplicateList| page.next).await?;
            return remote.print(&listing, |listing| format_duplicates(&listing, &fields));
        }
    };
    remote.print(&response, describe)
}

impl ChangeTableArgs {
    async fn send(self, client: &Client) -> Result<Response> {
        let table = &self.target.table;
        if !self.delete_field.is_empty() && !self.dry_run {
            self.confirmation.confirm_irreversible(&format!(
                "Delete {} of {table} with all values",
                comma_list(&self.delete_field)
            ))?;
        }
        let mut etag = None;
        if !self.change_field.is_empty() {
            let current: TableView = client.read(&table.path()).await?;
            let lost =
                comma_list(self.change_field.iter().flat_map(|field| lost_rules(&current, &self.rename_field, field)));
            if !lost.is_empty() {
                eprintln!("holdfast: warning: --change-field replaces a whole field, and so removes {lost}");
                if !self.dry_run {
                    self.confirmation.confirm("Remove that?")?;
                }
            }
            etag = Some(current.etag);
        }
        let changes = TableChanges {
            add_fields: self.add_field,
            change_fields: self.change_field,
            rename_fields: self.rename_field.into_iter().collect(),
            retire_fields: self.delete_field,
            add_indexes: parse_indexes(&self.add_index),
            add_unique_indexes: parse_indexes(&self.add_unique_index),
            drop_indexes: parse_indexes(&self.delete_index),
            strong: self.strong,
            history_days: self.history_days,
            combine_reads: self.combine_reads,
            expires_at: self.expires_at,
            swap_with: None,
        };
        ensure!(changes != TableChanges::default(), "no change is given: see `holdfast tables change --help`");
        let mode = if self.dry_run { "dry_run=true".to_owned() } else { format!("check={}", !self.no_check) };
        let result =
            client.send_if_match(Method::PATCH, &format!("{}?{mode}", table.path()), &changes, etag.as_deref()).await;
        match result.as_ref().err().map(|error| format!("{error:#}")) {
            // A node of an earlier release rejects the parameter, and has changed nothing.
            Some(error) if error.contains("takes no query parameters") => {
                ensure!(!self.dry_run, "a dry run needs a node of this version");
                client.patch(&table.path(), &changes).await
            }
            Some(error) if error.contains("check=false") => {
                bail!("{}", show::join_lines(error.replace("check=false", "--no-check").split("; ")))
            }
            _ => result,
        }
    }
}

/// Returns the rules that a field has and its new definition lacks, such as `amount.minimum`.
fn lost_rules(table: &TableView, renamed: &[(String, String)], new: &FieldSpec) -> Vec<String> {
    let name = renamed.iter().find(|(_, to)| *to == new.name).map_or(&new.name, |(from, _)| from);
    let old = json!(table.fields.iter().find(|field| field.name == *name));
    let rules = json!(new);
    let is_lost = |(rule, value): &(&String, &serde_json::Value)| match rule.as_str() {
        "merge" => **value != "lww" && rules["merge"] == "lww",
        _ => rules[rule].is_null(),
    };
    old.as_object()
        .into_iter()
        .flatten()
        .filter(is_lost)
        .map(|(rule, value)| format!("{name}.{rule}={}", to_text(value)))
        .collect()
}

fn format_dry_run(check: &TableCheck) -> String {
    let rows = check
        .obstacles
        .iter()
        .map(|obstacle| cells![obstacle.key, obstacle.fields.join(", "), obstacle.reason, obstacle.same_as]);
    format!(
        "Nothing was changed. {} of {} checked records are in the way.{}{}{}",
        check.count,
        check.checked,
        text_if(!check.complete, " The table is too large to check the others."),
        format_unchecked(check),
        show::section("In the way", ["record", "fields", "reason", "same as"], rows),
    )
}

fn format_unchecked(check: &TableCheck) -> String {
    match check.unchecked.is_empty() {
        true => String::new(),
        false => format!("\nNot checked, because you cannot read their values here: {}.", comma_list(&check.unchecked)),
    }
}

/// Starts a copy, and waits for it: the new table is in the list of tables only once it is complete.
async fn copy(remote: &Remote, client: &Client, from: &TableName, to: &TableName) -> Result<()> {
    client.post(&format!("{}/copy", from.path()), &NewCopy { name: to.table.clone() }).await?;
    let client = client.with_retries();
    let path = format!("/v1/tenants/{}/tables", to.tenant);
    let mut was_copying = false;
    loop {
        let listing = client.read::<TableList>(&path).await?;
        if listing.tables.iter().any(|table| table.name == to.table) {
            break;
        }
        let is_copying = listing.copying.iter().any(|table| table.name == to.table);
        anyhow::ensure!(is_copying || !was_copying, "the copy {to} was dropped or renamed meanwhile");
        was_copying = is_copying;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    remote.print(&client.get(&to.path()).await?, |_: TableView| format!("{to} has all records of {from}."))
}

fn format_list(tenant: &str, listing: &TableList) -> String {
    let live = listing
        .tables
        .iter()
        .map(|table| (&table.name, comma_list(table.fields.iter().map(|field| &field.name)), String::new()));
    let copying = listing.copying.iter().map(|table| (&table.name, String::new(), "being copied".to_owned()));
    let dropped = listing.dropped.iter().map(|table| {
        let kind = if table.bucket { "bucket, " } else { "" };
        (&table.name, String::new(), format!("{kind}dropped {}", format_time(table.dropped_ms)))
    });
    let rows =
        live.chain(copying).chain(dropped).map(|(name, fields, state)| [format!("{tenant}/{name}"), fields, state]);
    show::table_or("No tables.", ["table", "fields", "state"], rows)
}

fn describe(table: TableView) -> String {
    let TableView { name, version, strong, history_days, combine_reads, .. } = &table;
    let fields = table.fields.iter().map(|field| {
        let spec = json!(field);
        let constraints = spec
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| !["name", "kind", "merge"].contains(&name.as_str()));
        cells![
            field.name,
            field.kind,
            field.merge,
            comma_list(constraints.map(|(name, value)| format!("{name}={}", to_text(value))))
        ]
    });
    let indexes = table
        .indexes
        .iter()
        .map(|index| cells![index.fields.join(","), index.unique, if index.ready { "ready" } else { "building" }]);
    format!(
        "{name}, version {version}{}{}, history of {history_days} days{}\n{}{}{}{}",
        text_if(*strong, ", strong"),
        text_if(*combine_reads, ", reads combined"),
        table.expires_at.as_ref().map(|field| format!(", records expire at {field}")).unwrap_or_default(),
        show::table(["field", "kind", "merge", "constraints"], fields),
        show::section("Indexes", ["fields", "unique", "state"], indexes),
        show::section("Not confirmed yet", ["region"], table.pending_regions.iter().map(|region| cells![region])),
        table.check.as_ref().map(format_unchecked).unwrap_or_default(),
    )
}

fn format_duplicates(listing: &DuplicateList, fields: &[String]) -> String {
    let row = |duplicate: &Duplicate| {
        let values = comma_list(fields.iter().map(|field| duplicate.fields.get(ColumnName::parse(field).field)));
        [values, duplicate.keys.join(", ") + text_if(duplicate.more, ", and more")]
    };
    let header = [&fields.join(", "), "records"];
    show::table_or("No two records have the same values.", header, listing.duplicates.iter().map(row))
}
