//! The parser of topology files. It keeps the line of each component. An invalid component does not affect others.

use super::check::name_problem;
use super::finding::{Finding, Problem};
use super::parts::{
    BUILTIN_SINKS, CASES_MAX, COMPONENTS_MAX, Case, FILE_BYTES_MAX, Input, Lines, SinkEntry, SourceEntry, Topology,
    TransformEntry,
};
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

type Value<'a> = Spanned<DeValue<'a>>;

pub(super) fn read(file: &str, text: &str, folder: PathBuf) -> (Topology, Vec<Finding>) {
    let mut parser = Parser { file, text, findings: Vec::new() };
    let mut topology = Topology { folder, ..Topology::default() };
    if text.len() > FILE_BYTES_MAX {
        parser.report(1, None, Problem::TooLarge);
        return (topology, parser.findings);
    }
    match DeTable::parse(text) {
        Ok(table) => parser.file(table.into_inner(), &mut topology),
        Err(error) => {
            let line = parser.line(error.span().unwrap_or_default());
            parser.report(line, None, Problem::NotToml { why: error.message().to_owned() });
        }
    }
    // Restores the order of the file; the parser sorts by name.
    topology.sources.sort_by_key(|source| source.line);
    topology.transforms.sort_by_key(|transform| transform.line);
    topology.sinks.sort_by_key(|sink| sink.line);
    (topology, parser.findings)
}

/// Reads a file that contains only tests. Returns them with all errors found.
pub(crate) fn tests(file: &str, text: &str) -> (Vec<Case>, Vec<Finding>) {
    let (topology, mut findings) = read(file, text, PathBuf::new());
    let only_tests = topology.sources.is_empty() && topology.transforms.is_empty() && topology.sinks.is_empty();
    if !only_tests {
        findings.push(Finding { file: file.into(), line: 1, component: None, problem: Problem::NotOnlyTests });
    }
    (topology.tests, findings)
}

struct Parser<'t> {
    file: &'t str,
    text: &'t str,
    findings: Vec<Finding>,
}

impl<'t> Parser<'t> {
    fn report(&mut self, line: u32, component: Option<&str>, problem: Problem) {
        self.findings.push(Finding { file: self.file.into(), line, component: component.map(Into::into), problem });
    }

