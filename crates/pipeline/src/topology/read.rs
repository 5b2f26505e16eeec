//! The parser of topology files. It keeps the line of each component. An invalid component does not affect others.

use super::check::check_name;
use super::finding::{TopologyFileError, TopologyFinding};
use super::types::{
    BUILTIN_SINKS, COMPONENTS_MAX, ComponentInput, FILE_BYTES_MAX, SettingLines, SinkEntry, SourceEntry,
    TEST_CASES_MAX, Topology, TopologyTest, TransformEntry,
};
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use toml::Spanned;
use toml::de::{DeTable, DeValue, ValueDeserializer};

type SpannedValue<'a> = Spanned<DeValue<'a>>;

pub(super) fn read_topology(file: &str, text: &str, folder: PathBuf) -> (Topology, Vec<TopologyFinding>) {
    let mut parser = TopologyParser { file, text, findings: Vec::new() };
    let mut topology = Topology { folder, ..Topology::default() };
    if text.len() > FILE_BYTES_MAX {
        parser.report(1, None, TopologyFileError::TooLarge);
        return (topology, parser.findings);
    }
    match DeTable::parse(text) {
        Ok(table) => parser.parse_sections(table.into_inner(), &mut topology),
        Err(error) => {
            let line = parser.line_at(error.span().unwrap_or_default());
            parser.report(line, None, TopologyFileError::NotToml { reason: error.message().to_owned() });
        }
    }
    // Restores the order of the file; the parser sorts by name.
    topology.sources.sort_by_key(|source| source.line);
    topology.transforms.sort_by_key(|transform| transform.line);
    topology.sinks.sort_by_key(|sink| sink.line);
    (topology, parser.findings)
}

/// Reads a file that contains only tests. Returns them with all errors found.
pub(crate) fn read_tests(file: &str, text: &str) -> (Vec<TopologyTest>, Vec<TopologyFinding>) {
    let (topology, mut findings) = read_topology(file, text, PathBuf::new());
    let only_tests = topology.sources.is_empty() && topology.transforms.is_empty() && topology.sinks.is_empty();
    if !only_tests {
        findings.push(TopologyFinding {
            file: file.into(),
            line: 1,
            component: None,
            problem: TopologyFileError::ComponentsInTestFile,
        });
    }
    (topology.tests, findings)
}

struct TopologyParser<'t> {
    file: &'t str,
    text: &'t str,
    findings: Vec<TopologyFinding>,
}

impl<'t> TopologyParser<'t> {
    fn report(&mut self, line: u32, component: Option<&str>, error: TopologyFileError) {
        self.findings.push(TopologyFinding {
            file: self.file.into(),
            line,
            component: component.map(Into::into),
            problem: error,
        });
    }

    /// Returns the line, from 1, in which a span begins.
    fn line_at(&self, span: Range<usize>) -> u32 {
        let before = self.text.as_bytes().get(..span.start).unwrap_or_default();
        u32::try_from(before.iter().filter(|byte| **byte == b'\n').count()).unwrap_or(u32::MAX - 1) + 1
    }

    fn parse_sections(&mut self, root: DeTable<'t>, topology: &mut Topology) {
        let mut count = 0;
        for (key, value) in root {
            let line = self.line_at(key.span());
            let section = key.into_inner();
            if section == "tests" {
                topology.tests = self.parse_tests(value);
                continue;
            }
            if !["sources", "transforms", "sinks"].contains(&section.as_ref()) {
                self.report(line, None, TopologyFileError::UnknownSection { name: section.into_owned() });
                continue;
            }
            let DeValue::Table(components) = value.into_inner() else {
                self.report(line, None, TopologyFileError::NotATable { name: section.into_owned() });
                continue;
            };
            for (name, value) in components {
                let line = self.line_at(name.span());
                let name: Arc<str> = name.into_inner().as_ref().into();
                count += 1;
                if count > COMPONENTS_MAX {
                    self.report(line, Some(&name), TopologyFileError::TooMany);
                    return;
                }
                let DeValue::Table(table) = value.get_ref() else {
                    self.report(line, Some(&name), TopologyFileError::NotATable { name: name.to_string() });
                    continue;
                };
                if let Some(error) = check_name(&name, &section) {
                    self.report(line, Some(&name), error);
                    continue;
                }
                // A component with invalid settings is left out. The checks of connections are then skipped, because
                // they would blame the components that read from it.
                self.parse_component(&section, &name, line, table.clone(), value.span(), topology);
            }
        }
    }

