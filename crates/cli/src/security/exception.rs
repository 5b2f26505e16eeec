//! Writes an exception from an alert: a Sigma filter for the rules that raised it.

use crate::connection::{Client, Remote};
use crate::terminal::show::{sanitise, to_text};
use anyhow::{Context, bail, ensure};
use clap::Args;
use detection::EntityKind;
use detection::alert::fields_for_kind;
use holdfast_client::encode;
use node::settings::files::EXCEPTIONS_FOLDER;
use node::types::SettingsChange;
use serde_json::{Map, Value};
use siem::types::{AlertView, RuleDetail};
use std::collections::BTreeMap;

/// The kinds of entities that an exception can be for.
const ENTITY_KINDS: [(&str, EntityKind); 4] = [
    ("user", EntityKind::User),
    ("address", EntityKind::Address),
    ("host", EntityKind::Host),
    ("badge", EntityKind::Badge),
];

/// The arguments of `holdfast alerts exception`.
#[derive(Args)]
pub struct ExceptionArgs {
    /// The alert's id, or the beginning of it.
    pub id: String,
    /// The entities that raise no alert any more, such as user:backup,host:db-1. An event must match all of them. By
    /// default, the values that the alert is grouped by.
    #[arg(long = "entity", alias = "for", value_delimiter = ',')]
    entities: Vec<String>,
    /// The reason, for people who read the rules.
    #[arg(long, alias = "why")]
    reason: Option<String>,
    /// Add it to the stored settings, instead of printing it.
    #[arg(long, requires = "reason")]
    save: bool,
    /// Save it although it also counts for other rules that read the same events.
    #[arg(long, requires = "save")]
    shared: bool,
}

impl ExceptionArgs {
    pub async fn run(&self, remote: &Remote, client: &Client, alert: &AlertView) -> anyhow::Result<()> {
        let rule = client.read(&format!("/v1/detection/rules/{}", encode(&alert.rule))).await;
        let rule = rule.context("this node has not loaded the alert's rule")?;
        let entities = if self.entities.is_empty() { group_entities(alert) } else { parse_entities(&self.entities)? };
        ensure!(!entities.is_empty(), "the alert is not grouped: give --entity user:NAME or address:NAME");
        let text = filter_document(alert, &rule, &entities, self.reason.as_deref()) + "\n";
        if !rule.shares_events_with.is_empty() {
            let others = sanitise(&rule.shares_events_with.join(", "));
            eprintln!("These rules read the same events, so the exception counts for them too: {others}");
            ensure!(!self.save || self.shared, "nothing was changed: give --shared to save it for all of them");
        }
        if !self.save {
            print!("{text}");
            return Ok(());
        }
        // The same exception gets the same name, so the command can be repeated after an approval.
        let path = format!(
            "{}/exception-{}.yml",
            rule.pack_folder.as_deref().unwrap_or(EXCEPTIONS_FOLDER),
            &blake3::hash(text.as_bytes()).to_hex()[..12]
        );
        eprintln!("{path}:\n{text}");
        let files = [(path, text)].into();
        let reason = self.reason.clone().unwrap_or_default();
        crate::host::settings::store(
            remote,
            client,
            SettingsChange { files, reason, ..SettingsChange::default() },
            None,
        )
        .await
    }
}

/// An excepted entity: its name, and the fields and values that identify it. One matching field is enough.
type ExceptedEntity = (String, Vec<(String, Value)>);

/// Returns the values that the alert is grouped by, except shortened ones, which would match nothing.
fn group_entities(alert: &AlertView) -> Vec<ExceptedEntity> {
    let members = alert.group.as_object().into_iter().flatten();
    let complete = members.filter(|(_, value)| value.as_str().is_some_and(|value| !value.contains('\u{2026}')));
    complete.map(|(field, value)| (to_text(value), vec![(field.clone(), escape_wildcards(&to_text(value)))])).collect()
}

