//! Validates and normalises one value, by the type of its field.

use super::dates;
use super::kinds::{FieldType, RegisterField, normalise_name};
use crate::types::DateOrder;
use api::problem::Violation;
use identity::Account;
use machine::control::ControlState;
use model::TenantId;
use model::register::RegisterEntry;

pub const TEXT_CHARACTERS_MAX: usize = 2_000;
/// The number of characters of a value that a message repeats.
const QUOTED_CHARACTERS_MAX: usize = 70;

/// The state against which input is checked.
pub struct ValidationContext<'a> {
    pub control: &'a ControlState,
    pub tenant: TenantId,
    /// The login of the account that writes.
    pub author: &'a str,
    pub now_ms: u64,
    pub date_order: Option<DateOrder>,
}

impl<'a> ValidationContext<'a> {
    /// Removed regions and nodes count, so that the entries which name them can still be changed.
    fn is_region(&self, name: &str) -> bool {
        let topology = &self.control.topology;
        topology.cluster.region_by_name(name).is_some()
            || topology.former_regions.values().any(|former| former.name == name)
    }

    fn is_node(&self, name: &str) -> bool {
        let topology = &self.control.topology;
        topology.cluster.node_by_name(name).is_some()
            || topology.former_nodes.values().any(|former| former.name == name)
    }

    /// Returns an entry, even a closed one.
    pub fn stored_entry(&self, kind: &str, id: &str) -> Option<&'a RegisterEntry> {
        self.control.register(self.tenant).get(kind, id).map(|entry| &**entry)
    }

    /// Returns an account of the tenant. Those of other tenants are treated as if they did not exist.
    pub fn account(&self, login: &str) -> Option<&'a Account> {
        self.control.user(login).map(|account| &**account).filter(|account| account.tenant == self.tenant)
    }

    /// Returns a person of the tenant, who may have left.
    pub fn person(&self, login: &str) -> Option<&'a Account> {
        self.account(login).filter(|account| self.control.profile(account.id).service_account.is_none())
    }
}

pub fn new_violation(field_name: &str, message: impl Into<String>) -> Violation {
    Violation { at: field_name.to_owned(), message: message.into() }
}

/// Quotes the start of a value for a message.
pub fn quote_excerpt(value: &str) -> String {
    let excerpt: String =
        value.chars().filter(|character| !character.is_control()).take(QUOTED_CHARACTERS_MAX).collect();
    format!("'{excerpt}'")
}

/// Returns a text on one line, with single spaces.
pub fn normalise_line(text: &str) -> Result<String, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.chars().count() > TEXT_CHARACTERS_MAX {
        return Err(format!("a text has at most {TEXT_CHARACTERS_MAX} characters"));
    }
    if text.contains(char::is_control) { Err("the text has control characters: remove them".into()) } else { Ok(text) }
}

/// Returns the normal form of a value; empty if there is none.
pub fn normalise_value(ctx: &ValidationContext<'_>, field: &RegisterField, text: &str) -> Result<String, String> {
    let parts: Vec<&str> = if field.is_list { text.split([',', ';', '\n']).collect() } else { vec![text] };
    normalise_line(text)?;
    let mut items = Vec::new();
    for part in parts.into_iter().filter(|part| !part.trim().is_empty()) {
        let part = normalise_line(part)?;
        let item = if field.choices.is_empty() {
            normalise_typed(ctx, field.field_type, &part)?
        } else {
            match_choice(field, &part)?
        };
        if !items.contains(&item) {
            items.push(item);
        }
    }
    Ok(items.join(", "))
}

/// Normalises a value as far as a client can, which does not know the cluster's names.
pub fn normalise_offline(field: &RegisterField, text: &str) -> String {
    let ctx = ValidationContext {
        control: &ControlState::default(),
        tenant: TenantId::PLATFORM,
        author: "",
        now_ms: 0,
        date_order: None,
    };
    let names = || Vec::from_iter(text.split(',').map(str::trim)).join(", ");
    normalise_value(&ctx, field, text).unwrap_or_else(|_| if field.is_list { names() } else { text.to_owned() })
}

pub fn parse_flag(text: &str) -> Result<bool, String> {
    match text.trim().to_lowercase().as_str() {
        "yes" | "y" | "true" | "1" | "x" | "on" | "ok" | "pass" | "passed" | "ja" | "wahr" => Ok(true),
        "no" | "n" | "false" | "0" | "off" | "fail" | "failed" | "nein" | "falsch" => Ok(false),
        _ => Err(format!("{} is neither yes nor no", quote_excerpt(text))),
    }
}