    /// Returns the line, from 1, in which a span begins.
    fn line(&self, span: Range<usize>) -> u32 {
        let before = self.text.as_bytes().get(..span.start).unwrap_or_default();
        u32::try_from(before.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(u32::MAX - 1) + 1
    }

    fn file(&mut self, root: DeTable<'t>, topology: &mut Topology) {
        let mut count = 0;
        for (key, value) in root {
            let line = self.line(key.span());
            let section = key.into_inner();
            if section == "tests" {
                topology.tests = self.tests(value);
                continue;
            }
            if !["sources", "transforms", "sinks"].contains(&section.as_ref()) {
                self.report(line, None, Problem::UnknownSection { name: section.into_owned() });
                continue;
            }
            let DeValue::Table(components) = value.into_inner() else {
                self.report(line, None, Problem::NotATable { name: section.into_owned() });
                continue;
            };
            for (name, value) in components {
                let line = self.line(name.span());
                let name: Arc<str> = name.into_inner().as_ref().into();
                count += 1;
                if count > COMPONENTS_MAX {
                    self.report(line, Some(&name), Problem::TooMany);
                    return;
                }
                let DeValue::Table(table) = value.get_ref() else {
                    self.report(line, Some(&name), Problem::NotATable { name: name.to_string() });
                    continue;
                };
                if let Some(problem) = name_problem(&name, &section) {
                    self.report(line, Some(&name), problem);
                    continue;
                }
                // A component with invalid settings is left out. The checks of connections are then skipped, because
                // they would blame the components that read from it.
                self.component(&section, &name, line, table.clone(), value.span(), topology);
            }
        }
    }

    /// Adds a component. Removes the common keys from `table` first, and parses the rest as the settings of its type.
    fn component(
        &mut self,
        section: &str,
        name: &Arc<str>,
        line: u32,
        mut table: DeTable<'t>,
        span: Range<usize>,
        topology: &mut Topology,
    ) {
        // The detector gets the sources that nothing else reads.
        let needs_none = section == "sources" || BUILTIN_SINKS.contains(&&**name) && !table.contains_key("inputs");
        let inputs = if needs_none { Some(Vec::new()) } else { self.inputs(name, line, &mut table) };
        let buffer = match section {
            "transforms" => None,
            _ => table.remove("buffer").and_then(|value| self.config(name, line, value)),
        };
        let lines = self.lines(&table);
        let tenant = match section {
            "sources" => table.remove("tenant").and_then(|value| self.tenant(name, value)),
            _ => None,
        };
        let name = Arc::clone(name);
        if section == "sinks" && BUILTIN_SINKS.contains(&&*name) {
            topology.join_calls = table.remove("join_calls").and_then(|value| self.config(&name, line, value));
            for (key, _) in &table {
                let line = self.line(key.span());
                self.report(line, Some(&name), Problem::BuiltinSinkSetting { key: key.get_ref().to_string() });
            }
            let inputs = inputs.unwrap_or_default();
            topology.sinks.push(SinkEntry { name, line, inputs, config: None, buffer, recipient: None, lines });
            return;
        }
        let recipient = match section {
            "sinks" => table.remove("recipient").and_then(|value| self.config::<String>(&name, line, value)),
            _ => None,
        };
        let settings = Spanned::new(span, DeValue::Table(table));
        match section {
            "sources" => {
                let Some(config) = self.config(&name, line, settings) else { return };
                topology.sources.push(SourceEntry { name, line, config, buffer, tenant, lines });
            }
            "transforms" => {
                let Some(config) = self.config(&name, line, settings) else { return };
                let inputs = inputs.unwrap_or_default();
                topology.transforms.push(TransformEntry { name, line, inputs, config, lines });
            }
            _ => {
                let Some(config) = self.config(&name, line, settings) else { return };
                let inputs = inputs.unwrap_or_default();
                let config = Some(config);
                topology.sinks.push(SinkEntry { name, line, inputs, config, buffer, recipient, lines });
            }
        }
    }

    fn tenant(&mut self, name: &str, value: Value<'t>) -> Option<Arc<str>> {
        let line = self.line(value.span());
        match value.get_ref() {
            DeValue::String(tenant) if model::schema::check_name(tenant).is_ok() => Some(tenant.as_ref().into()),
            _ => {
                self.report(line, Some(name), Problem::BadTenant);
                None
            }
        }
    }

    fn inputs(&mut self, name: &str, line: u32, table: &mut DeTable<'t>) -> Option<Vec<Input>> {
        let Some(value) = table.remove("inputs") else {
            self.report(line, Some(name), Problem::NoInputs);
            return None;
        };
        let at = self.line(value.span());
        let DeValue::Array(values) = value.get_ref() else {
            self.report(at, Some(name), Problem::BadInputs);
            return None;
        };
        let mut inputs = Vec::new();
        for value in values.iter() {
            let line = self.line(value.span());
            match value.get_ref() {
                DeValue::String(input) => inputs.push(Input { name: input.as_ref().into(), line }),
                _ => self.report(line, Some(name), Problem::BadInputs),
            }
        }
        if inputs.is_empty() {
            self.report(at, Some(name), Problem::NoInputs);
        }
        Some(inputs)
    }

    /// Reads a component's settings. Reports an error at the line of the key that it names, if it names one.
    fn config<T: DeserializeOwned>(&mut self, name: &str, line: u32, value: Value<'t>) -> Option<T> {
        let keys = value.get_ref().as_table().map(|table| self.lines(table)).unwrap_or_default();
        let table_span = value.span();
        match T::deserialize(ValueDeserializer::from(value)) {
            Ok(config) => Some(config),
            Err(error) => {
                let why = error.message().to_owned();
                // The message names the wrong key first, and possible keys after it.
                let mentions = keys.iter().filter_map(|(key, line)| Some((why.find(&format!("`{key}`"))?, *line)));
                let named = mentions.min().map(|(_, line)| line);
                let exact = error.span().filter(|span| *span != table_span).map(|span| self.line(span));
                self.report(named.or(exact).unwrap_or(line), Some(name), Problem::BadSettings { why });
                None
            }
        }
    }

    fn lines(&self, table: &DeTable<'t>) -> Lines {
        table.iter().map(|(key, _)| (key.get_ref().to_string(), self.line(key.span()))).collect()
    }

    fn tests(&mut self, value: Value<'t>) -> Vec<Case> {
        let DeValue::Array(values) = value.get_ref() else {
            let line = self.line(value.span());
            self.report(line, None, Problem::BadTests);
            return Vec::new();
        };
        let mut tests = Vec::new();
        for value in values.iter() {
            let line = self.line(value.span());
            if tests.len() >= CASES_MAX {
                self.report(line, None, Problem::TooMany);
                break;
            }
            if let Some(mut case) = self.config::<Case>("tests", line, value.clone()) {
                case.line = line;
                tests.push(case);
            }
        }
        tests
    }
}
