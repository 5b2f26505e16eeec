//! The requirements of OCSF 1.4 for the classes that the platform uses: activities, required attributes, and groups of
//! attributes of which one is required. An object counts as present if one of its flat names is, such as `user.name`
//! for `user`.
//!
//! Source: <https://schema.ocsf.io/1.4.0/>. For other classes, including those of extensions, only the attributes that
//! every event needs are checked. Activities added by later versions are accepted.

use super::reason::DeadLetterReason;
use events::event::Fields;
use events::normalise::{class, class_category};
use serde_json::Value;
use std::ops::Bound;

/// The requirements for a class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClassSchema {
    pub uid: u32,
    pub name: &'static str,
    /// The largest activity number. Activities begin at 1; 0 (unknown) and 99 (other) are valid in every class.
    pub activity_max: u32,
    pub required: &'static [&'static str],
    /// The attributes of which at least one is required.
    pub one_of: &'static [&'static str],
}

const fn class_schema(
    uid: u32,
    name: &'static str,
    activity_max: u32,
    required: &'static [&'static str],
    one_of: &'static [&'static str],
) -> ClassSchema {
    ClassSchema { uid, name, activity_max, required, one_of }
}

/// The classes, sorted by number.
pub const CLASSES: [ClassSchema; 10] = [
    class_schema(class::BASE, "Base Event", 0, &[], &[]),
    class_schema(class::PROCESS, "Process Activity", 5, &["actor", "device", "process"], &[]),
    class_schema(class::DETECTION_FINDING, "Detection Finding", 3, &["finding_info.uid"], &[]),
    class_schema(
        class::INCIDENT_FINDING,
        "Incident Finding",
        3,
        &["finding_info_list", "status_id"],
        &["assignee", "assignee_group"],
    ),
    class_schema(class::ACCOUNT_CHANGE, "Account Change", 12, &["user"], &[]),
    class_schema(class::AUTHENTICATION, "Authentication", 6, &["user"], &["service", "dst_endpoint"]),
    class_schema(class::USER_ACCESS, "User Access Management", 2, &["privileges", "user"], &[]),
    class_schema(class::NETWORK, "Network Activity", 7, &[], &["dst_endpoint", "src_endpoint"]),
    class_schema(class::API_ACTIVITY, "API Activity", 4, &["actor", "api.operation", "src_endpoint"], &[]),
    class_schema(
        class::DATASTORE,
        "Datastore Activity",
        10,
        &["actor", "src_endpoint"],
        &["database", "databucket", "table"],
    ),
];

/// The largest category number.
const CATEGORY_MAX: u32 = 8;
/// The version to which the activity numbers apply, as major and minor. Later versions have more activities.
const LISTED_VERSION: [u32; 2] = [1, 4];

/// Validates the fields of an event against its class.
///
/// # Errors
/// The first attribute that is missing or invalid.
pub fn validate(fields: &Fields) -> Result<(), DeadLetterReason> {
    let number = |attribute: &str| fields.get(attribute).and_then(Value::as_u64);
    let class_uid = number("class_uid").and_then(|uid| u32::try_from(uid).ok());
    let reject = |attribute: &str, reason| {
        Err(DeadLetterReason::NotOcsf { class_uid: class_uid.unwrap_or(0), attribute: attribute.to_owned(), reason })
    };
    let Some(uid) = class_uid else { return reject("class_uid", "is missing or not a number") };
    for attribute in ["activity_id", "category_uid", "severity_id", "time", "type_uid"] {
        if number(attribute).is_none() {
            return reject(attribute, "is missing or not a number");
        }
    }
    let activity = number("activity_id").unwrap_or(0);
    let category = class_category(uid);
    if number("category_uid") != Some(category.into()) || category > CATEGORY_MAX {
        return reject("category_uid", "does not match the class");
    }
    if number("type_uid") != Some((u64::from(uid) * 100).saturating_add(activity)) {
        return reject("type_uid", "is not 100 × class_uid + activity_id");
    }
    if !matches!(number("severity_id"), Some(0..=6 | 99)) {
        return reject("severity_id", "is not 0 to 6 or 99");
    }
    for attribute in ["metadata.product", "metadata.version"] {
        if !is_present(fields, attribute) {
            return reject(attribute, "is missing");
        }
    }
    let Some(class) = CLASSES.iter().find(|class| class.uid == uid) else { return Ok(()) };
    // An unlisted activity is valid if it is 99 (other), or if the event is of a later version.
    if activity != 99 && activity > u64::from(class.activity_max) && has_listed_activities(fields) {
        return reject("activity_id", "is not an activity of the class");
    }
    if let Some(missing) = class.required.iter().find(|attribute| !is_present(fields, attribute)) {
        return reject(missing, "is missing");
    }
    if !class.one_of.is_empty() && !class.one_of.iter().any(|attribute| is_present(fields, attribute)) {
        return reject(&class.one_of.join(" or "), "is missing");
    }
    Ok(())
}

