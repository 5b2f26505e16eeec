//! The transform `normalise`: converts an event to OCSF and validates it against its class.
//!
//! Without a `class`, lines in known formats are normalised as detection does it. With a `class`, the user's table maps
//! fields to OCSF names, and other fields are kept under `unmapped`. If the timestamp cannot be read, the time of
//! receipt is used and the rest of the event is kept.

use super::reason::DeadLetterReason;
use super::{Transform, TransformOpenError, TransformOutput, schema};
use crate::record::{Record, event_fields};
use crate::time_parser::TimeParser;
use events::RejectReason;
use events::event::{FIELDS_MAX, Fields, PARSER_FIELD};
use events::normalise::products::telephony::{DialPlan, call_time};
use events::normalise::{MissingParts, OCSF_VERSION, class, class_category, find_time_ms, is_own_product};
use serde::Deserialize;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The parser name for events that the user's mapping table puts into OCSF's base class.
pub(super) const PARSER_NAME: &str = "topology";
/// An upper bound for class numbers, including those of extensions.
const CLASS_MAX: u32 = 1_000_000;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NormaliseConfig {
    /// The OCSF class; by default the source's format determines it.
    class: Option<u32>,
    /// The OCSF activity.
    activity: Option<u32>,
    /// The OCSF severity.
    severity: Option<u32>,
    /// The product in `logsource`, which rules compare.
    product: Option<String>,
    /// The category in `logsource`.
    category: Option<String>,
    /// The services in `logsource`.
    #[serde(default)]
    services: Vec<String>,
    /// The field with the timestamp; by default the first of the usual names that has one.
    time: Option<String>,
    /// The format of timestamps, as for strftime. Without it, all usual unambiguous formats are accepted.
    time_format: Option<String>,
    /// The time zone of timestamps that name none, such as `Europe/Berlin`.
    #[serde(default = "default_time_zone")]
    time_zone: String,
    /// The forms of the numbers in call records.
    dial_plan: Option<Box<DialPlan>>,
    /// The original field for each OCSF name.
    #[serde(default)]
    map: BTreeMap<String, String>,
    /// The translation of values for each OCSF name: `translate.activity_id = { login = 1 }`.
    #[serde(default)]
    translate: BTreeMap<String, BTreeMap<String, Value>>,
    /// Constant values for every event.
    #[serde(default)]
    set: BTreeMap<String, Value>,
    /// The treatment of fields that the table does not map.
    #[serde(default)]
    unmapped: UnmappedPolicy,
    /// Whether events are validated against their class.
    #[serde(default)]
    validate: ValidationMode,
}

