//! Windows event values that arrive without names. Their names follow from their order or from the message.

use serde_json::Value;
use std::collections::HashMap;
use std::sync::LazyLock;

/// The names of values by service and event id, in their order.
const LISTED: &str = include_str!("values.txt");
/// The four values with which most events of the security log begin. The list abbreviates them.
const SUBJECT: [&str; 4] = ["SubjectUserSid", "SubjectUserName", "SubjectDomainName", "SubjectLogonId"];

static NAMES: LazyLock<HashMap<(&str, u32), Vec<Vec<&str>>>> = LazyLock::new(|| {
    let mut all: HashMap<_, Vec<Vec<&str>>> = HashMap::new();
    for line in LISTED.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split(' ');
        let Some((service, event_id)) = words.next().zip(words.next().and_then(|id| id.parse().ok())) else { continue };
        let names = words.flat_map(|word| if word == "Subject*" { SUBJECT.to_vec() } else { vec![word] });
        all.entry((service, event_id)).or_default().push(names.collect());
    }
    all
});

/// Returns the names of an event's values in their order, or `None` if they are unknown.
///
/// If the event has had several versions, the number of values selects one. If no version fits, the latest one is used,
/// because newer versions add values at the end.
pub(super) fn names(service: &'static str, event_id: u32, count: usize) -> Option<&'static [&'static str]> {
    let versions = NAMES.get(&(service, event_id))?;
    let fitting = versions.iter().find(|version| version.len() == count).or_else(|| versions.last());
    fitting.map(Vec::as_slice)
}

/// Returns the values in a message of Sysmon, which has a line `Name: value` for each. The given values determine where
/// each one ends, whatever it contains.
pub(super) fn of_message(message: &str, values: &[Value]) -> Vec<(String, Value)> {
    let Some((_, lines)) = message.split_once('\n') else { return Vec::new() };
    by_values(lines, values).unwrap_or_else(|| by_lines(lines))
}

/// Reads the name before each of the known values. Returns `None` if the message does not contain them in order.
fn by_values(mut rest: &str, values: &[Value]) -> Option<Vec<(String, Value)>> {
    let mut found = Vec::with_capacity(values.len());
    for value in values {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (name, after) = rest.split_once(':').filter(|(name, _)| is_name(name))?;
        let after = after.strip_prefix(' ').unwrap_or(after);
        let shown = after.get(..text.len()).filter(|shown| shown.eq_ignore_ascii_case(&text))?;
        rest = after[shown.len()..].trim_start_matches(['\r', '\n']);
        found.push((name.to_owned(), value.clone()));
    }
    (!found.is_empty()).then_some(found)
}

/// Reads a message line by line. A line in another format continues the previous value. If a name occurs twice, the
/// first value counts.
fn by_lines(lines: &str) -> Vec<(String, Value)> {
    let mut found: Vec<(String, String)> = Vec::new();
    for line in lines.lines() {
        match line.split_once(':').filter(|(name, _)| is_name(name)) {
            Some((name, value)) => found.push((name.to_owned(), value.strip_prefix(' ').unwrap_or(value).to_owned())),
            None => {
                if let Some((_, value)) = found.last_mut() {
                    value.extend(["\n", line]);
                }
            }
        }
    }
    let mut known = std::collections::BTreeSet::new();
    found.retain(|(name, _)| known.insert(name.clone()));
    found.into_iter().map(|(name, value)| (name, value.trim_end().into())).collect()
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_uppercase()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_are_named_by_their_order_and_number() {
        let of = |event_id, count| names("security", event_id, count).unwrap();
        assert_eq!(of(4625, 21)[..6], [&SUBJECT[..], &["TargetUserSid", "TargetUserName"]].concat());
        assert_eq!(of(4656, 15)[10], "AccessMask");
        assert_eq!((of(4656, 17)[10], of(4656, 19)[10]), ("AccessReason", "AccessReason"));
        assert_eq!(names("security", 1, 3), None);
        for (service, forms) in NAMES.iter() {
            assert!(forms.iter().all(|form| form.iter().all(|name| !name.is_empty())), "{service:?}");
        }
    }

    #[test]
    fn a_line_break_in_a_value_names_nothing() {
        let command = "cmd /c a\r\nParentImage: C:\\good.exe";
        let message = format!(
            "Process Create:\r\nImage: C:\\cmd.exe\r\nProcessId: 7\r\nUser: \r\nCommandLine: {command}\r\nParentImage: C:\\evil.exe"
        );
        let values = [json!("C:\\cmd.exe"), json!(7), json!(""), json!(command), json!("C:\\evil.exe")];
        let told = of_message(&message, &values);
        let names: Vec<_> = told.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["Image", "ProcessId", "User", "CommandLine", "ParentImage"]);
        assert_eq!(told[4].1, "C:\\evil.exe");
        let told = of_message("Registry value set:\r\nTargetObject: HKLM\\x\r\nDetails: a\r\nb: c\r\n", &[]);
        assert_eq!(told, [("TargetObject".to_owned(), json!("HKLM\\x")), ("Details".to_owned(), json!("a\nb: c"))]);
        assert_eq!(of_message("one line", &[]), []);
    }
}
