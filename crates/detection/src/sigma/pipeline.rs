//! Pipelines, which adapt rules to the field names and values of the available events.
//!
//! They are written like Sigma's processing pipelines: they rename fields, replace values and log sources, fill
//! placeholders and add conditions. Conditions on fields use the names in the rules. Unsupported elements of a pipeline
//! are errors and never ignored.

use super::error::{RuleError, RuleErrorKind};
use super::pattern::{Pattern, tokenise};
use super::yaml::{self, parse_log_source, string_list};
use super::{FILE_SIZE_BYTES_MAX, LogSourceFilter, lines};
use events::source::text::fold_case;
use regex::{Regex, RegexBuilder};
use serde_yaml_ng::{Mapping, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of transformations in a pipeline.
pub const TRANSFORMATIONS_MAX: usize = 1_024;
/// The maximum number of values of a placeholder, and of texts that result from one text with placeholders.
pub const PLACEHOLDER_VALUES_MAX: usize = 10_000;
/// The maximum memory of a compiled expression that replaces parts of values, in bytes.
const REGEX_SIZE_BYTES_MAX: usize = 512 * 1024;

/// The pipeline from Sigma's Windows and Linux names to those of OCSF, for rules from SigmaHQ.
const OCSF_PIPELINE_YAML: &str = include_str!("ocsf.yml");

/// The translation of rules. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct Pipeline {
    transformations: Vec<Transformation>,
    variables: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Debug)]
struct Transformation {
    action: TransformAction,
    /// The log sources of the rules that it applies to. If there are none, it applies to every rule.
    sources: Vec<LogSourceFilter>,
    /// The fields whose values it applies to. If there are none, it applies to every field.
    fields: Vec<String>,
}

#[derive(Clone, Debug)]
enum TransformAction {
    Rename(BTreeMap<String, Vec<String>>),
    Prefix(String),
    Suffix(String),
    ChangeSource(LogSourceFilter),
    /// Replacements for whole values.
    MapValues(BTreeMap<String, Vec<String>>),
    /// A replacement for parts of values.
    Replace(Regex, String),
    FillPlaceholders,
    WildcardPlaceholders,
    AddCondition(Mapping),
    DropFields(Vec<String>),
    Refuse(String),
}

/// The replacement of a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlaceholderValues<'a> {
    Values(&'a [String]),
    Wildcard,
    Undefined,
}

impl Pipeline {
    /// Returns the pipeline from Sigma's names to those of OCSF.
    pub fn ocsf() -> Self {
        Self::parse(&"ocsf.yml".into(), OCSF_PIPELINE_YAML).expect("built-in OCSF pipeline is valid")
    }

    /// Parses a pipeline.
    ///
    /// # Errors
    /// Returns the error with file and line if the pipeline is invalid.
    pub fn parse(file: &Arc<str>, text: &str) -> Result<Self, RuleError> {
        let error = |line, reason| RuleError { file: file.clone(), line, reason };
        if text.len() > FILE_SIZE_BYTES_MAX {
            return Err(error(1, RuleErrorKind::TooLarge));
        }
        let value = yaml::parse(text).map_err(|(line, reason)| error(line + 1, reason))?;
        parse_pipeline(&value).map_err(|(key, reason)| error(lines::find_line(text, 1, &key), reason))
    }

    /// Adds values for a placeholder to those in the file's `vars`.
    #[must_use]
    pub fn with_values(mut self, placeholder: &str, values: Vec<String>) -> Self {
        self.variables.insert(placeholder.to_owned(), values);
        if !self.transformations.iter().any(|step| matches!(step.action, TransformAction::FillPlaceholders)) {
            self.transformations.push(Transformation {
                action: TransformAction::FillPlaceholders,
                sources: Vec::new(),
                fields: Vec::new(),
            });
        }
        self
    }

    /// Returns this pipeline followed by another.
    #[must_use]
    pub fn then(mut self, next: Self) -> Self {
        self.transformations.extend(next.transformations);
        self.variables.extend(next.variables);
        self
    }

