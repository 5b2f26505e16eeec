//! Rule files: YAML documents, each of which is a rule on single events, a filter of rules, or a correlation.

use super::budget::{Budget, FILE_COST_BYTES_MAX};
use super::effect::{Effect, ParseContext, Taxonomy};
use super::error::{Reason, RuleError};
use super::keys::{Failure, at, header, missing, wrong};
use super::matcher::Selection;
use super::pipeline::Pipeline;
use super::rule::{Body, Extra, ExtraKind, Filter, FilterTarget, Rule};
use super::selection::{mapping, selections};
use super::view::FieldNames;
use super::yaml::{self, canonical, log_source, strings};
use super::{Correlation, FILE_SIZE_BYTES_MAX, LogSourceFilter, condition, correlate, scan};
use crate::id::{IdHasher, SemanticHash};
use serde_yaml_ng::{Mapping, Value};
use std::sync::Arc;

/// A document of a rule file.
#[derive(Clone, Debug)]
pub enum Document {
    Rule(Rule),
    Correlation(Correlation),
    /// A condition added to other rules.
    Filter(Filter),
}

/// Parses a rule file. Returns its valid documents and the errors of the others.
pub fn parse(file: &Arc<str>, text: &str, names: &mut FieldNames) -> (Vec<Document>, Vec<RuleError>) {
    parse_with(file, text, names, &Arc::default())
}

