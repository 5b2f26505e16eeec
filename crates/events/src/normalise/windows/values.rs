//! Windows event values that arrive without names. Their names follow from their order or from the message.

use serde_json::Value;
use std::collections::HashMap;
use std::sync::LazyLock;

/// The names of values by service and event id, in their order.
const NAMES_TABLE: &str = include_str!("values.txt");
/// The four values with which most events of the security log begin. The list abbreviates them.
const SUBJECT_FIELDS: [&str; 4] = ["SubjectUserSid", "SubjectUserName", "SubjectDomainName", "SubjectLogonId"];

static VALUE_NAMES: LazyLock<HashMap<(&str, u32), Vec<Vec<&str>>>> = LazyLock::new(|| {
    let mut all: HashMap<_, Vec<Vec<&str>>> = HashMap::new();
    for line in NAMES_TABLE.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let Some((service, event_id)) = words.next().zip(words.next().and_then(|id| id.parse().ok())) else { continue };
        let names = words.flat_map(|word| if word == "Subject*" { SUBJECT_FIELDS.to_vec() } else { vec![word] });
        all.entry((service, event_id)).or_default().push(names.collect());
    }
    all
});

/// Returns the names of an event's values in their order, or `None` if they are unknown.
///
/// If the event has had several versions, the number of values selects one. If no version fits, the latest one is used,
/// because newer versions add values at the end.
pub(super) fn positional_names(service: &'static str, event_id: u32, count: usize) -> Option<&'static [&'static str]> {
    let versions = VALUE_NAMES.get(&(service, event_id))?;
    let selected = versions.iter().find(|version| version.len() == count).or_else(|| versions.last());
    selected.map(Vec::as_slice)
}

/// Returns the values in a message of Sysmon, which has a line `Name: value` for each. The given values determine where
/// each one ends, whatever it contains.
pub(super) fn parse_sysmon_message(message: &str, values: &[Value]) -> Vec<(String, Value)> {
    let Some((_, lines)) = message.split_once('\n') else { return Vec::new() };
    parse_with_values(lines, values).unwrap_or_else(|| parse_by_lines(lines))
}

/// Reads the name before each of the known values. Returns `None` if the message does not contain them in order.
fn parse_with_values(mut rest: &str, values: &[Value]) -> Option<Vec<(String, Value)>> {
    let mut pairs = Vec::with_capacity(values.len());
    for value in values {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (name, after) = rest.split_once(':').filter(|(name, _)| is_name(name))?;
        let after = after.strip_prefix(' ').unwrap_or(after);
        let matched = after.get(..text.len()).filter(|matched| matched.eq_ignore_ascii_case(&text))?;
        rest = after[matched.len()..].trim_start_matches(['\r', '\n']);
        pairs.push((name.to_owned(), value.clone()));
    }
    (!pairs.is_empty()).then_some(pairs)
}

/// Reads a message line by line. A line in another format continues the previous value. If a name occurs twice, the
/// first value counts.
fn parse_by_lines(lines: &str) -> Vec<(String, Value)> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    for line in lines.lines() {
        match line.split_once(':').filter(|(name, _)| is_name(name)) {
            Some((name, value)) => pairs.push((name.to_owned(), value.strip_prefix(' ').unwrap_or(value).to_owned())),
            None => {
                if let Some((_, value)) = pairs.last_mut() {
                    value.extend(["\n", line]);
                }
            }
        }
    }
    let mut seen = std::collections::BTreeSet::new();
    pairs.retain(|(name, _)| seen.insert(name.clone()));
    pairs.into_iter().map(|(name, value)| (name, value.trim_end().into())).collect()
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_uppercase()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unnamed_windows_event_values_are_named_by_position() {
        let security_names = |event_id, count| positional_names("security", event_id, count).unwrap();
        assert_eq!(security_names(4625, 21)[..6], [&SUBJECT_FIELDS[..], &["TargetUserSid", "TargetUserName"]].concat());
        assert_eq!(security_names(4656, 15)[10], "AccessMask");
        assert_eq!((security_names(4656, 17)[10], security_names(4656, 19)[10]), ("AccessReason", "AccessReason"));
        assert_eq!(positional_names("security", 1, 3), None);
        for (service, versions) in VALUE_NAMES.iter() {
            assert!(versions.iter().all(|version| version.iter().all(|name| !name.is_empty())), "{service:?}");
        }
    }

    #[test]
    fn line_break_in_sysmon_value_cannot_forge_field() {
        let command = "cmd /c a\r\nParentImage: C:\\good.exe";
        let message = format!(
            "Process Create:\r\nImage: C:\\cmd.exe\r\nProcessId: 7\r\nUser: \r\nCommandLine: {command}\r\nParentImage: C:\\evil.exe"
        );
        let values = [json!("C:\\cmd.exe"), json!(7), json!(""), json!(command), json!("C:\\evil.exe")];
        let parsed = parse_sysmon_message(&message, &values);
        let names: Vec<_> = parsed.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["Image", "ProcessId", "User", "CommandLine", "ParentImage"]);
        assert_eq!(parsed[4].1, "C:\\evil.exe");
        let parsed =
            parse_sysmon_message("Registry value set:\r\nTargetObject: HKLM\\x\r\nDetails: a\r\nb: c\r\n", &[]);
        assert_eq!(parsed, [("TargetObject".to_owned(), json!("HKLM\\x")), ("Details".to_owned(), json!("a\nb: c"))]);
        assert_eq!(parse_sysmon_message("one line", &[]), []);
    }
}