    /// Returns the names that events use for a field of a rule. If there are several, any of them may hold the value.
    pub fn event_names(&self, source: &LogSourceFilter, field: &str) -> Vec<String> {
        let mut names = vec![field.to_owned()];
        for action in self.actions(source) {
            names = match action {
                TransformAction::Rename(map) => {
                    names.into_iter().flat_map(|name| map.get(&name).cloned().unwrap_or_else(|| vec![name])).collect()
                }
                TransformAction::Prefix(prefix) => names.into_iter().map(|name| format!("{prefix}{name}")).collect(),
                TransformAction::Suffix(suffix) => names.into_iter().map(|name| format!("{name}{suffix}")).collect(),
                _ => names,
            };
        }
        names
    }

    /// Returns the names that rules for that log source use for a field of events: the inverse of
    /// [`Self::event_names`].
    pub fn rule_names(&self, source: &LogSourceFilter, field: &str) -> Vec<String> {
        let mut names = vec![field.to_owned()];
        let actions: Vec<&TransformAction> = self.actions(source).collect();
        for action in actions.into_iter().rev() {
            names = match action {
                TransformAction::Rename(map) => names.into_iter().flat_map(|name| original_names(map, name)).collect(),
                TransformAction::Prefix(prefix) => {
                    names.into_iter().filter_map(|name| name.strip_prefix(prefix.as_str()).map(str::to_owned)).collect()
                }
                TransformAction::Suffix(suffix) => {
                    names.into_iter().filter_map(|name| name.strip_suffix(suffix.as_str()).map(str::to_owned)).collect()
                }
                _ => names,
            };
        }
        names
    }

    fn actions(&self, source: &LogSourceFilter) -> impl Iterator<Item = &TransformAction> {
        self.transformations.iter().filter(|step| step.applies_to_source(source)).map(|step| &step.action)
    }

    /// Returns the texts that events use for a value of a rule, or `None` if it is unchanged. If there are several, any
    /// of them may occur.
    pub(super) fn event_values(&self, source: &LogSourceFilter, field: &str, text: &str) -> Option<Vec<String>> {
        let mut texts = vec![text.to_owned()];
        for step in
            self.transformations.iter().filter(|step| step.applies_to_source(source) && step.applies_to_field(field))
        {
            texts = match &step.action {
                TransformAction::MapValues(map) => {
                    texts.into_iter().flat_map(|text| map.get(&text).cloned().unwrap_or_else(|| vec![text])).collect()
                }
                TransformAction::Replace(regex, replacement) => {
                    texts.iter().map(|text| regex.replace_all(text, replacement.as_str()).into_owned()).collect()
                }
                _ => texts,
            };
        }
        (texts != [text]).then_some(texts)
    }

    /// Returns the log source after `change_logsource`; the last one that applies wins.
    pub(super) fn event_source(&self, source: &LogSourceFilter) -> LogSourceFilter {
        let replaced = self.actions(source).filter_map(|action| match action {
            TransformAction::ChangeSource(replacement) => Some(replacement.clone()),
            _ => None,
        });
        replaced.last().unwrap_or_else(|| source.clone())
    }

    pub(super) fn added_conditions(&self, source: &LogSourceFilter) -> impl Iterator<Item = &Mapping> {
        self.actions(source)
            .filter_map(|action| if let TransformAction::AddCondition(fields) = action { Some(fields) } else { None })
    }

    pub(super) fn drops_field(&self, source: &LogSourceFilter, field: &str) -> bool {
        self.actions(source).any(
            |action| matches!(action, TransformAction::DropFields(fields) if fields.iter().any(|name| name == field)),
        )
    }

    pub(super) fn refusal(&self, source: &LogSourceFilter) -> Option<&str> {
        self.actions(source).find_map(|action| {
            if let TransformAction::Refuse(message) = action { Some(message.as_str()) } else { None }
        })
    }

