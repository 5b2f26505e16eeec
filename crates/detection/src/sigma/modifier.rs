//! Compiles one entry of a selection, `field|modifier|…: values`, to matchers.
//!
//! A value may expand to several matchers, its `forms` (placeholders, encodings, replacements), of which one must hold.
//! `groups` holds the forms of each value. A keyword is a value without a field, which may occur in any field.

mod parse;
mod placeholder;

use super::budget::{MemoryBudget, PART_COST_BYTES};
use super::context::ParseContext;
use super::error::RuleErrorKind;
use super::pattern::{Pattern, PatternToken, tokenise, widen_dashes};
use super::tree::{ConditionNode, FieldTest, MatchPosition, NumericOperator, ValueMatcher};
use super::view::{FieldId, float_integer_text};
use super::{VALUES_MAX, encode};
use model::Network;
use parse::{FieldOperation, Modifiers};
use regex::RegexBuilder;
use serde_yaml_ng::Value;
use std::sync::Arc;

/// The memory limits with which a regular expression is compiled, tried in ascending order. Each attempt costs its
/// whole limit. Public rules need the last limit for repetitions of the class of all letters.
const REGEX_SIZE_LIMITS_BYTES: [usize; 3] = [64 * 1024, 512 * 1024, 4 * 1024 * 1024];
/// The maximum length of a regular expression in bytes.
const REGEX_TEXT_BYTES_MAX: usize = 4 * 1024;
/// The maximum length of a pattern with inner wildcards. Matching compares each character of a text at most that often.
const GLOB_CHARACTERS_MAX: usize = 2 * 1024;

/// Compiles a key of a selection, `field|modifier|…`, and its values. Returns `None` if the pipeline drops the field.
pub(super) fn compile_field(
    key: &str,
    value: &Value,
    ctx: &mut ParseContext<'_>,
) -> Result<Option<ConditionNode>, RuleErrorKind> {
    let mut words = key.split('|');
    let field = words.next().unwrap_or_default();
    let modifiers = Modifiers::parse(words)?;
    if field.is_empty() && (modifiers.operation.is_some() || modifiers.time_part.is_some()) {
        return Err(RuleErrorKind::InvalidValue {
            key: key.to_owned(),
            expected: "the name of a field before its modifiers",
        });
    }
    if ctx.drops_field(field) {
        return Ok(None);
    }
    let values = match value {
        Value::Sequence(values) => values.as_slice(),
        single => std::slice::from_ref(single),
    };
    if values.is_empty() || values.len() > VALUES_MAX {
        return Err(RuleErrorKind::InvalidValue {
            key: key.to_owned(),
            expected: "a value or a list of at most 20000",
        });
    }
    let mut groups = Vec::with_capacity(values.len());
    for value in values {
        let mut forms = Vec::new();
        compile_value(key, value, field.is_empty(), &modifiers, ctx, &mut forms)?;
        groups.push(forms);
    }
    let node = if field.is_empty() {
        compile_test(FieldId::ANY, modifiers.all, groups)
    } else {
        let names: Vec<String> = ctx.event_names(field);
        let names: Vec<FieldId> = names.iter().map(|name| ctx.names.intern(name)).collect();
        ctx.budget.spend(names.len().saturating_sub(1).saturating_mul(groups.len() * PART_COST_BYTES))?;
        compile_multi_field_test(&names, modifiers.all, groups)
    };
    Ok(Some(if modifiers.negated { ConditionNode::Not(Box::new(node)) } else { node }))
}

/// Compiles a list of texts without a field, which may occur in any field.
pub(super) fn compile_keywords(values: &[Value], ctx: &mut ParseContext<'_>) -> Result<ConditionNode, RuleErrorKind> {
    if values.len() > VALUES_MAX {
        return Err(RuleErrorKind::InvalidValue { key: "keywords".to_owned(), expected: "a list of at most 20000" });
    }
    let mut matchers = Vec::with_capacity(values.len());
    for value in values {
        compile_value("keywords", value, true, &Modifiers::default(), ctx, &mut matchers)?;
    }
    Ok(ConditionNode::Field(FieldTest { field: FieldId::ANY, requires_all: false, matchers }))
}

