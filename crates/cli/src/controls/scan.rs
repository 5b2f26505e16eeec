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
    let wanted = BTreeSet::from_iter(values.iter().map(|value| comparable(value)));
    ensure!(wanted.iter().all(|value| value.chars().count() >= 2), "a value needs at least 2 letters or digits");
    let tenant = client.me().await?.user.tenant.context("only accounts of a tenant have data subjects")?;
    let TableList { tables, .. } = client.read(&format!("/v1/tenants/{tenant}/tables")).await?;
    let mut found = BTreeMap::<&String, BTreeSet<String>>::new();
    let mut skipped = Vec::new();
    for table in &tables {
        let mut records = client.retrying().cluster().table(&tenant, &table.name).find(Find::all());
        while let Some(next) = records.next().await.transpose() {
            let record = match next {
                Err(error) if matches!(error.kind(), Some(Kind::Forbidden | Kind::NotInstructed | Kind::NotFound)) => {
                    skipped.push(table.name.as_str());
                    break;
                }
                next => next.with_context(|| format!("the table {}", table.name))?,
            };
            if wanted.contains(&comparable(&record.key)) || record.fields.values().any(|value| has(value, &wanted)) {
                for field in &table.fields {
                    // The caller sees only references to visible targets, so a target that is not a table is a bucket.
                    let bucket = field.references.as_ref().filter(|to| tables.iter().all(|other| other.name != **to));
                    if let (Some(bucket), Some(Value::String(name))) = (bucket, record.fields.get(&field.name)) {
                        found.entry(bucket).or_default().insert(name.clone());
                    }
                }
                found.entry(&table.name).or_default().insert(record.key);
            }
        }
    }
    let names = found.iter().flat_map(|(table, keys)| keys.iter().map(move |key| format!("{table}/{key}")));
    remote.print(&Response(json!(found)), |_: Value| show::lines(names))?;
    ensure!(skipped.is_empty(), "the search is incomplete: you may not read {}", skipped.join(", "));
    Ok(())
}

fn has(value: &Value, wanted: &BTreeSet<String>) -> bool {
    match value {
        Value::String(text) => wanted.contains(&comparable(text)),
        Value::Number(number) => wanted.contains(&number.to_string()),
        Value::Array(items) => items.iter().any(|item| has(item, wanted)),
        Value::Object(members) => members.values().any(|member| has(member, wanted)),
        Value::Null | Value::Bool(_) => false,
    }
}

/// Removes case, spaces and punctuation. Mail addresses keep their punctuation, which tells people apart.
fn comparable(text: &str) -> String {
    let is_kept = |letter: &char| letter.is_alphanumeric() || text.contains('@') && !letter.is_whitespace();
    text.chars().filter(is_kept).flat_map(char::to_lowercase).collect()
}