    /// Adds a component. Removes the common keys from `table` first, and parses the rest as the settings of its type.
    fn parse_component(
        &mut self,
        section: &str,
        name: &Arc<str>,
        line: u32,
        mut table: DeTable<'t>,
        span: Range<usize>,
        topology: &mut Topology,
    ) {
        // The detector gets the sources that nothing else reads.
        let needs_no_inputs = section == "sources" || BUILTIN_SINKS.contains(&&**name) && !table.contains_key("inputs");
        let inputs = if needs_no_inputs { Some(Vec::new()) } else { self.parse_inputs(name, line, &mut table) };
        let buffer = match section {
            "transforms" => None,
            _ => table.remove("buffer").and_then(|value| self.parse_config(name, line, value)),
        };
        let setting_lines = self.setting_lines(&table);
        let tenant = match section {
            "sources" => table.remove("tenant").and_then(|value| self.parse_tenant(name, value)),
            _ => None,
        };
        let name = Arc::clone(name);
        if section == "sinks" && BUILTIN_SINKS.contains(&&*name) {
            topology.join_calls = table.remove("join_calls").and_then(|value| self.parse_config(&name, line, value));
            for (key, _) in &table {
                let line = self.line_at(key.span());
                self.report(
                    line,
                    Some(&name),
                    TopologyFileError::BuiltinSinkSetting { key: key.get_ref().to_string() },
                );
            }
            let inputs = inputs.unwrap_or_default();
            topology.sinks.push(SinkEntry { name, line, inputs, config: None, buffer, recipient: None, setting_lines });
            return;
        }
        let recipient = match section {
            "sinks" => table.remove("recipient").and_then(|value| self.parse_config::<String>(&name, line, value)),
            _ => None,
        };
        let settings = Spanned::new(span, DeValue::Table(table));
        match section {
            "sources" => {
                let Some(config) = self.parse_config(&name, line, settings) else { return };
                topology.sources.push(SourceEntry { name, line, config, buffer, tenant, setting_lines });
            }
            "transforms" => {
                let Some(config) = self.parse_config(&name, line, settings) else { return };
                let inputs = inputs.unwrap_or_default();
                topology.transforms.push(TransformEntry { name, line, inputs, config, setting_lines });
            }
            _ => {
                let Some(config) = self.parse_config(&name, line, settings) else { return };
                let inputs = inputs.unwrap_or_default();
                let config = Some(config);
                topology.sinks.push(SinkEntry { name, line, inputs, config, buffer, recipient, setting_lines });
            }
        }
    }

    fn parse_tenant(&mut self, name: &str, value: SpannedValue<'t>) -> Option<Arc<str>> {
        let line = self.line_at(value.span());
        match value.get_ref() {
            DeValue::String(tenant) if model::schema::check_name(tenant).is_ok() => Some(tenant.as_ref().into()),
            _ => {
                self.report(line, Some(name), TopologyFileError::InvalidTenant);
                None
            }
        }
    }

    fn parse_inputs(&mut self, name: &str, line: u32, table: &mut DeTable<'t>) -> Option<Vec<ComponentInput>> {
        let Some(value) = table.remove("inputs") else {
            self.report(line, Some(name), TopologyFileError::MissingInputs);
            return None;
        };
        let inputs_line = self.line_at(value.span());
        let DeValue::Array(values) = value.get_ref() else {
            self.report(inputs_line, Some(name), TopologyFileError::InvalidInputs);
            return None;
        };
        let mut inputs = Vec::new();
        for value in values.iter() {
            let line = self.line_at(value.span());
            match value.get_ref() {
                DeValue::String(input) => inputs.push(ComponentInput { name: input.as_ref().into(), line }),
                _ => self.report(line, Some(name), TopologyFileError::InvalidInputs),
            }
        }
        if inputs.is_empty() {
            self.report(inputs_line, Some(name), TopologyFileError::MissingInputs);
        }
        Some(inputs)
    }

    /// Reads a component's settings. Reports an error at the line of the key that it names, if it names one.
    fn parse_config<T: DeserializeOwned>(&mut self, name: &str, line: u32, value: SpannedValue<'t>) -> Option<T> {
        let keys = value.get_ref().as_table().map(|table| self.setting_lines(table)).unwrap_or_default();
        let table_span = value.span();
        match T::deserialize(ValueDeserializer::from(value)) {
            Ok(config) => Some(config),
            Err(error) => {
                let reason = error.message().to_owned();
                // The message names the wrong key first, and possible keys after it.
                let mentions = keys.iter().filter_map(|(key, line)| Some((reason.find(&format!("`{key}`"))?, *line)));
                let key_line = mentions.min().map(|(_, line)| line);
                let span_line = error.span().filter(|span| *span != table_span).map(|span| self.line_at(span));
                self.report(
                    key_line.or(span_line).unwrap_or(line),
                    Some(name),
                    TopologyFileError::InvalidSettings { reason },
                );
                None
            }
        }
    }

    fn setting_lines(&self, table: &DeTable<'t>) -> SettingLines {
        table.iter().map(|(key, _)| (key.get_ref().to_string(), self.line_at(key.span()))).collect()
    }

    fn parse_tests(&mut self, value: SpannedValue<'t>) -> Vec<TopologyTest> {
        let DeValue::Array(values) = value.get_ref() else {
            let line = self.line_at(value.span());
            self.report(line, None, TopologyFileError::InvalidTests);
            return Vec::new();
        };
        let mut tests = Vec::new();
        for value in values.iter() {
            let line = self.line_at(value.span());
            if tests.len() >= TEST_CASES_MAX {
                self.report(line, None, TopologyFileError::TooMany);
                break;
            }
            if let Some(mut case) = self.parse_config::<TopologyTest>("tests", line, value.clone()) {
                case.line = line;
                tests.push(case);
            }
        }
        tests
    }
}
