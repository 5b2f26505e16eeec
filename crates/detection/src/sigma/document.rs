//! Rule files: YAML documents, each of which is a rule on single events, a filter of rules, or a correlation.

use super::budget::{FILE_COST_BYTES_MAX, MemoryBudget};
use super::context::{ParseContext, PipelineChanges, Taxonomy};
use super::error::{RuleError, RuleErrorKind};
use super::keys::{KeyError, at_key, invalid_value, missing_key, parse_header};
use super::pipeline::Pipeline;
use super::rule::{ExtraCondition, ExtraKind, FilterBody, FilterTarget, Rule, SigmaFilter};
use super::selection::{compile_mapping, compile_selections};
use super::tree::Selection;
use super::view::FieldNames;
use super::yaml::{self, canonical_text, parse_log_source, string_list};
use super::{Correlation, FILE_SIZE_BYTES_MAX, LogSourceFilter, condition, correlate, lines};
use crate::id::{IdHasher, SemanticHash};
use serde_yaml_ng::{Mapping, Value};
use std::sync::Arc;

/// A document of a rule file.
#[derive(Clone, Debug)]
pub enum RuleDocument {
    Rule(Rule),
    Correlation(Correlation),
    /// A condition added to other rules.
    Filter(SigmaFilter),
}

/// Parses a rule file. Returns its valid documents and the errors of the others.
pub fn parse(file: &Arc<str>, text: &str, names: &mut FieldNames) -> (Vec<RuleDocument>, Vec<RuleError>) {
    parse_with(file, text, names, &Arc::default())
}

