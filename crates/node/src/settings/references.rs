//! Finds and replaces the paths in settings and pipelines. All other text is preserved, so errors keep their line
//! numbers.

use super::document::{flatten, nest};
use anyhow::{Context as _, Result};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Value};

/// The keys that name a secret or a certificate.
const SECRET_KEYS: [&str; 19] = [
    "signing_key",
    "authority",
    "authorization",
    "ca",
    "certificate",
    "client_ca",
    "client_secret",
    "credentials",
    "file",
    "key",
    "key_id",
    "key_secret",
    "password",
    "proxy_login",
    "routing_key",
    "secret",
    "session_token",
    "token",
    "url_file",
];

/// The length from which a word of mixed characters in an address counts as a token. Slack's have 24.
const TOKEN_BYTES_MIN: usize = 20;

/// The role of a string in a settings file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReferenceKind {
    Rules,
    Pipeline,
    /// A list or the impact analysis: stored if its path is relative, and otherwise a file of the node.
    List,
    /// A file of the node that is read: a secret or a log.
    Input,
    /// A folder of the node that is written.
    Output,
    /// A secret that is written inline.
    InlineSecret,
    /// Any other string of a component that opens files.
    Other,
}

fn classify(keys: &[&str], text: &str) -> Option<ReferenceKind> {
    let is_secret = |header: &str| {
        ["authorization", "token", "api-key", "apikey", "secret"]
            .iter()
            .any(|word| header.to_lowercase().contains(word))
    };
    Some(match keys {
        ["detection", "rules"] => ReferenceKind::Rules,
        ["detection", "pipeline"] => ReferenceKind::Pipeline,
        ["detection", "addresses"] | ["backup", "continuity"] | ["transforms", _, "list"] => ReferenceKind::List,
        ["transforms", _, "hash_key"] | ["sources", _, "paths"] => ReferenceKind::Input,
        ["backup", "to"] | ["sinks", _, "folder"] if !text.contains("://") => ReferenceKind::Output,
        ["sinks", _, "headers", name] if is_secret(name) => ReferenceKind::InlineSecret,
        ["sinks", _, "headers", _] => ReferenceKind::Other,
        ["detection" | "backup" | "object_storage" | "sources" | "sinks", .., key] if SECRET_KEYS.contains(key) => {
            ReferenceKind::Input
        }
        ["detection" | "backup" | "object_storage" | "sources" | "sinks", ..] => ReferenceKind::Other,
        _ => return None,
    })
}

/// Returns the new path of a reference, or `None` to leave it.
pub(super) type ReplaceFn<'a> = &'a mut dyn FnMut(ReferenceKind, &str) -> Result<Option<PathBuf>>;

pub(super) fn replace_in_text(text: &str, replace: ReplaceFn<'_>) -> Result<String> {
    let mut output = text.to_owned();
    for (keys, span, value) in find_strings(text)?.into_iter().rev() {
        let Some(reference) = classify(&Vec::from_iter(keys.iter().map(String::as_str)), &value) else { continue };
        if let Some(path) =
            replace(reference, &value).with_context(|| keys.join("."))?.filter(|path| path.as_os_str() != &*value)
        {
            output.replace_range(span, &Value::from(path.display().to_string()).to_string());
        }
    }
    Ok(output)
}

/// Replaces the paths in the value of one key of the settings.
pub(super) fn replace_in_value(key: &str, value: &Value, replace: ReplaceFn<'_>) -> Result<Value> {
    let text = replace_in_text(&toml::to_string(&nest([(key.to_owned(), value.clone())]))?, replace)?;
    flatten(toml::from_str(&text)?).remove(key).context("the key is missing after its paths were replaced")
}

/// A string in a TOML file: the keys that lead to it, its byte range, and its value.
type TomlString = (Vec<String>, Range<usize>, String);

/// Returns all strings of a file, in order.
pub(super) fn find_strings(text: &str) -> Result<Vec<TomlString>> {
    fn walk(keys: &[String], value: &Spanned<DeValue<'_>>, strings: &mut Vec<TomlString>) {
        match value.get_ref() {
            DeValue::String(text) => strings.push((keys.to_vec(), value.span(), text.to_string())),
            DeValue::Array(items) => items.iter().for_each(|item| walk(keys, item, strings)),
            DeValue::Table(table) => table
                .iter()
                .for_each(|(key, child)| walk(&[keys, &[key.get_ref().to_string()]].concat(), child, strings)),
            _ => {}
        }
    }
    let mut strings = Vec::new();
    walk(&[], &Spanned::new(0..0, DeValue::Table(DeTable::parse(text)?.into_inner())), &mut strings);
    strings.sort_by_key(|(_, span, _)| span.start);
    Ok(strings)
}

/// Returns the keys and values of the webhooks' addresses in a pipeline that seem to contain a token.
pub(super) fn secret_urls(text: &str) -> Vec<(String, String)> {
    let is_token = |word: &str| {
        let classes: [fn(&u8) -> bool; 3] = [u8::is_ascii_lowercase, u8::is_ascii_uppercase, u8::is_ascii_digit];
        word.len() >= TOKEN_BYTES_MIN
            && classes.into_iter().filter(|is_in_class| word.as_bytes().iter().any(is_in_class)).count() > 1
    };
    let has_token = |url: &str| {
        let after_host = url.split_once("://").and_then(|(_, rest)| rest.split_once(['/', '?']));
        after_host.is_some_and(|(_, rest)| rest.split(['/', '?', '&', '=', '.', ':']).any(is_token))
    };
    let file: toml::Table = toml::from_str(text).unwrap_or_default();
    let sinks = file.get("sinks").and_then(Value::as_table).into_iter().flatten();
    let webhooks = sinks.filter(|(_, sink)| sink.get("type").and_then(Value::as_str) == Some("webhook"));
    let urls =
        webhooks.filter_map(|(name, sink)| Some((format!("sinks.{name}.url"), sink.get("url")?.as_str()?.to_owned())));
    urls.filter(|(_, url)| has_token(url)).collect()
}

/// Joins paths, and resolves `.` and `..` without looking at the file system.
pub(super) fn join_normalized(folder: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in folder.join(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if normalized.file_name().is_some() => drop(normalized.pop()),
            other => normalized.push(other),
        }
    }
    normalized
}

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// Returns the folder that `detection.rules` names, perhaps by its `packs.toml`.
pub(super) fn rules_folder(path: &Path) -> &Path {
    if path.extension().is_some_and(|extension| extension == "toml") { parent(path) } else { path }
}