/// Compiles a test on a field that has several names in events. The test holds if any of these fields has a matching
/// value. The field counts as missing only if all of them are missing.
fn compile_multi_field_test(names: &[FieldId], requires_all: bool, groups: Vec<Vec<ValueMatcher>>) -> ConditionNode {
    let any_field = |groups: Vec<Vec<ValueMatcher>>| {
        let mut tests: Vec<ConditionNode> =
            names.iter().map(|name| compile_test(*name, requires_all, groups.clone())).collect();
        if tests.len() == 1 { tests.swap_remove(0) } else { ConditionNode::Any(tests) }
    };
    let is_absence =
        |forms: &Vec<ValueMatcher>| matches!(forms.as_slice(), [ValueMatcher::Null | ValueMatcher::Exists(false)]);
    if names.len() == 1 || !groups.iter().any(is_absence) {
        return any_field(groups);
    }
    let (absence_groups, value_groups): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_absence);
    let mut parts: Vec<ConditionNode> = Vec::new();
    for forms in absence_groups {
        parts.push(ConditionNode::All(
            names.iter().map(|name| compile_test(*name, false, vec![forms.clone()])).collect(),
        ));
    }
    if !value_groups.is_empty() {
        parts.push(any_field(value_groups));
    }
    if requires_all { ConditionNode::All(parts) } else { ConditionNode::Any(parts) }
}

/// Compiles a test on one field. With `requires_all` every value must match; one form of each value is enough.
fn compile_test(field: FieldId, requires_all: bool, groups: Vec<Vec<ValueMatcher>>) -> ConditionNode {
    if requires_all && groups.iter().any(|forms| forms.len() != 1) {
        let tests =
            groups.into_iter().map(|matchers| ConditionNode::Field(FieldTest { field, requires_all: false, matchers }));
        return ConditionNode::All(tests.collect());
    }
    ConditionNode::Field(FieldTest { field, requires_all, matchers: groups.into_iter().flatten().collect() })
}

/// Appends the forms of one value to `matchers`.
fn compile_value(
    key: &str,
    value: &Value,
    is_keyword: bool,
    modifiers: &Modifiers,
    ctx: &mut ParseContext<'_>,
    matchers: &mut Vec<ValueMatcher>,
) -> Result<(), RuleErrorKind> {
    ctx.budget.spend(PART_COST_BYTES)?;
    let invalid = |expected| RuleErrorKind::InvalidValue { key: key.to_owned(), expected };
    let bound = || value.as_f64().or_else(|| value.as_str().and_then(|text| text.trim().parse().ok()));
    // Parts of a time (`hour`), `exists` and comparisons (`gt`) take the value as it is. All others need its text.
    match (modifiers.time_part, modifiers.operation) {
        (Some(part), operator) => {
            let operator =
                if let Some(FieldOperation::Compare(operator)) = operator { operator } else { NumericOperator::Equal };
            matchers.push(ValueMatcher::TimePart(part, operator, bound().ok_or_else(|| invalid("a number"))?));
            return Ok(());
        }
        (None, Some(FieldOperation::Exists)) => {
            matchers.push(ValueMatcher::Exists(value.as_bool().ok_or_else(|| invalid("true or false"))?));
            return Ok(());
        }
        (None, Some(FieldOperation::Compare(operator))) => {
            matchers.push(ValueMatcher::Compare(operator, bound().ok_or_else(|| invalid("a number"))?));
            return Ok(());
        }
        _ => {}
    }
    let text = match value {
        Value::Null if is_keyword => return Err(invalid("a string")),
        Value::Null => {
            matchers.push(ValueMatcher::Null);
            return Ok(());
        }
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        Value::Sequence(_) | Value::Mapping(_) | Value::Tagged(_) => return Err(invalid("a string, a number or null")),
    };
    // Fill `%placeholders%`, then apply the pipeline's replacements of values, except to regular expressions.
    let texts = if modifiers.expand { placeholder::expand(&text, modifiers.regex.is_some(), ctx)? } else { vec![text] };
    let texts = match modifiers.regex {
        Some(_) => texts,
        None => {
            let field = key.split('|').next().unwrap_or_default();
            texts.into_iter().flat_map(|text| ctx.event_values(field, text)).collect()
        }
    };
    // An event may contain the same number without its fraction.
    let integer = value.as_f64().filter(|_| value.is_f64() && modifiers.regex.is_none()).and_then(float_integer_text);
    for text in texts.into_iter().chain(integer) {
        compile_text(key, text, is_keyword, modifiers, ctx, matchers)?;
    }
    Ok(())
}

