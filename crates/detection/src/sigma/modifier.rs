//! Compiles one entry of a selection, `field|modifier|…: values`, to matchers.
//!
//! A value may expand to several matchers, its `forms` (placeholders, encodings, replacements), of which one must hold.
//! `groups` holds the forms of each value. A keyword is a value without a field, which may occur in any field.

mod placeholder;
mod words;

use super::budget::{Budget, PART_COST_BYTES};
use super::effect::ParseContext;
use super::error::Reason;
use super::matcher::{Matcher, Node, Order, Part, Test};
use super::pattern::{Pattern, Token, read, widen_dashes};
use super::view::{FieldId, whole_of};
use super::{VALUES_MAX, encode};
use model::Network;
use regex::RegexBuilder;
use serde_yaml_ng::Value;
use std::sync::Arc;
use words::{Modifiers, Special};

/// The memory limits with which a regular expression is compiled, tried in ascending order. Each attempt costs its
/// whole limit. Public rules need the last limit for repetitions of the class of all letters.
const REGEX_SIZES_BYTES: [usize; 3] = [64 * 1024, 512 * 1024, 4 * 1024 * 1024];
/// The maximum length of a regular expression in bytes.
const REGEX_TEXT_BYTES_MAX: usize = 4 * 1024;
/// The maximum length of a pattern with inner wildcards. Matching compares each character of a text at most that often.
const GLOB_CHARACTERS_MAX: usize = 2 * 1024;

/// Compiles a key of a selection, `field|modifier|…`, and its values. Returns `None` if the pipeline drops the field.
pub(super) fn field(key: &str, value: &Value, ctx: &mut ParseContext<'_>) -> Result<Option<Node>, Reason> {
    let mut words = key.split('|');
    let field = words.next().unwrap_or_default();
    let modifiers = Modifiers::read(words)?;
    if field.is_empty() && (modifiers.special.is_some() || modifiers.time_part.is_some()) {
        return Err(Reason::Wrong { key: key.to_owned(), expected: "the name of a field before its modifiers" });
    }
    if ctx.drops(field) {
        return Ok(None);
    }
    let values = match value {
        Value::Sequence(values) => values.as_slice(),
        single => std::slice::from_ref(single),
    };
    if values.is_empty() || values.len() > VALUES_MAX {
        return Err(Reason::Wrong { key: key.to_owned(), expected: "a value or a list of at most 20000" });
    }
    let mut groups = Vec::with_capacity(values.len());
    for value in values {
        let mut forms = Vec::new();
        compile_value(key, value, field.is_empty(), &modifiers, ctx, &mut forms)?;
        groups.push(forms);
    }
    let node = if field.is_empty() {
        test(FieldId::ANY, modifiers.all, groups)
    } else {
        let names: Vec<String> = ctx.event_names(field);
        let names: Vec<FieldId> = names.iter().map(|name| ctx.names.intern(name)).collect();
        ctx.budget.spend(names.len().saturating_sub(1).saturating_mul(groups.len() * PART_COST_BYTES))?;
        test_any_name(&names, modifiers.all, groups)
    };
    Ok(Some(if modifiers.negated { Node::Not(Box::new(node)) } else { node }))
}

/// Compiles a list of texts without a field, which may occur in any field.
pub(super) fn keywords(values: &[Value], ctx: &mut ParseContext<'_>) -> Result<Node, Reason> {
    if values.len() > VALUES_MAX {
        return Err(Reason::Wrong { key: "keywords".to_owned(), expected: "a list of at most 20000" });
    }
    let mut matchers = Vec::with_capacity(values.len());
    for value in values {
        compile_value("keywords", value, true, &Modifiers::default(), ctx, &mut matchers)?;
    }
    Ok(Node::Field(Test { field: FieldId::ANY, all: false, matchers }))
}

/// Compiles a test on a field that has several names in events. The test holds if any of these fields has a matching
/// value. The field counts as missing only if all of them are missing.
fn test_any_name(names: &[FieldId], all: bool, groups: Vec<Vec<Matcher>>) -> Node {
    let any = |groups: Vec<Vec<Matcher>>| {
        let mut tests: Vec<Node> = names.iter().map(|name| test(*name, all, groups.clone())).collect();
        if tests.len() == 1 { tests.swap_remove(0) } else { Node::Any(tests) }
    };
    let is_absence = |forms: &Vec<Matcher>| matches!(forms.as_slice(), [Matcher::Null | Matcher::Exists(false)]);
    if names.len() == 1 || !groups.iter().any(is_absence) {
        return any(groups);
    }
    let (absent, present): (Vec<_>, Vec<_>) = groups.into_iter().partition(is_absence);
    let mut parts: Vec<Node> = Vec::new();
    for forms in absent {
        parts.push(Node::All(names.iter().map(|name| test(*name, false, vec![forms.clone()])).collect()));
    }
    if !present.is_empty() {
        parts.push(any(present));
    }
    if all { Node::All(parts) } else { Node::Any(parts) }
}

/// Compiles a test on one field. With `requires_all` every value must match; one form of each value is enough.
fn test(field: FieldId, all: bool, groups: Vec<Vec<Matcher>>) -> Node {
    if all && groups.iter().any(|forms| forms.len() != 1) {
        let tests = groups.into_iter().map(|matchers| Node::Field(Test { field, all: false, matchers }));
        return Node::All(tests.collect());
    }
    Node::Field(Test { field, all, matchers: groups.into_iter().flatten().collect() })
}