    /// Returns the values of a placeholder. The first transformation that can fill it decides.
    pub(super) fn placeholder_values(&self, source: &LogSourceFilter, placeholder: &str) -> PlaceholderValues<'_> {
        for action in self.actions(source) {
            match (action, self.variables.get(placeholder)) {
                (TransformAction::FillPlaceholders, Some(values)) if !values.is_empty() => {
                    return PlaceholderValues::Values(values);
                }
                (TransformAction::WildcardPlaceholders, _) => return PlaceholderValues::Wildcard,
                _ => {}
            }
        }
        PlaceholderValues::Undefined
    }
}

/// Returns the names that a map translates to `name`, or `name` itself if there are none.
fn original_names(map: &BTreeMap<String, Vec<String>>, name: String) -> Vec<String> {
    let mut originals: Vec<String> =
        map.iter().filter(|(_, names)| names.contains(&name)).map(|(originals, _)| originals.clone()).collect();
    if originals.is_empty() || !map.contains_key(&name) && originals.contains(&name) {
        originals.push(name);
    }
    originals
}

impl Transformation {
    fn applies_to_source(&self, source: &LogSourceFilter) -> bool {
        self.sources.is_empty() || self.sources.iter().any(|filter| filter.contains(source))
    }

    fn applies_to_field(&self, field: &str) -> bool {
        self.fields.is_empty() || self.fields.iter().any(|listed_field| listed_field == field)
    }
}

type PipelineKeyError = (String, RuleErrorKind);

fn invalid_value(key: &str, expected: &'static str) -> PipelineKeyError {
    (key.to_owned(), RuleErrorKind::InvalidValue { key: key.to_owned(), expected })
}

fn unsupported(key: &str, value: &str) -> PipelineKeyError {
    (value.to_owned(), RuleErrorKind::Unsupported { feature: format!("{key} {value}") })
}

fn parse_pipeline(value: &Value) -> Result<Pipeline, PipelineKeyError> {
    let root = value.as_mapping().ok_or((String::new(), RuleErrorKind::NotAMapping))?;
    let mut pipeline = Pipeline::default();
    for (key, value) in root {
        match key.as_str().unwrap_or_default() {
            "name" | "priority" | "allowed_backends" => {}
            "vars" => {
                let variables = value.as_mapping().ok_or_else(|| invalid_value("vars", "a mapping"))?;
                for (name, values) in variables {
                    let name = name.as_str().ok_or_else(|| invalid_value("vars", "a mapping with string keys"))?;
                    let values =
                        parse_scalars(values).filter(|values| (1..=PLACEHOLDER_VALUES_MAX).contains(&values.len()));
                    let values = values.ok_or_else(|| invalid_value(name, "a value or a list of 1 to 10000"))?;
                    pipeline.variables.insert(name.to_owned(), values);
                }
            }
            "transformations" => {
                let steps = value.as_sequence().filter(|steps| steps.len() <= TRANSFORMATIONS_MAX);
                let steps = steps.ok_or_else(|| invalid_value("transformations", "a list of at most 1024"))?;
                pipeline.transformations = steps.iter().map(parse_transformation).collect::<Result<_, _>>()?;
            }
            other => return Err(unsupported("pipeline key", other)),
        }
    }
    Ok(pipeline)
}

