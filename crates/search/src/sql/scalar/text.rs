//! Text functions. Positions count characters from 1.

use super::kernel::overloads;
use super::values::{ArrayElements, ScalarResult};

/// The longest padded text, in characters.
const PADDED_CHARS_MAX: i64 = 1 << 20;
/// The words that PostgreSQL 15 puts in quotes if they are names.
pub(in crate::sql) const KEYWORDS: &str = "all analyse analyze and any array as asc asymmetric authorization between \
    bigint binary bit boolean both case cast char character check coalesce collate collation column concurrently \
    constraint create cross current_catalog current_date current_role current_schema current_time current_timestamp \
    current_user dec decimal default deferrable desc distinct do else end except exists extract false fetch float for \
    foreign freeze from full grant greatest group grouping having ilike in initially inner inout int integer \
    intersect interval into is isnull join lateral leading least left like limit localtime localtimestamp national \
    natural nchar none normalize not notnull null nullif numeric offset on only or order out outer overlaps overlay \
    placing position precision primary real references returning right row select session_user setof similar smallint \
    some substring symmetric table tablesample then time timestamp to trailing treat trim true union unique user \
    using values varchar variadic verbose when where window with xmlattributes xmlconcat xmlelement xmlexists \
    xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

overloads! { _;
    "||"(a: Text, b: Text) -> Text = [a, b].concat();
    "||"(a: Bytes, b: Bytes) -> Bytes = [a, b].concat();
    "lower"(a: Text) -> Text = a.chars().map(lower).collect::<String>();
    "upper"(a: Text) -> Text = a.chars().map(upper).collect::<String>();
    "initcap"(a: Text) -> Text = initcap(a);
    "fold"(a: Text) -> Text = model::fold::fold(a);
    "length" | "char_length" | "character_length"(a: Text) -> Int = char_count(a);
    "octet_length"(a: Text) -> Int = a.len() as i64;
    "octet_length" | "length"(a: Bytes) -> Int = a.len() as i64;
    "ascii"(a: Text) -> Int = a.chars().next().map_or(0, |first| first as i64);
    "reverse"(a: Text) -> Text = a.chars().rev().collect::<String>();
    "btrim"(a: Text, set: Text) -> Text = a.trim_matches(|c| set.contains(c)).to_owned();
    "ltrim"(a: Text, set: Text) -> Text = a.trim_start_matches(|c| set.contains(c)).to_owned();
    "rtrim"(a: Text, set: Text) -> Text = a.trim_end_matches(|c| set.contains(c)).to_owned();
    "lpad"(a: Text, width: BigInt, fill: Text) -> Text = padding(a, width, fill)? + &slice_chars(a, 0, width);
    "rpad"(a: Text, width: BigInt, fill: Text) -> Text = slice_chars(a, 0, width) + &padding(a, width, fill)?;
    "left"(a: Text, count: BigInt) -> Text = slice_chars(a, 0, if count < 0 { char_count(a) + count } else { count });
    "right"(a: Text, count: BigInt) -> Text =
        slice_chars(a, if count < 0 { count.saturating_neg() } else { char_count(a) - count }, i64::MAX);
    "substr" | "substring"(a: Text, from: BigInt) -> Text = slice_chars(a, from.saturating_sub(1), i64::MAX);
    "substr" | "substring"(a: Text, from: BigInt, count: BigInt) -> Text = substring(a, from.saturating_sub(1), count)?;
    "overlay"(a: Text, b: Text, from: BigInt, count: BigInt) -> Text =
        substring(a, 0, from.saturating_sub(1))? + b + &slice_chars(a, (from - 1).saturating_add(count), i64::MAX);
    "split_part"(a: Text, separator: Text, number: BigInt) -> Text = split_part(a, separator, number)?.to_owned();
    "strpos" | "instr" | "position"(a: Text, b: Text) -> Int =
        a.find(b).map_or(0, |offset| char_count(&a[..offset]) + 1);
    "starts_with" | "^@"(a: Text, b: Text) -> Bool = a.starts_with(b);
    "ends_with"(a: Text, b: Text) -> Bool = a.ends_with(b);
    "contains"(a: Text, b: Text) -> Bool = a.contains(b);
    "replace"(a: Text, old: Text, new: Text) -> Text = if old.is_empty() { a.to_owned() } else { a.replace(old, new) };
    "translate"(a: Text, old: Text, new: Text) -> Text = translate(a, old, new);
    "quote_ident"(a: Text) -> Text = quote_identifier(a);
    "format with"(pattern: Text, values: Array) -> Text = format(pattern, values)?;

    "::"(a: Bool) -> Text = a.to_string();
    "::"(a: Text) -> Bool = parse_bool(a)?;
    "::"(a: Bytes) -> Text = format!("\\x{}", hex::encode(a));
    "::"(a: Text) -> Bytes = match a.strip_prefix("\\x") {
        Some(digits) => hex::decode(digits).ok(),
        None => (!a.contains('\\')).then(|| a.into()),
    }.ok_or("a text is not valid bytea: write bytes as '\\x00ff'")?;
}