fn compile_text(
    key: &str,
    text: String,
    is_keyword: bool,
    modifiers: &Modifiers,
    ctx: &mut ParseContext<'_>,
    matchers: &mut Vec<ValueMatcher>,
) -> Result<(), RuleErrorKind> {
    match modifiers.operation {
        Some(FieldOperation::Cidr) => {
            matchers.push(ValueMatcher::Cidr(Network::parse_cidr(&text).ok_or(RuleErrorKind::BadCidr { text })?));
        }
        Some(FieldOperation::FieldReference) => {
            for name in ctx.event_names(&text) {
                let position = modifiers.position.unwrap_or(MatchPosition::Whole);
                let other = ctx.names.intern(&name);
                matchers.push(ValueMatcher::FieldReference { other, position, cased: modifiers.cased });
            }
        }
        _ => match &modifiers.regex {
            Some(flags) => matchers.push(compile_regex(&text, flags, ctx.budget)?),
            None => compile_patterns(key, &text, is_keyword, modifiers, ctx.budget, matchers)?,
        },
    }
    Ok(())
}

/// Compiles a regular expression. Its flags become part of its text, so that the text is complete.
fn compile_regex(text: &str, flags: &str, budget: &mut MemoryBudget) -> Result<ValueMatcher, RuleErrorKind> {
    let bad_regex = |cause: &str| RuleErrorKind::BadRegex { cause: cause.to_owned() };
    if text.len() > REGEX_TEXT_BYTES_MAX {
        return Err(bad_regex("longer than 4096 bytes"));
    }
    let flags: String = ['i', 'm', 's'].into_iter().filter(|flag| flags.contains(*flag)).collect();
    let text = if flags.is_empty() { text.to_owned() } else { format!("(?{flags}){text}") };
    let mut last_error = String::new();
    for size_bytes in REGEX_SIZE_LIMITS_BYTES {
        budget.spend(size_bytes)?;
        match RegexBuilder::new(&text).size_limit(size_bytes).build() {
            Ok(regex) => return Ok(ValueMatcher::Regex(Arc::new(regex))),
            Err(error) => last_error = error.to_string(),
        }
    }
    Err(bad_regex(last_error.lines().last().unwrap_or_default().trim()))
}

/// Appends the wildcard patterns for a text. A keyword matches as a substring unless a modifier says otherwise.
fn compile_patterns(
    key: &str,
    text: &str,
    is_keyword: bool,
    modifiers: &Modifiers,
    budget: &mut MemoryBudget,
    matchers: &mut Vec<ValueMatcher>,
) -> Result<(), RuleErrorKind> {
    let invalid = |expected| RuleErrorKind::InvalidValue { key: key.to_owned(), expected };
    let mut tokens = tokenise(text);
    if modifiers.windash {
        widen_dashes(&mut tokens);
    }
    let mut forms = vec![tokens];
    let mut cased = modifiers.cased;
    if !modifiers.encodings.is_empty() {
        forms = encode::encoded_forms(&forms[0], &modifiers.encodings).map_err(invalid)?;
        cased |= modifiers.encodings.iter().any(|encoding| encoding.is_base64());
    }
    for mut tokens in forms {
        budget.spend(tokens.len().saturating_mul(size_of::<PatternToken>()))?;
        let position =
            if is_keyword { Some(modifiers.position.unwrap_or(MatchPosition::Anywhere)) } else { modifiers.position };
        if matches!(position, Some(MatchPosition::Anywhere | MatchPosition::End))
            && tokens.first() != Some(&PatternToken::AnySequence)
        {
            tokens.insert(0, PatternToken::AnySequence);
        }
        if matches!(position, Some(MatchPosition::Anywhere | MatchPosition::Start))
            && tokens.last() != Some(&PatternToken::AnySequence)
        {
            tokens.push(PatternToken::AnySequence);
        }
        let pattern = Pattern::new(&tokens, cased);
        if matches!(&pattern, Pattern::Glob(tokens) if tokens.len() > GLOB_CHARACTERS_MAX) {
            return Err(invalid("at most 2048 characters long if it has inner wildcards"));
        }
        matchers.push(if cased {
            ValueMatcher::CaseSensitive(pattern)
        } else {
            ValueMatcher::CaseInsensitive(pattern)
        });
    }
    Ok(())
}
