//! Log sources in the terms of Sigma's taxonomy, derived from an event's own labels and from its structure.
//!
//! The event's own labels take precedence. If it names its category, no category or service is derived.

use super::ocsf::{self, OWN_PRODUCT};
use super::windows;
use crate::event::{Fields, LogSource};
use crate::source::text::fold_case;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Pairs of a category and its more general parent. The tables of sources list only the former.
const PARENT_CATEGORIES: [(&str, &str); 4] = [
    ("registry_add", "registry_event"),
    ("registry_delete", "registry_event"),
    ("registry_rename", "registry_event"),
    ("registry_set", "registry_event"),
];

/// Programs whose lines may report logins. They log to `auth.log`, even if a line has no facility.
pub(super) const AUTH_PROGRAMS: [&str; 6] = ["sshd", "su", "sudo", "login", "gdm", "ftpd"];
/// Pairs of a program and its service name in Sigma's rules.
const PROGRAM_SERVICES: [(&str, &str); 11] = [
    ("anacron", "cron"),
    ("apache2", "apache"),
    ("audisp", "auditd"),
    ("audispd", "auditd"),
    ("audit", "auditd"),
    ("clamd", "clamav"),
    ("crond", "cron"),
    ("crontab", "cron"),
    ("freshclam", "clamav"),
    ("guacd", "guacamole"),
    ("httpd", "apache"),
];
/// The syslog facilities for logins and for messages with restricted access.
const AUTH_FACILITIES: [u8; 2] = [4, 10];
/// The product of lines that name no other.
const LINUX: &str = "linux";
/// The syslog facility for scheduled programs.
const CRON_FACILITY: u8 = 9;

/// The field for the operating system of an OCSF event.
pub const OS_FIELD: &str = "device.os.type_id";

/// The class of an OCSF event; zeros if the event is not OCSF.
#[derive(Clone, Copy, Debug, Default)]
pub struct OcsfClass {
    pub class_uid: u32,
    pub activity_id: u32,
    /// The operating system, from [`OS_FIELD`].
    pub os_type_id: u64,
}

/// Returns whether a product claims to be the platform. Only its own audit stream may do so.
pub fn is_own_product(product: &str) -> bool {
    product.len() >= OWN_PRODUCT.len() && fold_case(product.trim()) == OWN_PRODUCT
}

/// Returns the log source of a JSON event, and whether it is a Windows event. The fields of a Windows event are also
/// added under the names that rules use.
pub(super) fn from_object(
    object: &Map<String, Value>,
    containers: &BTreeSet<String>,
    class: OcsfClass,
    fields: &mut Fields,
) -> (LogSource, bool) {
    let text = |name: &str| label_value(fields, name).and_then(Value::as_str).map(Arc::from);
    let mut categories = label_texts(fields, "category").into_iter();
    let source = LogSource {
        product: text("product"),
        category: categories.next(),
        further_categories: categories.collect(),
        services: label_texts(fields, "service"),
    };
    let windows = windows::enrich(object, containers, fields);
    (add_derived_labels(source, windows.as_ref(), class), windows.is_some())
}

/// Merges the log source of a message with the log source of its carrier. The carrier's product wins, unless it is only
/// the operating system that syslog implies.
pub(super) fn merge(message: LogSource, mut carrier: LogSource) -> LogSource {
    let carrier_product = carrier.product.clone().filter(|product| &**product != LINUX);
    let mut categories: Vec<Arc<str>> = carrier.category.into_iter().chain(carrier.further_categories).collect();
    let add = |names: &mut Vec<Arc<str>>, name: Arc<str>| {
        if !names.contains(&name) {
            names.push(name);
        }
    };
    message.category.into_iter().chain(message.further_categories).for_each(|name| add(&mut categories, name));
    message.services.into_iter().for_each(|name| add(&mut carrier.services, name));
    let mut categories = categories.into_iter();
    LogSource {
        product: carrier_product.or(message.product).or(carrier.product),
        category: categories.next(),
        further_categories: categories.collect(),
        services: carrier.services,
    }
}

/// Returns the field `logsource.NAME`, or else `NAME`.
fn label_value<'a>(fields: &'a Fields, name: &str) -> Option<&'a Value> {
    fields.get(&format!("logsource.{name}")).or_else(|| fields.get(name))
}

/// Returns the texts of a label, which may be a single text or a list.
fn label_texts(fields: &Fields, name: &str) -> Vec<Arc<str>> {
    let values =
        label_value(fields, name).map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    values.unwrap_or_default().iter().filter_map(Value::as_str).map(Arc::from).collect()
}