fn default_time_zone() -> String {
    "UTC".to_owned()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum UnmappedPolicy {
    /// Other fields are kept under `unmapped`.
    #[default]
    Keep,
    /// All fields but [`DERIVED_FIELDS`] also keep their own names, for rules that use the product's names.
    AsIs,
    LeaveOut,
}

/// Attributes that are derived from class and activity.
const DERIVED_FIELDS: [&str; 2] = ["category_uid", "type_uid"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ValidationMode {
    /// Invalid events become dead letters.
    #[default]
    DeadLetter,
    Off,
}

impl NormaliseConfig {
    pub(super) fn open(&self) -> Result<NormaliseTransform, TransformOpenError> {
        let setting_error = |key, reason| Err(TransformOpenError::Setting { key, reason });
        let has_table = !self.map.is_empty() || !self.translate.is_empty();
        if self.class.is_none() && (has_table || self.activity.is_some()) {
            return setting_error(
                "class",
                "is needed where fields are mapped: 3002 for logins, 4001 for network traffic, …",
            );
        }
        if self.class.is_some_and(|class| class > CLASS_MAX) || self.activity.is_some_and(|activity| activity > 99) {
            return setting_error("class", "and activity must be OCSF's numbers");
        }
        if self.severity.is_some_and(|severity| severity > 6) {
            return setting_error("severity", "must be 0 (unknown) to 6 (fatal)");
        }
        if self.product.as_deref().is_some_and(is_own_product) {
            return setting_error(
                "product",
                "cannot be the platform's own: that name is reserved for its audit stream",
            );
        }
        if let Some(_object) = self.set.values().find(|value| value.is_object()) {
            return setting_error("set", "must have dotted names and plain values");
        }
        if self.dial_plan.as_ref().is_some_and(|plan| !plan.is_valid()) {
            return setting_error(
                "dial_plan",
                "needs a calling code such as \"49\" as its country, and digits as prefixes",
            );
        }
        if self.time.is_none() && (self.time_format.is_some() || self.time_zone != default_time_zone()) {
            return setting_error("time", "is needed beside time_format and time_zone: the field that holds the time");
        }
        let Ok(time_parser) = TimeParser::new(self.time_format.as_deref(), &self.time_zone) else {
            return setting_error(
                "time_format",
                "is written as for strftime, \"%d.%m.%Y %H:%M\", and time_zone as \"Europe/Berlin\"",
            );
        };
        Ok(NormaliseTransform { config: self.clone(), time_parser })
    }
}

pub struct NormaliseTransform {
    config: NormaliseConfig,
    time_parser: TimeParser,
}

impl Transform for NormaliseTransform {
    fn apply(&self, record: Record, out: &mut TransformOutput) {
        match self.normalise(&record) {
            Ok((fields, unreadable)) => {
                out.missing_time += u64::from(unreadable.time);
                out.unreadable_field += u64::from(unreadable.field);
                out.pass(Record { fields: Some(fields), ..record });
            }
            Err(reason) => out.rejected.push((record, reason)),
        }
    }
}

impl NormaliseTransform {
    /// Returns the normalised fields, and which parts of the event could not be read. Later steps override earlier
    /// ones: the mapping, the time, `logsource`, `set`, `severity`. Defaults fill only what is still missing.
    fn normalise(&self, record: &Record) -> Result<(Fields, MissingParts), DeadLetterReason> {
        let config = &self.config;
        // `find_time_ms` looks for a timestamp under the usual names; the setting `time` replaces its result.
        let input = if config.class.is_some() { mapping_input(config, record) } else { Cow::Borrowed(record.fields()) };
        let (mut fields, mut time_ms, mut missing_parts) = match config.class {
            None => normalise_builtin_format(record)?,
            Some(class) => {
                (self.remap(class, &input, record), find_time_ms(&input, record.received_ms), MissingParts::default())
            }
        };
        if let Some(source_field) = &config.time {
            let value = input.get(source_field).or_else(|| fields.get(source_field));
            time_ms = value.and_then(|value| self.time_parser.parse(value, record.received_ms));
        }
        if let Some(((end_ms, length_ms), _)) = time_ms.zip(call_time::duration_ms(&fields)).zip(config.time.as_ref()) {
            call_time::set_start(&mut fields, end_ms.saturating_sub(length_ms), &self.time_parser.zone);
        }
        fields.insert("time".into(), time_ms.unwrap_or(record.received_ms).into());
        let optional_entry = |name: &str, value: Option<Value>| value.map(|value| (name.to_owned(), value));
        fields.extend(optional_entry("logsource.product", config.product.clone().map(Value::from)));
        fields.extend(optional_entry("logsource.category", config.category.clone().map(Value::from)));
        let services = (!config.services.is_empty()).then(|| Value::from(config.services.clone()));
        fields.extend(optional_entry("logsource.service", services));
        fields.extend(config.set.clone());
        if let Some(plan) = &config.dial_plan {
            plan.apply(&mut fields);
        }
        fields.extend(optional_entry("severity_id", config.severity.map(Value::from)));
        add_defaults(&mut fields);
        schema::convert_numeric_attributes(&mut fields);
        if fields.len() > FIELDS_MAX {
            return Err(RejectReason::TooManyFields.into());
        }
        if config.validate == ValidationMode::DeadLetter {
            schema::validate(&fields)?;
        }
        missing_parts.time = time_ms.is_none();
        Ok((fields, missing_parts))
    }

    /// Applies `map` and `translate`, and treats the other fields as `unmapped` says.
    fn remap(&self, class: u32, input: &Fields, record: &Record) -> Fields {
        let config = &self.config;
        let mut fields = Fields::new();
        fields.insert("class_uid".into(), class.into());
        if class == class::BASE {
            fields.insert(PARSER_FIELD.into(), PARSER_NAME.into());
        }
        fields.extend(config.activity.map(|activity| ("activity_id".to_owned(), activity.into())));
        let mut untranslated = Vec::new();
        for (name, source_field) in &config.map {
            let Some(value) = input.get(source_field) else { continue };
            let value = match (config.translate.get(name), value) {
                (None, Value::String(text)) if name.ends_with("seconds") && text.contains(':') => {
                    parse_duration_seconds(text)
                }
                (None, value) => Some(value.clone()),
                (Some(table), Value::String(text)) => table.get(text).cloned(),
                (Some(table), value) => table.get(&value.to_string()).cloned(),
            };
            match value {
                Some(value) => fields.extend([(name.clone(), value)]),
                // The table has no translation for this value, so the original field is kept as unmapped.
                None => untranslated.push(source_field),
            }
        }
        if config.unmapped == UnmappedPolicy::AsIs {
            for (name, value) in input.iter().filter(|(name, _)| !DERIVED_FIELDS.contains(&name.as_str())) {
                fields.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        if config.unmapped == UnmappedPolicy::Keep {
            // Keeps every field that was neither mapped nor read as the timestamp.
            let is_mapped = |name: &String| {
                config.map.values().any(|source_field| source_field == name) && !untranslated.contains(&name)
            };
            let is_time = |name, value| {
                config.time.as_ref() == Some(name) && self.time_parser.parse(value, record.received_ms).is_some()
            };
            let rest = input.iter().filter(|(name, value)| !is_mapped(name) && !is_time(name, value));
            fields.extend(rest.map(|(name, value)| (format!("unmapped.{name}"), value.clone())));
        }
        fields
    }
}

/// Reads a duration such as `00:10:00` or `10:00.5`, without its fraction.
fn parse_duration_seconds(text: &str) -> Option<Value> {
    let mut parts = text.trim().split('.').next()?.split(':');
    parts.try_fold(0_u64, |sum, part| sum.checked_mul(60)?.checked_add(part.parse().ok()?)).map(Value::from)
}

/// Normalises a known format as detection does it. Also returns the time, if the event has a readable timestamp, and
/// which parts could not be read.
fn normalise_builtin_format(record: &Record) -> Result<(Fields, Option<u64>, MissingParts), DeadLetterReason> {
    let (_, event, missing_parts) = record.to_event()?;
    let time_ms = (!missing_parts.time).then_some(event.time_ms);
    Ok((event_fields(event, missing_parts), time_ms, missing_parts))
}

/// Returns the input of the mapping table: the fields that transforms have set or, if there are none, the fields of the
/// original event. Any other field that the table names is taken from the record's view.
fn mapping_input<'a>(config: &NormaliseConfig, record: &'a Record) -> Cow<'a, Fields> {
    let is_missing = |name: &&String| !record.fields().contains_key(*name);
    let missing: Vec<&String> = config.map.values().chain(&config.time).filter(is_missing).collect();
    if record.fields.is_some() && missing.is_empty() {
        return Cow::Borrowed(record.fields());
    }
    let is_input_field = |name: &String| missing.contains(&name) || record.fields.is_none() && !is_generated(name);
    let mut fields = record.view().into_owned();
    fields.retain(|name, _| is_input_field(name));
    fields.extend(record.fields().clone());
    Cow::Owned(fields)
}

/// Returns whether a field of a view describes the class or the log source, which the table replaces.
fn is_generated(name: &str) -> bool {
    let numbers = ["class_uid", "activity_id", "severity_id", "metadata.version", PARSER_FIELD];
    name.starts_with("logsource.") || DERIVED_FIELDS.contains(&name) || numbers.contains(&name)
}

/// Adds missing attributes that every event needs, and those that are derived from others.
fn add_defaults(fields: &mut Fields) {
    let number = |fields: &Fields, name: &str| fields.get(name).and_then(Value::as_u64).unwrap_or(0);
    let class = number(fields, "class_uid");
    let activity = number(fields, "activity_id");
    let product = fields.get("logsource.product").cloned().unwrap_or_else(|| "unknown".into());
    for (name, value) in [
        ("class_uid", Value::from(class)),
        ("activity_id", activity.into()),
        ("category_uid", u32::try_from(class).map_or(0, class_category).into()),
        ("type_uid", class.saturating_mul(100).saturating_add(activity).into()),
        ("severity_id", 0.into()),
        ("metadata.version", OCSF_VERSION.into()),
        ("metadata.product.name", product),
    ] {
        fields.entry(name.to_owned()).or_insert(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use events::SourceKind;
    use proptest::prelude::*;
    use serde_json::json;

    fn run(config: &str, source: SourceKind, raw: &str, fields: Option<Value>) -> Result<Fields, DeadLetterReason> {
        let normalise = toml::from_str::<NormaliseConfig>(config).unwrap().open().unwrap();
        let fields = fields.map(|object| object.as_object().unwrap().clone().into_iter().collect());
        let raw = raw.to_owned().into();
        let record = Record { source, received_ms: 1_795_467_600_000, position: None, tenant: None, raw, fields };
        normalise.normalise(&record).map(|(fields, _)| fields)
    }

    #[test]
    fn normalise_converts_hh_mm_ss_duration_to_seconds() {
        let config = "class = 0\nmap = { 'call.seconds' = 'talk' }";
        let fields = run(config, SourceKind::Syslog, "", Some(json!({"talk": "01:10:02.5"}))).unwrap();
        assert_eq!(fields["call.seconds"], 4_202);
    }

    const FIREWALL: &str = r#"
        class = 4001
        activity = 6
        product = "acme"
        services = ["firewall"]
        time = "at"
        map = { "src_endpoint.ip" = "src", "dst_endpoint.ip" = "dst", "disposition_id" = "action" }
        translate = { disposition_id = { allow = 1, deny = 2 } }
        set = { "metadata.product.vendor_name" = "Acme" }
    "#;

    #[test]
    fn normalise_renames_mapped_fields_to_ocsf() {
        let input = json!({"src": "10.0.0.1", "dst": "10.0.0.2", "action": "deny", "at": 1_700_000_000, "rule": "r1"});
        let fields = run(FIREWALL, SourceKind::Syslog, "", Some(input)).unwrap();
        let expected = json!({"class_uid": 4001, "category_uid": 4, "activity_id": 6, "type_uid": 400_106,
            "severity_id": 0, "time": 1_700_000_000_000_u64, "src_endpoint.ip": "10.0.0.1",
            "dst_endpoint.ip": "10.0.0.2", "disposition_id": 2, "unmapped.rule": "r1",
            "logsource.product": "acme", "logsource.service": ["firewall"], "metadata.product.name": "acme",
            "metadata.product.vendor_name": "Acme", "metadata.version": OCSF_VERSION});
        assert_eq!(json!(fields), expected);
    }

    #[test]
    fn normalise_can_keep_original_field_names() {
        let config = format!("{FIREWALL}unmapped = 'as_is'");
        let input = json!({"src": "10.0.0.1", "action": "deny", "at": 1_700_000_000, "rule": "r1", "type_uid": 0});
        let fields = run(&config, SourceKind::Syslog, "", Some(input)).unwrap();
        for (field, value) in [("src_endpoint.ip", "10.0.0.1"), ("src", "10.0.0.1"), ("action", "deny"), ("rule", "r1")]
        {
            assert_eq!(fields[field], value, "{field}");
        }
        assert_eq!((&fields["disposition_id"], &fields["type_uid"]), (&json!(2), &json!(400_106)));
    }

    #[test]
    fn normalise_keeps_unknown_enum_value_as_unmapped_field() {
        let input = json!({"src": "10.0.0.1", "action": "quarantine", "at": 1_700_000_000});
        let fields = run(FIREWALL, SourceKind::Syslog, "", Some(input)).unwrap();
        assert_eq!((fields.get("disposition_id"), &fields["unmapped.action"]), (None, &json!("quarantine")));
    }

    #[test]
    fn normalise_converts_numeric_ocsf_attributes_to_numbers() {
        let config =
            "class = 4001\nmap = { 'dst_endpoint.port' = 'dpt', 'src_endpoint.ip' = 'src', 'traffic.bytes' = 'n' }";
        let input = json!({"src": "10.0.0.1", "dpt": "22", "n": "many", "id": "7"});
        let fields = run(config, SourceKind::Syslog, "", Some(input)).unwrap();
        assert_eq!((&fields["dst_endpoint.port"], &fields["unmapped.id"]), (&json!(22), &json!("7")));
        assert_eq!(fields["traffic.bytes"], "many");
    }

    #[test]
    fn normalise_rejects_event_lacking_required_ocsf_attribute() {
        let reason = run(FIREWALL, SourceKind::Syslog, "", Some(json!({"at": 1}))).unwrap_err();
        assert_eq!(reason.label(), "not_ocsf");
    }

    #[test]
    fn normalise_parses_timestamp_or_uses_time_of_receipt() {
        let expected_ms = json!(1_781_489_099_000_u64);
        let time = |config: &str, source, raw: &str, fields: Option<Value>| {
            run(config, source, raw, fields).unwrap()["time"].clone()
        };
        let network_config =
            |settings: &str| format!("class = 4001\nmap = {{ 'src_endpoint.ip' = 'src' }}\n{settings}");
        for (settings, timestamp) in [
            ("time = 'at'", json!("1781489099000")),
            ("time = 'at'", json!("Jun 15 2026 02:04:59")),
            ("time = 'at'\ntime_zone = 'Europe/Berlin'", json!("2026-06-15 04:04:59")),
            (
                "time = 'at'\ntime_zone = 'Europe/Berlin'\ntime_format = '%d/%m/%Y %H:%M:%S'",
                json!("15/06/2026 04:04:59"),
            ),
            ("time = 'at'\ntime_format = '%m/%d/%Y %I:%M:%S %p'", json!("06/15/2026 02:04:59 AM")),
        ] {
            let fields = json!({"src": "10.0.0.1", "at": timestamp});
            assert_eq!(
                time(&network_config(settings), SourceKind::Syslog, "", Some(fields)),
                expected_ms,
                "{settings}"
            );
        }
        // Without the name of a field, the usual names are tried. Without a class, the event is normalised by its
        // format.
        let fields = json!({"src": "10.0.0.1", "rt": "1781489099000"});
        assert_eq!(time(&network_config(""), SourceKind::Syslog, "", Some(fields)), expected_ms);
        assert_eq!(time("time = 'when.at'", SourceKind::Ndjson, r#"{"when":{"at":1781489099}}"#, None), expected_ms);
        let fields = run(FIREWALL, SourceKind::Syslog, "", Some(json!({"src": "x", "at": "soon"}))).unwrap();
        assert_eq!((&fields["time"], &fields["unmapped.at"]), (&json!(1_795_467_600_000_u64), &json!("soon")));
        for invalid in
            ["time_zone = 'Europe/Berlin'", "time = 'at'\ntime_zone = 'Mars'", "time = 'at'\ntime_format = '%!'"]
        {
            assert!(toml::from_str::<NormaliseConfig>(invalid).unwrap().open().is_err(), "{invalid}");
        }
    }

    #[test]
    fn builtin_normalisation_conforms_to_ocsf_schema() {
        let audit = |action: &str, outcome: &str| {
            json!({"time_ms": 5, "region": "eu", "node": "eu-1", "group": 0, "action": action, "outcome": outcome,
                "tenant": "acme", "user": "ann", "session": "s", "address": "203.0.113.9", "resource": "users/ann"})
            .to_string()
        };
        let lines = [
            (
                SourceKind::Syslog,
                "<38>Jun 15 02:04:59 h sshd[1]: Failed password for ann from 203.0.113.9 port 4 ssh2".into(),
            ),
            (SourceKind::Syslog, "<38>Jun 15 04:06:19 h su(pam_unix)[2]: session closed for user cyrus".into()),
            (SourceKind::Syslog, "<13>Jun 15 04:06:19 h cron[2]: done".into()),
            (SourceKind::Ndjson, r#"{"time":5,"message":"x"}"#.into()),
            (SourceKind::Audit, audit("login.failed", "failure")),
            (SourceKind::Audit, audit("user.unlock", "success")),
            (SourceKind::Audit, audit("role.grant", "success")),
            (SourceKind::Audit, audit("record.put", "success")),
            (SourceKind::Audit, audit("tenant.create", "success")),
            (SourceKind::Audit, audit("denied", "denied")),
        ];
        let errors: Vec<String> = lines
            .iter()
            .filter_map(|(source, line)| run("", *source, line, None).err().map(|error| format!("{line}: {error}")))
            .collect();
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }

    #[test]
    fn dial_plan_converts_dialled_number_to_international_format() {
        let line = "NOTICE: acc [acc.c:287]: acc_log_request(): ACC: call missed: timestamp=1781489099;\
                    method=INVITE;call_id=c;code=486;reason=Busy;src_user=2001;dst_user=8765550100";
        let fields = run("dial_plan = { country = '1', international = '011' }", SourceKind::Syslog, line, None);
        assert_eq!(fields.unwrap()["call.destination"], "+18765550100");
    }

    #[test]
    fn normalise_rejects_holdfast_as_product_name() {
        let config: NormaliseConfig = toml::from_str("class = 0\nproduct = 'holdfast'").unwrap();
        assert!(config.open().is_err());
        let forged = run("", SourceKind::Ndjson, r#"{"product":"holdfast"}"#, None);
        assert_eq!(forged.unwrap_err().label(), "bad_field");
    }

    proptest! {
        #[test]
        fn normalising_arbitrary_lines_yields_valid_ocsf_or_error(raw in "\\PC*", kind in 0..2_usize) {
            let kind = [SourceKind::Syslog, SourceKind::Ndjson][kind];
            if let Ok(fields) = run("", kind, &raw, None) {
                prop_assert_eq!(schema::validate(&fields), Ok(()));
            }
        }
        #[test]
        fn normalise_never_panics_on_arbitrary_field_values(src in ".*", timestamp: i64, action in ".*") {
            let _ = run(FIREWALL, SourceKind::Syslog, "", Some(json!({"src": src, "at": timestamp, "action": action})));
        }
    }
}
