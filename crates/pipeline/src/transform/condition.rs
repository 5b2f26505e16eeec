//! Conditions on records, written as Sigma selections and conditions.
//!
//! Pure. A condition sees the fields that rules see: the view of the record.

use crate::record::Record;
use detection::sigma::{self, EventView, FieldNames, Rule, RuleDocument};
use events::{Event, EventId, LogSource};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// A condition as configured: named selections and a `condition` that combines them, or the fields of a single
/// selection.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub struct ConditionConfig(Map<String, Value>);

#[derive(Clone, Debug)]
pub struct RecordCondition {
    names: FieldNames,
    rule: Rule,
}

/// The reason why a condition is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConditionConfigError {
    #[error("the condition is empty: give it fields, such as {{ \"user.name\" = \"ann\" }}")]
    Empty,
    /// A field of a selection is next to whole selections.
    #[error("'{0}' is a field beside selections: put it into a selection, such as selection = {{ … }}")]
    Mixed(String),
    #[error(transparent)]
    Sigma(sigma::RuleErrorKind),
}

impl ConditionConfig {
    /// Compiles the condition.
    ///
    /// # Errors
    /// The condition is invalid.
    pub fn compile(&self) -> Result<RecordCondition, ConditionConfigError> {
        let selections = self.0.iter().filter(|(name, _)| *name != "condition");
        let is_selection = |value: &Value| match value {
            Value::Object(_) => true,
            Value::Array(values) => values.iter().any(Value::is_object),
            _ => false,
        };
        let bare_field = selections.clone().find(|(_, value)| !is_selection(value));
        let has_selection = selections.clone().any(|(_, value)| is_selection(value));
        // Bare fields form one selection. Several selections without a `condition` must all match.
        let body = match (bare_field, has_selection, self.0.contains_key("condition")) {
            (None, false, _) => return Err(ConditionConfigError::Empty),
            (Some(_), false, false) => json!({"selection": self.0, "condition": "selection"}),
            (Some((name, _)), true, false) => return Err(ConditionConfigError::Mixed(name.clone())),
            (_, _, true) => Value::Object(self.0.clone()),
            (None, true, false) => {
                let mut body = self.0.clone();
                body.insert("condition".into(), "all of them".into());
                Value::Object(body)
            }
        };
        // JSON is valid YAML, so the Sigma parser can read this as a rule.
        let text = json!({"title": "condition", "logsource": {}, "detection": body}).to_string();
        let mut names = FieldNames::default();
        let (documents, errors) = sigma::parse(&"condition".into(), &text, &mut names);
        match (documents.into_iter().next(), errors.into_iter().next()) {
            (Some(RuleDocument::Rule(rule)), None) => Ok(RecordCondition { names, rule }),
            (_, Some(error)) => Err(ConditionConfigError::Sigma(error.reason)),
            _ => Err(ConditionConfigError::Empty),
        }
    }
}

impl RecordCondition {
    pub fn matches(&self, record: &Record) -> bool {
        self.matches_event(&view_as_event(record))
    }

    /// Returns whether the condition holds for an event from [`view_as_event`], which several conditions can share.
    pub fn matches_event(&self, event: &Event) -> bool {
        self.rule.matches(&EventView::new(&self.names, event))
    }
}

/// Wraps the view and the line of a record in an otherwise empty event, because Sigma rules match events.
pub fn view_as_event(record: &Record) -> Event {
    Event {
        id: EventId::from_bytes([0; 16]),
        position: None,
        time_ms: 0,
        received_ms: 0,
        class_uid: 0,
        activity_id: 0,
        category_uid: 0,
        severity_id: 0,
        logsource: LogSource::default(),
        fields: record.view().into_owned(),
        containers: None,
        raw: record.raw.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::SourceKind;

    fn record(fields: Value, raw: &'static str) -> Record {
        let mut flat = Default::default();
        events::normalise::flatten(fields.as_object().unwrap(), &mut flat);
        let fields = (!flat.is_empty()).then_some(flat);
        Record { source: SourceKind::Ndjson, received_ms: 0, position: None, tenant: None, raw: raw.into(), fields }
    }

    #[track_caller]
    fn check(condition: &str, fields: Value, raw: &'static str, expected: bool) {
        let config: ConditionConfig = toml::from_str(condition).unwrap();
        assert_eq!(config.compile().unwrap().matches(&record(fields, raw)), expected, "{condition}");
    }

    #[test]
    fn transform_conditions_follow_sigma_semantics() {
        let event = || json!({"user": {"name": "adm-1"}, "severity_id": 4, "src": "10.1.2.3"});
        check("severity_id = [4, 5]", event(), "", true);
        check("'user.name|startswith' = 'ADM'\nseverity_id = 4", event(), "", true);
        check(
            "a = { 'src|cidr' = '10.0.0.0/8' }\nb = { severity_id = 1 }\ncondition = 'a and not b'",
            event(),
            "",
            true,
        );
        check("a = { severity_id = 1 }\nb = { severity_id = 4 }", event(), "", false);
        check("words = ['refused']\ncondition = 'words'", json!({}), "connection refused", true);
        check("words = ['refused']\ncondition = 'words'", json!({}), "connection made", false);
    }

    #[test]
    fn invalid_transform_condition_is_rejected() {
        let error_for = |text: &str| toml::from_str::<ConditionConfig>(text).unwrap().compile().unwrap_err();
        assert_eq!(error_for(""), ConditionConfigError::Empty);
        assert_eq!(error_for("x = 1\na = { b = 2 }"), ConditionConfigError::Mixed("x".into()));
        assert!(matches!(error_for("a = { b = 2 }\ncondition = 'c'"), ConditionConfigError::Sigma(_)));
        assert!(matches!(error_for("'a|re' = '('"), ConditionConfigError::Sigma(_)));
    }
}
