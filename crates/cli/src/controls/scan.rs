//! `holdfast subjects find --dry-run` without a request: reads the tables like any client, and so needs no other right.

use crate::connection::{Client, Remote, Response};
use crate::terminal::show;
use anyhow::{Context as _, Result, ensure};
use holdfast_client::{Find, Kind};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use store::types::TableList;

/// Lists the records whose key or a whole value is one of `values`, and the recordings that they refer to.
pub(super) async fn run(remote: &Remote, client: &Client, values: &BTreeSet<String>) -> Result<()> {
    let needles = BTreeSet::from_iter(values.iter().map(|value| normalise(value)));
    ensure!(needles.iter().all(|value| value.chars().count() >= 2), "a value needs at least 2 letters or digits");
    let tenant = client.me().await?.user.tenant.context("only accounts of a tenant have data subjects")?;
    let TableList { tables, .. } = client.read(&format!("/v1/tenants/{tenant}/tables")).await?;
    let mut matches = BTreeMap::<&String, BTreeSet<String>>::new();
    let mut skipped = Vec::new();
    for table in &tables {
        let mut records = client.with_retries().cluster().table(&tenant, &table.name).find(Find::all());
        while let Some(next) = records.next().await.transpose() {
            let record = match next {
                Err(error) if matches!(error.kind(), Some(Kind::Forbidden | Kind::NotInstructed | Kind::NotFound)) => {
                    skipped.push(table.name.as_str());
                    break;
                }
                next => next.with_context(|| format!("the table {}", table.name))?,
            };
            if needles.contains(&normalise(&record.key))
                || record.fields.values().any(|value| contains_value(value, &needles))
            {
                for field in &table.fields {
                    // The caller sees only references to visible targets, so a target that is not a table is a bucket.
                    let bucket =
                        field.references.as_ref().filter(|target| tables.iter().all(|other| other.name != **target));
                    if let (Some(bucket), Some(Value::String(name))) = (bucket, record.fields.get(&field.name)) {
                        matches.entry(bucket).or_default().insert(name.clone());
                    }
                }
                matches.entry(&table.name).or_default().insert(record.key);
            }
        }
    }
    let names = matches.iter().flat_map(|(table, keys)| keys.iter().map(move |key| format!("{table}/{key}")));
    remote.print(&Response(json!(matches)), |_: Value| show::join_lines(names))?;
    ensure!(skipped.is_empty(), "the search is incomplete: you may not read {}", skipped.join(", "));
    Ok(())
}

fn contains_value(value: &Value, needles: &BTreeSet<String>) -> bool {
    match value {
        Value::String(text) => needles.contains(&normalise(text)),
        Value::Number(number) => needles.contains(&number.to_string()),
        Value::Array(items) => items.iter().any(|item| contains_value(item, needles)),
        Value::Object(members) => members.values().any(|member| contains_value(member, needles)),
        Value::Null | Value::Bool(_) => false,
    }
}

/// Removes case, spaces and punctuation. Mail addresses keep their punctuation, which tells people apart.
fn normalise(text: &str) -> String {
    let is_kept = |c: &char| c.is_alphanumeric() || text.contains('@') && !c.is_whitespace();
    text.chars().filter(is_kept).flat_map(char::to_lowercase).collect()
}