/// Returns whether the event's OCSF version is at most [`LISTED_VERSION`], so that [`CLASSES`] has all its activities.
fn has_listed_activities(fields: &Fields) -> bool {
    let version = fields.get("metadata.version").and_then(Value::as_str).unwrap_or_default();
    let mut numbers = version.split('.').map(|part| part.parse().ok());
    matches!([numbers.next().flatten(), numbers.next().flatten()], [Some(major), Some(minor)] if [major, minor] <= LISTED_VERSION)
}

/// The last parts of names whose values are numbers in OCSF, in addition to those that end in `_id`.
const NUMERIC_ATTRIBUTES: [&str; 15] = [
    "port",
    "pid",
    "tid",
    "count",
    "size",
    "bytes",
    "bytes_in",
    "bytes_out",
    "packets",
    "packets_in",
    "packets_out",
    "duration",
    "exit_code",
    "start_time",
    "end_time",
];

/// Converts texts to numbers in attributes that are numbers in OCSF. Text formats contain only texts.
pub fn convert_numeric_attributes(fields: &mut Fields) {
    for (name, value) in fields.iter_mut().filter(|(name, _)| !name.starts_with("unmapped.")) {
        let last = name.rsplit('.').next().unwrap_or_default();
        if (last.ends_with("_id") || NUMERIC_ATTRIBUTES.contains(&last))
            && let Some(number) = value.as_str().and_then(|text| text.parse::<i64>().ok())
        {
            *value = number.into();
        }
    }
}

/// Returns whether an attribute, or a part of it, has a value.
fn is_present(fields: &Fields, attribute: &str) -> bool {
    let has_value = |value: &Value| !matches!(value, Value::Null) && value.as_str() != Some("");
    if fields.get(attribute).is_some_and(has_value) {
        return true;
    }
    let prefix = format!("{attribute}.");
    let bounds = (Bound::Included(prefix.as_str()), Bound::Unbounded);
    fields.range::<str, _>(bounds).take_while(|(name, _)| name.starts_with(&prefix)).any(|(_, value)| has_value(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn login_event() -> Fields {
        let object = json!({"class_uid": 3002, "category_uid": 3, "activity_id": 1, "type_uid": 300_201,
            "severity_id": 1, "time": 5, "user": {"name": "ann"}, "service": {"name": "sshd"},
            "metadata": {"version": "1.4.0", "product": {"name": "x"}}});
        let mut fields = Fields::new();
        events::normalise::flatten(object.as_object().unwrap(), &mut fields);
        fields
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut Fields), expected: Option<&str>) {
        let mut fields = login_event();
        change(&mut fields);
        let error = validate(&fields).err();
        let attribute = error.map(|reason| match reason {
            DeadLetterReason::NotOcsf { attribute, .. } => attribute,
            other => panic!("{other}"),
        });
        assert_eq!(attribute.as_deref(), expected);
    }

    #[test]
    fn ocsf_validation_enforces_requirements_of_event_class() {
        check(|_| {}, None);
        for attribute in ["class_uid", "category_uid", "activity_id", "type_uid", "severity_id", "time"] {
            check(|fields| drop(fields.remove(attribute)), Some(attribute));
        }
        check(|fields| drop(fields.remove("user.name")), Some("user"));
        check(|fields| drop(fields.insert("user.name".into(), json!(""))), Some("user"));
        check(|fields| drop(fields.remove("service.name")), Some("service or dst_endpoint"));
        check(|fields| drop(fields.remove("metadata.product.name")), Some("metadata.product"));
        check(|fields| drop(fields.insert("severity_id".into(), json!(7))), Some("severity_id"));
        check(|fields| drop(fields.insert("category_uid".into(), json!(4))), Some("category_uid"));
        check(
            |fields| fields.extend([("activity_id".into(), json!(8)), ("type_uid".into(), json!(300_208))]),
            Some("activity_id"),
        );
    }

    #[test]
    fn ocsf_validation_accepts_extensions_and_later_versions() {
        let registry = [("class_uid", 201_001), ("category_uid", 1), ("type_uid", 20_100_101)];
        check(|fields| fields.extend(registry.map(|(name, number)| (name.to_owned(), json!(number)))), None);
        let change = |version: &'static str| {
            move |fields: &mut Fields| {
                let overrides =
                    [("activity_id", json!(7)), ("type_uid", json!(300_207)), ("metadata.version", json!(version))];
                fields.extend(overrides.map(|(name, value)| (name.to_owned(), value)));
            }
        };
        check(change("1.6.0"), None);
        check(change("2.0.0-dev"), None);
        check(change("1.4.0"), Some("activity_id"));
        check(change("1.0.0"), Some("activity_id"));
    }

    #[test]
    fn similarly_named_field_does_not_satisfy_required_ocsf_attribute() {
        check(
            |fields| {
                fields.remove("user.name");
                fields.insert("user_name".into(), json!("ann"));
            },
            Some("user"),
        );
    }

    proptest! {
        #[test]
        fn ocsf_validation_never_panics_on_arbitrary_numbers(class: u64, activity: u64, category: u64) {
            let mut fields = login_event();
            fields.extend([("class_uid", class), ("activity_id", activity), ("category_uid", category)]
                .map(|(name, number)| (name.to_owned(), json!(number))));
            let _ = validate(&fields);
        }
    }
}