/// Fills in what the labels omit: from the Windows channel, else from the OCSF class. Then adds parent categories.
pub fn add_derived_labels(
    mut source: LogSource,
    windows: Option<&windows::SigmaTaxonomy>,
    class: OcsfClass,
) -> LogSource {
    // `windows` has the Sigma names for the event's channel. They apply unless its label names another product.
    if let Some(taxonomy) = windows
        && source.product.as_deref().is_none_or(|product| fold_case(product.trim()) == taxonomy.product)
    {
        source.product.get_or_insert_with(|| taxonomy.product.into());
        if source.category.is_none() {
            let mut categories = taxonomy.categories.iter().copied().map(Arc::from);
            source.category = categories.next();
            source.further_categories = categories.collect();
            if source.services.is_empty() {
                source.services.extend(taxonomy.services.iter().copied().map(Arc::from));
            }
        }
    }
    if windows.is_none() && class.class_uid > 0 {
        source.product = source.product.or_else(|| ocsf::os_product(class.os_type_id).map(Arc::from));
        if source.category.is_none() {
            let mut categories =
                ocsf::sigma_categories(class.class_uid, class.activity_id).iter().copied().map(Arc::from);
            source.category = categories.next();
            source.further_categories = categories.collect();
        }
    }
    for (child, parent) in PARENT_CATEGORIES {
        let has_category =
            |source: &LogSource, name: &str| source.categories().any(|category| fold_case(category.trim()) == name);
        if has_category(&source, child) && !has_category(&source, parent) {
            source.further_categories.push(parent.into());
        }
    }
    source
}

/// Returns the product for an operating system, given by its OpenTelemetry name.
pub(super) fn otel_os_product(system: &str) -> &str {
    if system == "darwin" { "macos" } else { system }
}

/// Returns the log source of a syslog line, by its program and by the log file that it conventionally belongs to.
pub(super) fn from_syslog(program: &str, facility: Option<u8>) -> LogSource {
    let mut services: Vec<Arc<str>> = vec!["syslog".into()];
    let mut add = |service: &str| {
        if !service.is_empty() && !services.iter().any(|existing| **existing == *service) {
            services.push(service.into());
        }
    };
    add(program);
    let name = fold_case(program);
    PROGRAM_SERVICES.iter().filter(|(program, _)| *program == name).for_each(|(_, service)| add(service));
    if AUTH_PROGRAMS.contains(&&*name) || facility.is_some_and(|facility| AUTH_FACILITIES.contains(&facility)) {
        add("auth");
    }
    if facility == Some(CRON_FACILITY) {
        add("cron");
    }
    LogSource { product: Some(LINUX.into()), services, ..LogSource::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn log_source_of_event(event: &Value) -> LogSource {
        let object = event.as_object().unwrap();
        let mut fields = Fields::new();
        crate::normalise::flatten(object, &mut fields);
        from_object(object, &crate::normalise::containers::names_in_object(object), OcsfClass::default(), &mut fields).0
    }

    fn labels(source: &LogSource) -> (Option<&str>, Vec<&str>, Vec<&str>) {
        let services = source.services.iter().map(AsRef::as_ref).collect();
        (source.product.as_deref(), source.categories().collect(), services)
    }

    #[test]
    fn event_labels_override_derived_log_source() {
        let labelled =
            log_source_of_event(&json!({"product": "Windows", "category": ["registry_set", "x"], "service": "s"}));
        assert_eq!(labels(&labelled), (Some("Windows"), vec!["registry_set", "x", "registry_event"], vec!["s"]));
        let sysmon = json!({"Channel": "Microsoft-Windows-Sysmon/Operational", "EventID": 1});
        let sysmon_with = |name: &str, value: &str| {
            let mut event = sysmon.clone();
            event[name] = json!(value);
            log_source_of_event(&event)
        };
        assert_eq!(labels(&log_source_of_event(&sysmon)), (Some("windows"), vec!["process_creation"], vec!["sysmon"]));
        assert_eq!(
            labels(&sysmon_with("product", " WINDOWS ")),
            (Some(" WINDOWS "), vec!["process_creation"], vec!["sysmon"])
        );
        assert_eq!(labels(&sysmon_with("product", "ours")), (Some("ours"), vec![], vec![]));
        assert_eq!(labels(&sysmon_with("category", "file_event")), (Some("windows"), vec!["file_event"], vec![]));
        assert_eq!(labels(&sysmon_with("service", "edr")), (Some("windows"), vec!["process_creation"], vec!["edr"]));
    }

    #[test]
    fn log_source_services_derive_from_syslog_program_and_facility() {
        let services = |program: &str, facility| {
            let source = from_syslog(program, facility);
            source.services.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(services("pkexec", Some(10)), "syslog pkexec auth");
        assert_eq!(services("sshd", Some(4)), "syslog sshd auth");
        assert_eq!(services("sshd", None), "syslog sshd auth");
        assert_eq!(services("crontab", Some(9)), "syslog crontab cron");
        assert_eq!(services("CRON", Some(9)), "syslog CRON cron");
        assert_eq!(services("named", Some(3)), "syslog named");
        assert_eq!(services("", None), "syslog");
    }

    #[test]
    fn reserved_product_name_check_ignores_case_and_spaces() {
        for forged in ["holdfast", "Holdfast", " HOLDFAST\t", "holdfa\u{17f}t"] {
            assert!(is_own_product(forged), "{forged:?}");
        }
        assert!(!is_own_product("holdfast-agent") && !is_own_product("hold"));
    }
}