/// Returns the named entities. Each entity can be in several fields, because products use different field names.
fn parse_entities(entities: &[String]) -> anyhow::Result<Vec<ExceptedEntity>> {
    let parse_entity = |entity: &String| {
        let (kind, name) =
            entity.split_once(':').with_context(|| format!("'{entity}' is not KIND:NAME, such as user:ann"))?;
        let Some((_, kind)) = ENTITY_KINDS.iter().find(|(label, _)| *label == kind) else {
            bail!("'{kind}' is none of user, address, host and badge")
        };
        Ok((name.to_owned(), fields_for_kind(*kind).map(|field| (field.to_owned(), escape_wildcards(name))).collect()))
    };
    entities.iter().map(parse_entity).collect()
}

/// Escapes a value, because `*` and `?` are wildcards in rules.
fn escape_wildcards(value: &str) -> Value {
    value.chars().flat_map(|c| "\\*?".contains(c).then_some('\\').into_iter().chain([c])).collect::<String>().into()
}

/// Returns one filter for each log source of the rule. Values are written as JSON, which is valid YAML.
fn filter_document(alert: &AlertView, rule: &RuleDetail, entities: &[ExceptedEntity], reason: Option<&str>) -> String {
    // The ids of the single-event rules that the rule is made of, by their log source as JSON.
    let mut sources: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in &rule.made_of {
        let parts = [("product", &part.product), ("category", &part.category), ("service", &part.service)].into_iter();
        let source: Map<String, Value> =
            parts.filter_map(|(name, value)| Some((name.into(), value.clone()?.into()))).collect();
        sources.entry(Value::from(source).to_string()).or_default().push(part.rule.clone());
    }
    let names: Vec<&str> = entities.iter().map(|(name, _)| name.as_str()).collect();
    let title: String = format!("{}: not for {}", alert.title, names.join(", ")).chars().take(200).collect();
    let selection = |(number, (_, fields)): (usize, &ExceptedEntity)| {
        let alternatives =
            fields.iter().map(|(field, value)| Value::from(Map::from_iter([(field.clone(), value.clone())])));
        format!("  who{number}: {}\n", Value::from(alternatives.collect::<Vec<Value>>()))
    };
    let selections: String = entities.iter().enumerate().map(selection).collect();
    let filter = |(source, rules): (&String, &Vec<String>)| {
        format!(
            "title: {}\ndescription: {}\nlogsource: {source}\nfilter:\n  rules: {}\n{selections}  \
             condition: not all of who*",
            Value::from(sanitise(&title)),
            Value::from(sanitise(reason.unwrap_or("an exception"))),
            Value::from(rules.clone()),
        )
    };
    sources.iter().map(filter).collect::<Vec<_>>().join("\n---\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::rules::load_texts;
    use serde_json::json;

    #[test]
    fn alert_exception_is_valid_sigma_filter() {
        let rules = "title: Failed\nname: failed\nlogsource: {product: linux, service: sshd}\n\
                     detection: {s: {x: 1}, condition: s}\n---\ntitle: Often\nname: often\ncorrelation: {type: event_count, \
                     rules: [failed], group-by: [src_endpoint.ip], timespan: 5m, condition: {gte: 3}}\n";
        let alert = crate::sample::from_partial(
            json!({"title": "Often: \"quoted\"", "group": {"src_endpoint.ip": "10.0.0.*"}}),
        );
        let rule = crate::sample::from_partial(
            json!({"made_of": [{"rule": "failed", "product": "linux", "service": "sshd"}]}),
        );
        let explicit = parse_entities(&["user:back?up".into(), "host:db-1".into()]).unwrap();
        for entities in [group_entities(&alert), explicit] {
            let text = filter_document(&alert, &rule, &entities, Some("nightly\nbackup"));
            let files = vec![("a.yml".to_owned(), rules.to_owned()), ("b.yml".to_owned(), text.clone())];
            let (with, errors) = load_texts(files);
            assert!(errors.is_empty(), "{errors:?}\n{text}");
            let (without, _) = load_texts(vec![("a.yml".into(), rules.into())]);
            assert_ne!(with.fingerprint(), without.fingerprint(), "{text}");
        }
        assert!(parse_entities(&["ann".into()]).is_err() && parse_entities(&["node:x".into()]).is_err());
        assert_eq!(escape_wildcards("a*b?c\\"), json!("a\\*b\\?c\\\\"));
    }
}