/// Parses a rule file and applies a pipeline to its rules.
pub fn parse_with(
    file: &Arc<str>,
    text: &str,
    names: &mut FieldNames,
    pipeline: &Arc<Pipeline>,
) -> (Vec<Document>, Vec<RuleError>) {
    let mut budget = Budget::new(FILE_COST_BYTES_MAX);
    let mut documents = Vec::new();
    let mut errors = Vec::new();
    if text.len() > FILE_SIZE_BYTES_MAX {
        errors.push(RuleError { file: file.clone(), line: 1, reason: Reason::TooLarge });
        return (documents, errors);
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    for (line, text) in scan::documents(text) {
        let value = match yaml::read(text) {
            Ok(value) => value,
            Err((within, reason)) => {
                errors.push(RuleError { file: file.clone(), line: line + within, reason });
                continue;
            }
        };
        match document(file, line, (&value, text), names, pipeline, &mut budget) {
            Ok(document) => documents.push(document),
            Err((key, reason)) => {
                let line = key.map_or(line, |key| scan::line_of(text, line, &key));
                errors.push(RuleError { file: file.clone(), line, reason });
            }
        }
    }
    (documents, errors)
}

fn document(
    file: &Arc<str>,
    line: u32,
    (value, text): (&Value, &str),
    names: &mut FieldNames,
    pipeline: &Arc<Pipeline>,
    budget: &mut Budget,
) -> Result<Document, Failure> {
    let root = value.as_mapping().ok_or((None, Reason::NotAMapping))?;
    if root.contains_key("action") {
        return Err(at("action")(Reason::Unsupported { what: "action (of Sigma 1)".to_owned() }));
    }
    if let Some(correlation) = root.get("correlation") {
        return Ok(Document::Correlation(correlate::correlation(file, line, root, correlation)?));
    }
    let source = source_of(root)?;
    let taxonomy = Taxonomy { source, pipeline: Arc::clone(pipeline) };
    match root.get("filter") {
        Some(body) => Ok(Document::Filter(filter(file, line, root, body, taxonomy.source, text)?)),
        None => Ok(Document::Rule(rule(
            file,
            line,
            root,
            &mut ParseContext { names, taxonomy, budget, effect: Effect::default() },
        )?)),
    }
}

fn source_of(root: &Mapping) -> Result<LogSourceFilter, Failure> {
    let source = root.get("logsource").ok_or_else(|| missing("logsource"))?;
    let source = source.as_mapping().ok_or_else(|| wrong("logsource", "a mapping"))?;
    log_source(source).map_err(|key| wrong(&key, "a string"))
}

fn rule(file: &Arc<str>, line: u32, root: &Mapping, ctx: &mut ParseContext<'_>) -> Result<Rule, Failure> {
    let before = ctx.budget.left();
    for (key, advice) in [("generate", " (use alerts)"), ("across_regions", "")] {
        if root.contains_key(key) {
            let what = format!("{key} outside a correlation{advice}");
            return Err(at(key)(Reason::Unsupported { what }));
        }
    }
    let detection = root.get("detection").ok_or_else(|| missing("detection"))?;
    let detection = detection.as_mapping().ok_or_else(|| wrong("detection", "a mapping"))?;
    let taxonomy = ctx.taxonomy.clone();
    if let Some(why) = taxonomy.pipeline.refusal(&taxonomy.source) {
        return Err(at("logsource")(Reason::Refused { why: why.to_owned() }));
    }
    let selections = selections("detection", detection, &[], ctx)?;
    let texts = detection.get("condition").ok_or_else(|| missing("condition"))?;
    let texts = strings(texts).filter(|texts| !texts.is_empty());
    let texts = texts.ok_or_else(|| wrong("condition", "a string or a list of strings"))?;
    let conditions = texts
        .iter()
        .map(|text| condition::read(text, &selections, ctx.budget).map_err(at("condition")))
        .collect::<Result<Vec<_>, _>>()?;
    let source = taxonomy.pipeline.source(&taxonomy.source);
    let mut hash = IdHasher::new("holdfast sigma rule 1");
    for part in [&source.product, &source.category, &source.service] {
        hash.add_part(part.as_deref().unwrap_or_default().as_bytes());
    }
    hash.add_part(canonical(root.get("detection")).as_bytes());
    // The pipeline's conditions are compiled first, because the hash covers all of its changes.
    let mut extras = Vec::new();
    for fields in taxonomy.pipeline.added(&taxonomy.source) {
        let name = "condition of the pipeline";
        let selection = Arc::new(Selection { name: name.to_owned(), node: mapping(name, fields, ctx)? });
        ctx.effect.added(&canonical(Some(&Value::Mapping(fields.clone()))));
        extras.push(Extra { kind: ExtraKind::Pipeline, selection });
    }
    ctx.effect.add_to_hash(&mut hash);
    let header = header(file, line, root, SemanticHash::from_hasher(hash))?;
    let no_extras = Vec::new();
    let carries = None;
    let mut rule =
        Rule { header, source, conditions, texts, selections, extras: no_extras, taxonomy, cost_bytes: 0, carries };
    extras.into_iter().for_each(|extra| rule.add(extra));
    rule.cost_bytes = before - ctx.budget.left();
    Ok(rule)
}

fn filter(
    file: &Arc<str>,
    line: u32,
    root: &Mapping,
    body: &Value,
    source: LogSourceFilter,
    text: &str,
) -> Result<Filter, Failure> {
    let filter = body.as_mapping().ok_or_else(|| wrong("filter", "a mapping"))?;
    let target = match filter.get("rules") {
        // A filter without this key would narrow all rules, so that must be stated explicitly.
        None | Some(Value::Null) => return Err(missing("rules")),
        Some(Value::String(word)) if word.eq_ignore_ascii_case("any") => FilterTarget::Every,
        Some(rules) => strings(rules)
            .filter(|rules| !rules.is_empty())
            .map(FilterTarget::Rules)
            .ok_or_else(|| wrong("rules", "any, or a list of ids or names"))?,
    };
    let mut hash = IdHasher::new("holdfast sigma filter 1");
    hash.add_part(canonical(Some(body)).as_bytes());
    let header = header(file, line, root, SemanticHash::from_hasher(hash))?;
    Ok(Filter { header, source, target, body: Arc::new(Body { fields: filter.clone(), text: text.to_owned() }) })
}