/// Parses a rule file and applies a pipeline to its rules.
pub fn parse_with(
    file: &Arc<str>,
    text: &str,
    names: &mut FieldNames,
    pipeline: &Arc<Pipeline>,
) -> (Vec<RuleDocument>, Vec<RuleError>) {
    let mut budget = MemoryBudget::new(FILE_COST_BYTES_MAX);
    let mut documents = Vec::new();
    let mut errors = Vec::new();
    if text.len() > FILE_SIZE_BYTES_MAX {
        errors.push(RuleError { file: file.clone(), line: 1, reason: RuleErrorKind::TooLarge });
        return (documents, errors);
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    for (line, text) in lines::split_documents(text) {
        let value = match yaml::parse(text) {
            Ok(value) => value,
            Err((line_offset, reason)) => {
                errors.push(RuleError { file: file.clone(), line: line + line_offset, reason });
                continue;
            }
        };
        match parse_document(file, line, (&value, text), names, pipeline, &mut budget) {
            Ok(document) => documents.push(document),
            Err((key, reason)) => {
                let line = key.map_or(line, |key| lines::find_line(text, line, &key));
                errors.push(RuleError { file: file.clone(), line, reason });
            }
        }
    }
    (documents, errors)
}

fn parse_document(
    file: &Arc<str>,
    line: u32,
    (value, text): (&Value, &str),
    names: &mut FieldNames,
    pipeline: &Arc<Pipeline>,
    budget: &mut MemoryBudget,
) -> Result<RuleDocument, KeyError> {
    let root = value.as_mapping().ok_or((None, RuleErrorKind::NotAMapping))?;
    if root.contains_key("action") {
        return Err(at_key("action")(RuleErrorKind::Unsupported { feature: "action (of Sigma 1)".to_owned() }));
    }
    if let Some(correlation) = root.get("correlation") {
        return Ok(RuleDocument::Correlation(correlate::parse_correlation(file, line, root, correlation)?));
    }
    let source = parse_source(root)?;
    let taxonomy = Taxonomy { source, pipeline: Arc::clone(pipeline) };
    match root.get("filter") {
        Some(body) => Ok(RuleDocument::Filter(parse_filter(file, line, root, body, taxonomy.source, text)?)),
        None => Ok(RuleDocument::Rule(parse_rule(
            file,
            line,
            root,
            &mut ParseContext { names, taxonomy, budget, changes: PipelineChanges::default() },
        )?)),
    }
}

fn parse_source(root: &Mapping) -> Result<LogSourceFilter, KeyError> {
    let source = root.get("logsource").ok_or_else(|| missing_key("logsource"))?;
    let source = source.as_mapping().ok_or_else(|| invalid_value("logsource", "a mapping"))?;
    parse_log_source(source).map_err(|key| invalid_value(&key, "a string"))
}

fn parse_rule(file: &Arc<str>, line: u32, root: &Mapping, ctx: &mut ParseContext<'_>) -> Result<Rule, KeyError> {
    let budget_before = ctx.budget.remaining_bytes();
    for (key, advice) in [("generate", " (use alerts)"), ("across_regions", "")] {
        if root.contains_key(key) {
            let feature = format!("{key} outside a correlation{advice}");
            return Err(at_key(key)(RuleErrorKind::Unsupported { feature }));
        }
    }
    let detection = root.get("detection").ok_or_else(|| missing_key("detection"))?;
    let detection = detection.as_mapping().ok_or_else(|| invalid_value("detection", "a mapping"))?;
    let taxonomy = ctx.taxonomy.clone();
    if let Some(message) = taxonomy.pipeline.refusal(&taxonomy.source) {
        return Err(at_key("logsource")(RuleErrorKind::RefusedByPipeline { message: message.to_owned() }));
    }
    let selections = compile_selections("detection", detection, &[], ctx)?;
    let condition_texts = detection.get("condition").ok_or_else(|| missing_key("condition"))?;
    let condition_texts = string_list(condition_texts).filter(|condition_texts| !condition_texts.is_empty());
    let condition_texts = condition_texts.ok_or_else(|| invalid_value("condition", "a string or a list of strings"))?;
    let conditions = condition_texts
        .iter()
        .map(|text| condition::parse(text, &selections, ctx.budget).map_err(at_key("condition")))
        .collect::<Result<Vec<_>, _>>()?;
    let source = taxonomy.pipeline.event_source(&taxonomy.source);
    let mut hash = IdHasher::new("holdfast sigma rule 1");
    for part in [&source.product, &source.category, &source.service] {
        hash.add_part(part.as_deref().unwrap_or_default().as_bytes());
    }
    hash.add_part(canonical_text(root.get("detection")).as_bytes());
    // The pipeline's conditions are compiled first, because the hash covers all of its changes.
    let mut extras = Vec::new();
    for fields in taxonomy.pipeline.added_conditions(&taxonomy.source) {
        let name = "condition of the pipeline";
        let selection = Arc::new(Selection { name: name.to_owned(), node: compile_mapping(name, fields, ctx)? });
        ctx.changes.record_condition(&canonical_text(Some(&Value::Mapping(fields.clone()))));
        extras.push(ExtraCondition { kind: ExtraKind::Pipeline, selection });
    }
    ctx.changes.add_to_hash(&mut hash);
    let header = parse_header(file, line, root, SemanticHash::from_hasher(hash))?;
    let no_extras = Vec::new();
    let exported_fields = None;
    let mut rule = Rule {
        header,
        source,
        conditions,
        condition_texts,
        selections,
        extras: no_extras,
        taxonomy,
        cost_bytes: 0,
        exported_fields,
    };
    extras.into_iter().for_each(|extra| rule.add_extra(extra));
    rule.cost_bytes = budget_before - ctx.budget.remaining_bytes();
    Ok(rule)
}

fn parse_filter(
    file: &Arc<str>,
    line: u32,
    root: &Mapping,
    body: &Value,
    source: LogSourceFilter,
    text: &str,
) -> Result<SigmaFilter, KeyError> {
    let filter = body.as_mapping().ok_or_else(|| invalid_value("filter", "a mapping"))?;
    let target = match filter.get("rules") {
        // A filter without this key would narrow all rules, so that must be stated explicitly.
        None | Some(Value::Null) => return Err(missing_key("rules")),
        Some(Value::String(word)) if word.eq_ignore_ascii_case("any") => FilterTarget::All,
        Some(rules) => string_list(rules)
            .filter(|rules| !rules.is_empty())
            .map(FilterTarget::Rules)
            .ok_or_else(|| invalid_value("rules", "any, or a list of ids or names"))?,
    };
    let mut hash = IdHasher::new("holdfast sigma filter 1");
    hash.add_part(canonical_text(Some(body)).as_bytes());
    let header = parse_header(file, line, root, SemanticHash::from_hasher(hash))?;
    Ok(SigmaFilter {
        header,
        source,
        target,
        body: Arc::new(FilterBody { fields: filter.clone(), text: text.to_owned() }),
    })
}