fn char_count(text: &str) -> i64 {
    text.chars().count() as i64
}

fn lower(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

/// Keeps a letter that would become two, such as `ß`.
fn upper(character: char) -> char {
    let mut upper = character.to_uppercase();
    upper.next().filter(|_| upper.next().is_none()).unwrap_or(character)
}

fn initcap(text: &str) -> String {
    let pairs = std::iter::once(' ').chain(text.chars()).zip(text.chars());
    pairs
        .map(|(previous, character)| if previous.is_alphanumeric() { lower(character) } else { upper(character) })
        .collect()
}

fn slice_chars(text: &str, start: i64, end: i64) -> String {
    text.chars().take(end.max(0) as usize).skip(start.max(0) as usize).collect()
}

fn substring(text: &str, start: i64, count: i64) -> ScalarResult<String> {
    (count >= 0)
        .then(|| slice_chars(text, start, start.saturating_add(count)))
        .ok_or("a substring has a negative length")
}

fn padding(text: &str, width: i64, fill: &str) -> ScalarResult<String> {
    let missing = (width.max(0) - char_count(text)).max(0) as usize;
    (width <= PADDED_CHARS_MAX).then(|| fill.chars().cycle().take(missing).collect()).ok_or("a padded text is too long")
}

fn split_part<'a>(text: &'a str, separator: &str, number: i64) -> ScalarResult<&'a str> {
    let mut parts: Vec<&str> = if separator.is_empty() { vec![text] } else { text.split(separator).collect() };
    if number < 0 {
        parts.reverse();
    }
    let index = number.unsigned_abs().checked_sub(1).ok_or("split_part counts from 1")?;
    Ok(parts.get(index as usize).unwrap_or(&""))
}

fn translate(text: &str, old: &str, new: &str) -> String {
    let replace = |character| {
        old.chars().position(|candidate| candidate == character).map_or(Some(character), |index| new.chars().nth(index))
    };
    text.chars().filter_map(replace).collect()
}

fn quote_identifier(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'))
        && KEYWORDS.split(' ').all(|keyword| keyword != name);
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

fn format(pattern: &str, values: ArrayElements) -> ScalarResult<String> {
    let mut values = values.into_iter();
    let mut next_value = || values.next().ok_or("format has more placeholders in its pattern than values");
    let mut chars = pattern.chars();
    let mut result = String::new();
    while let Some(character) = chars.next() {
        match if character == '%' { chars.next().or(Some(' ')) } else { None } {
            None | Some('%') => result.push(character),
            Some('s') => result.extend(next_value()?),
            Some('I') => result += &quote_identifier(&next_value()?.ok_or("format cannot write null as a name")?),
            Some(_) => return Err("format has %s, %I and %%: write lpad(x, n) or to_char(x, '990.00') for a width"),
        }
    }
    Ok(result)
}

fn parse_bool(text: &str) -> ScalarResult<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "true" | "y" | "yes" | "on" | "1" => Ok(true),
        "f" | "false" | "n" | "no" | "off" | "0" => Ok(false),
        _ => Err("a text is neither true nor false: TRY_CAST gives NULL for such texts"),
    }
}
