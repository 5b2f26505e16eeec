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
pub(super) enum Reference {
    Rules,
    Pipeline,
    /// A list or the impact analysis: stored if its path is relative, and otherwise a file of the node.
    List,
    /// A file of the node that is read: a secret or a log.
    Input,
    /// A folder of the node that is written.
    Output,
    /// A secret that is written inline.
    Literal,
    /// Any other string of a component that opens files.
    Other,
}

fn classify(keys: &[&str], text: &str) -> Option<Reference> {
    let is_secret = |header: &str| {
        ["authorization", "token", "api-key", "apikey", "secret"]
            .iter()
            .any(|word| header.to_lowercase().contains(word))
    };
    Some(match keys {
        ["detection", "rules"] => Reference::Rules,
        ["detection", "pipeline"] => Reference::Pipeline,
        ["detection", "addresses"] | ["backup", "continuity"] | ["transforms", _, "list"] => Reference::List,
        ["transforms", _, "hash_key"] | ["sources", _, "paths"] => Reference::Input,
        ["backup", "to"] | ["sinks", _, "folder"] if !text.contains("://") => Reference::Output,
        ["sinks", _, "headers", name] if is_secret(name) => Reference::Literal,
        ["sinks", _, "headers", _] => Reference::Other,
        ["detection" | "backup" | "object_storage" | "sources" | "sinks", .., key] if SECRET_KEYS.contains(key) => {
            Reference::Input
        }
        ["detection" | "backup" | "object_storage" | "sources" | "sinks", ..] => Reference::Other,
        _ => return None,
    })
}

/// Returns the new path of a reference, or `None` to leave it.
pub(super) type Replace<'a> = &'a mut dyn FnMut(Reference, &str) -> Result<Option<PathBuf>>;

pub(super) fn replace_in_text(text: &str, replace: Replace<'_>) -> Result<String> {
    let mut new = text.to_owned();
    for (keys, span, old) in strings(text)?.into_iter().rev() {
        let Some(reference) = classify(&Vec::from_iter(keys.iter().map(String::as_str)), &old) else { continue };
        if let Some(path) =
            replace(reference, &old).with_context(|| keys.join("."))?.filter(|path| path.as_os_str() != &*old)
        {
            new.replace_range(span, &Value::from(path.display().to_string()).to_string());
        }
    }
    Ok(new)
}

/// Does the same for one key of the settings.
pub(super) fn replace_in_value(key: &str, value: &Value, replace: Replace<'_>) -> Result<Value> {
    let text = replace_in_text(&toml::to_string(&nest([(key.to_owned(), value.clone())]))?, replace)?;
    flatten(toml::from_str(&text)?).remove(key).context("the key is missing after its paths were replaced")
}

/// A string in a TOML file: the keys that lead to it, its byte range, and its value.
type Found = (Vec<String>, Range<usize>, String);

/// Returns all strings of a file, in order.
pub(super) fn strings(text: &str) -> Result<Vec<Found>> {
    fn walk(keys: &[String], value: &Spanned<DeValue<'_>>, found: &mut Vec<Found>) {
        match value.get_ref() {
            DeValue::String(text) => found.push((keys.to_vec(), value.span(), text.to_string())),
            DeValue::Array(items) => items.iter().for_each(|item| walk(keys, item, found)),
            DeValue::Table(table) => {
                table.iter().for_each(|(key, inner)| walk(&[keys, &[key.get_ref().to_string()]].concat(), inner, found))
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    walk(&[], &Spanned::new(0..0, DeValue::Table(DeTable::parse(text)?.into_inner())), &mut found);
    found.sort_by_key(|(_, span, _)| span.start);
    Ok(found)
}

/// Returns the keys and values of the webhooks' addresses in a pipeline that seem to contain a token.
pub(super) fn secret_urls(text: &str) -> Vec<(String, String)> {
    let is_token = |word: &str| {
        let classes: [fn(&u8) -> bool; 3] = [u8::is_ascii_lowercase, u8::is_ascii_uppercase, u8::is_ascii_digit];
        word.len() >= TOKEN_BYTES_MIN && classes.into_iter().filter(|is| word.as_bytes().iter().any(is)).count() > 1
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
pub(super) fn joined(folder: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut whole = PathBuf::new();
    for part in folder.join(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if whole.file_name().is_some() => drop(whole.pop()),
            other => whole.push(other),
        }
    }
    whole
}

pub(super) fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// Returns the folder that `detection.rules` names, perhaps by its `packs.toml`.
pub(super) fn rules_folder(path: &Path) -> &Path {
    if path.extension().is_some_and(|extension| extension == "toml") { parent(path) } else { path }
}