/// Appends the forms of one value to `matchers`.
fn compile_value(
    key: &str,
    value: &Value,
    is_keyword: bool,
    modifiers: &Modifiers,
    ctx: &mut ParseContext<'_>,
    matchers: &mut Vec<Matcher>,
) -> Result<(), Reason> {
    ctx.budget.spend(PART_COST_BYTES)?;
    let wrong = |expected| Reason::Wrong { key: key.to_owned(), expected };
    let bound = || value.as_f64().or_else(|| value.as_str().and_then(|text| text.trim().parse().ok()));
    // Parts of a time (`hour`), `exists` and comparisons (`gt`) take the value as it is. All others need its text.
    match (modifiers.time_part, modifiers.special) {
        (Some(part), order) => {
            let order = if let Some(Special::Compare(order)) = order { order } else { Order::Equal };
            matchers.push(Matcher::TimePart(part, order, bound().ok_or_else(|| wrong("a number"))?));
            return Ok(());
        }
        (None, Some(Special::Exists)) => {
            matchers.push(Matcher::Exists(value.as_bool().ok_or_else(|| wrong("true or false"))?));
            return Ok(());
        }
        (None, Some(Special::Compare(order))) => {
            matchers.push(Matcher::Compare(order, bound().ok_or_else(|| wrong("a number"))?));
            return Ok(());
        }
        _ => {}
    }
    let text = match value {
        Value::Null if is_keyword => return Err(wrong("a string")),
        Value::Null => {
            matchers.push(Matcher::Null);
            return Ok(());
        }
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        Value::Sequence(_) | Value::Mapping(_) | Value::Tagged(_) => return Err(wrong("a string, a number or null")),
    };
    // Fill `%placeholders%`, then apply the pipeline's replacements of values, except to regular expressions.
    let texts = if modifiers.expand { placeholder::expand(&text, modifiers.regex.is_some(), ctx)? } else { vec![text] };
    let texts = match modifiers.regex {
        Some(_) => texts,
        None => {
            let field = key.split('|').next().unwrap_or_default();
            texts.into_iter().flat_map(|text| ctx.values(field, text)).collect()
        }
    };
    // An event may contain the same number without its fraction.
    let whole = value.as_f64().filter(|_| value.is_f64() && modifiers.regex.is_none()).and_then(whole_of);
    for text in texts.into_iter().chain(whole) {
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
    matchers: &mut Vec<Matcher>,
) -> Result<(), Reason> {
    match modifiers.special {
        Some(Special::Cidr) => {
            matchers.push(Matcher::Cidr(Network::parse_cidr(&text).ok_or(Reason::BadCidr { text })?));
        }
        Some(Special::FieldReference) => {
            for name in ctx.event_names(&text) {
                let part = modifiers.part.unwrap_or(Part::Whole);
                let other = ctx.names.intern(&name);
                matchers.push(Matcher::FieldReference { other, part, cased: modifiers.cased });
            }
        }
        _ => match &modifiers.regex {
            Some(flags) => matchers.push(regex(&text, flags, ctx.budget)?),
            None => patterns(key, &text, is_keyword, modifiers, ctx.budget, matchers)?,
        },
    }
    Ok(())
}

/// Compiles a regular expression. Its flags become part of its text, so that the text is complete.
fn regex(text: &str, flags: &str, budget: &mut Budget) -> Result<Matcher, Reason> {
    let bad = |cause: &str| Reason::BadRegex { cause: cause.to_owned() };
    if text.len() > REGEX_TEXT_BYTES_MAX {
        return Err(bad("longer than 4096 bytes"));
    }
    let flags: String = ['i', 'm', 's'].into_iter().filter(|flag| flags.contains(*flag)).collect();
    let text = if flags.is_empty() { text.to_owned() } else { format!("(?{flags}){text}") };
    let mut last_error = String::new();
    for size_bytes in REGEX_SIZES_BYTES {
        budget.spend(size_bytes)?;
        match RegexBuilder::new(&text).size_limit(size_bytes).build() {
            Ok(regex) => return Ok(Matcher::Regex(Arc::new(regex))),
            Err(error) => last_error = error.to_string(),
        }
    }
    Err(bad(last_error.lines().last().unwrap_or_default().trim()))
}

/// Appends the wildcard patterns for a text. A keyword matches as a substring unless a modifier says otherwise.
fn patterns(
    key: &str,
    text: &str,
    is_keyword: bool,
    modifiers: &Modifiers,
    budget: &mut Budget,
    matchers: &mut Vec<Matcher>,
) -> Result<(), Reason> {
    let wrong = |expected| Reason::Wrong { key: key.to_owned(), expected };
    let mut tokens = read(text);
    if modifiers.windash {
        widen_dashes(&mut tokens);
    }
    let mut forms = vec![tokens];
    let mut cased = modifiers.cased;
    if !modifiers.encodings.is_empty() {
        forms = encode::forms(&forms[0], &modifiers.encodings).map_err(wrong)?;
        cased |= modifiers.encodings.iter().any(|encoding| encoding.is_base64());
    }
    for mut tokens in forms {
        budget.spend(tokens.len().saturating_mul(size_of::<Token>()))?;
        let part = if is_keyword { Some(modifiers.part.unwrap_or(Part::Anywhere)) } else { modifiers.part };
        if matches!(part, Some(Part::Anywhere | Part::End)) && tokens.first() != Some(&Token::Many) {
            tokens.insert(0, Token::Many);
        }
        if matches!(part, Some(Part::Anywhere | Part::Start)) && tokens.last() != Some(&Token::Many) {
            tokens.push(Token::Many);
        }
        let pattern = Pattern::new(&tokens, cased);
        if matches!(&pattern, Pattern::Glob(tokens) if tokens.len() > GLOB_CHARACTERS_MAX) {
            return Err(wrong("at most 2048 characters long if it has inner wildcards"));
        }
        matchers.push(if cased { Matcher::Cased(pattern) } else { Matcher::Folded(pattern) });
    }
    Ok(())
}