pub fn parse_sha256(text: &str) -> Result<String, String> {
    let lower = text.trim().to_lowercase();
    let digits = lower.strip_prefix("sha256:").unwrap_or(&lower);
    let is_hash = digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hash
        .then(|| digits.to_owned())
        .ok_or_else(|| format!("{} is not a SHA-256: use `sha256sum`", quote_excerpt(text)))
}

fn match_choice(field: &RegisterField, text: &str) -> Result<String, String> {
    let mut spellings = field.choices.iter().map(|choice| (choice, choice)).chain(&field.aliases);
    let matched = spellings
        .find(|(spelling, _)| normalise_name(spelling) == normalise_name(text))
        .map(|(_, choice)| choice.clone());
    matched.ok_or_else(|| format!("{} is not one of {}", quote_excerpt(text), field.choices.join(", ")))
}

fn normalise_typed(ctx: &ValidationContext<'_>, field_type: FieldType, text: &str) -> Result<String, String> {
    let lower = text.to_lowercase();
    let require = |is_valid: bool, value: &str, expected: &str| {
        if is_valid { Ok(value.to_owned()) } else { Err(format!("{} is not {expected}", quote_excerpt(text))) }
    };
    match field_type {
        FieldType::Text => Ok(text.to_owned()),
        FieldType::Word => require(!text.contains([',', ';', ':']), &lower, "one term, without , ; and :"),
        FieldType::Flag => parse_flag(text).map(|is_set| if is_set { "yes" } else { "no" }.to_owned()),
        FieldType::Number => parse_number(text).map(|number| number.to_string()),
        FieldType::Count => {
            let count = parse_number(text)?;
            require(count >= 1.0 && count.fract() == 0.0, &count.to_string(), "a whole number from 1")
        }
        FieldType::Duration => {
            require(model::duration::parse(text).is_ok_and(|ms| ms > 0), text, "a duration such as 15m")
        }
        FieldType::Date => dates::parse(text, ctx.date_order).map(dates::format_day),
        FieldType::Sha256 => parse_sha256(text),
        FieldType::Url => {
            let is_web = lower.starts_with("https://") || lower.starts_with("http://");
            require(is_web, text, "an address that begins with https://")
        }
        FieldType::Country => {
            let is_code = text.len() == 2 && text.bytes().all(|character| character.is_ascii_alphabetic());
            require(is_code, &text.to_uppercase(), "a country's code of two letters, such as DE")
        }
        FieldType::Person => require(ctx.person(&lower).is_some(), &lower, "the login of a person of the tenant"),
        FieldType::Group => {
            let is_group = ctx.control.access.policy(ctx.tenant).groups.contains_key(text);
            require(is_group, text, "a group of the access policy")
        }
        FieldType::Region => require(ctx.is_region(&lower), &lower, "a region of the cluster"),
        FieldType::Node => require(ctx.is_node(&lower), &lower, "a node of the cluster"),
        FieldType::Site => require(ctx.stored_entry("site", text).is_some(), text, "a registered site"),
    }
}

/// Parses a number with a decimal point or comma.
fn parse_number(text: &str) -> Result<f64, String> {
    if text.split_once(',').is_some_and(|(_, rest)| rest.len() == 3) {
        return Err(format!(
            "{} can be read in two ways: use a decimal point, and no other separator",
            quote_excerpt(text)
        ));
    }
    let number = text.replace(',', ".").replace('−', "-").parse::<f64>().ok();
    number.filter(|number| number.abs() < 1e15).ok_or_else(|| format!("{} is not a number", quote_excerpt(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn register_number_parser_rejects_thousands_separators() {
        assert_eq!(["18.5", "18,5", "−4"].map(parse_number), [Ok(18.5), Ok(18.5), Ok(-4.0)]);
        assert!(parse_number("1,000").unwrap_err().contains("two ways"));
        for text in ["NaN", "inf", "1.000,5", "warm"] {
            assert!(parse_number(text).is_err(), "{text}");
        }
    }

    #[test]
    fn normalise_line_joins_lines_and_rejects_control_characters() {
        assert_eq!(normalise_line(" a\r\n b\u{a0}c ").unwrap(), "a b c");
        assert!(normalise_line("a\u{1b}[2J").is_err() && normalise_line(&"a".repeat(TEXT_CHARACTERS_MAX + 1)).is_err());
    }
}