fn parse_transformation(value: &Value) -> Result<Transformation, PipelineKeyError> {
    let step = value.as_mapping().ok_or_else(|| invalid_value("transformations", "a list of mappings"))?;
    let text = |key: &'static str| step.get(key).and_then(Value::as_str).ok_or_else(|| invalid_value(key, "a string"));
    let action = match text("type")? {
        "field_name_mapping" => TransformAction::Rename(parse_mapping(step.get("mapping"))?),
        "field_name_prefix" => TransformAction::Prefix(text("prefix")?.to_owned()),
        "field_name_suffix" => TransformAction::Suffix(text("suffix")?.to_owned()),
        "map_string" => TransformAction::MapValues(parse_mapping(step.get("mapping"))?),
        "replace_string" => {
            let regex = RegexBuilder::new(text("regex")?).size_limit(REGEX_SIZE_BYTES_MAX).build();
            let regex = regex.map_err(|error| (text("regex").unwrap_or_default().to_owned(), bad_regex(&error)))?;
            TransformAction::Replace(regex, text("replacement")?.to_owned())
        }
        "change_logsource" => {
            TransformAction::ChangeSource(parse_log_source(step).map_err(|key| invalid_value(&key, "a string"))?)
        }
        "value_placeholders" => TransformAction::FillPlaceholders,
        "wildcard_placeholders" => TransformAction::WildcardPlaceholders,
        "add_condition" => {
            let fields = step.get("conditions").and_then(Value::as_mapping);
            TransformAction::AddCondition(fields.ok_or_else(|| invalid_value("conditions", "a mapping"))?.clone())
        }
        "drop_detection_item" => TransformAction::DropFields(
            step.get("fields").and_then(string_list).ok_or_else(|| invalid_value("fields", "a list of fields"))?,
        ),
        "rule_failure" => TransformAction::Refuse(text("message")?.to_owned()),
        other => return Err(unsupported("transformation", other)),
    };
    let known_keys = [
        "id",
        "type",
        "mapping",
        "prefix",
        "suffix",
        "product",
        "category",
        "service",
        "conditions",
        "fields",
        "message",
        "regex",
        "replacement",
        "field_name_conditions",
        "rule_conditions",
        "rule_cond_op",
    ];
    if let Some(key) = step.keys().filter_map(Value::as_str).find(|key| !known_keys.contains(key)) {
        return Err(unsupported("key", key));
    }
    if step.get("rule_cond_op").and_then(Value::as_str).is_some_and(|operator| operator != "or") {
        return Err(unsupported("rule_cond_op", "and"));
    }
    let mut sources = Vec::new();
    for condition in step.get("rule_conditions").and_then(Value::as_sequence).unwrap_or(&Vec::new()) {
        let condition = condition.as_mapping().ok_or_else(|| invalid_value("rule_conditions", "a list of mappings"))?;
        match condition.get("type").and_then(Value::as_str) {
            Some("logsource") => {
                sources.push(parse_log_source(condition).map_err(|key| invalid_value(&key, "a string"))?)
            }
            other => return Err(unsupported("rule condition", other.unwrap_or("without a type"))),
        }
    }
    let mut fields = Vec::new();
    for condition in step.get("field_name_conditions").and_then(Value::as_sequence).unwrap_or(&Vec::new()) {
        let is_include = condition.get("type").and_then(Value::as_str) == Some("include_fields");
        let replaces_values = matches!(action, TransformAction::MapValues(_) | TransformAction::Replace(..));
        let included = condition.get("fields").and_then(string_list).filter(|_| is_include && replaces_values);
        let expected = "include_fields, in map_string or replace_string";
        fields.extend(included.ok_or_else(|| invalid_value("field_name_conditions", expected))?);
    }
    Ok(Transformation { action, sources, fields })
}

fn bad_regex(error: &regex::Error) -> RuleErrorKind {
    RuleErrorKind::BadRegex { cause: error.to_string().lines().last().unwrap_or_default().trim().to_owned() }
}

fn parse_mapping(value: Option<&Value>) -> Result<BTreeMap<String, Vec<String>>, PipelineKeyError> {
    let map = value.and_then(Value::as_mapping).ok_or_else(|| invalid_value("mapping", "a mapping"))?;
    map.iter()
        .map(|(from, to)| {
            let to = string_list(to).filter(|names| !names.is_empty());
            Some((from.as_str()?.to_owned(), to?))
        })
        .collect::<Option<_>>()
        .ok_or_else(|| invalid_value("mapping", "a mapping from a name to one or more names"))
}

fn parse_scalars(value: &Value) -> Option<Vec<String>> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        _ => None,
    };
    match value {
        Value::Sequence(values) => values.iter().map(scalar).collect(),
        single => Some(vec![scalar(single)?]),
    }
}

/// Compiles a pattern for names in a condition, such as `selection_*`.
pub(super) fn name_pattern(text: &str) -> Pattern {
    Pattern::new(&tokenise(&fold_case(text)), false)
}
