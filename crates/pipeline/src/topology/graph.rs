//! Diagrams of a topology: text for terminals, Mermaid for documents, DOT for Graphviz.

use super::properties;
use super::types::{BUILTIN_SOURCES, ComponentKind, Topology};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

/// The format of a diagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiagramFormat {
    /// Plain text with one line for each component.
    #[default]
    Text,
    /// Mermaid: <https://mermaid.js.org/syntax/flowchart.html>
    Mermaid,
    /// Graphviz: <https://graphviz.org/doc/info/lang.html>
    Dot,
}

struct Graph {
    /// The name, kind and type of each connected component.
    nodes: Vec<(Arc<str>, ComponentKind, String)>,
    /// The sending component, its output if it has several, and the receiving component.
    edges: Vec<(Arc<str>, Option<Arc<str>>, Arc<str>)>,
}

pub fn draw(topology: &Topology, format: DiagramFormat) -> String {
    let graph = Graph::new(topology);
    match format {
        DiagramFormat::Text => graph.to_text(),
        DiagramFormat::Mermaid => graph.to_mermaid(),
        DiagramFormat::Dot => graph.to_dot(),
    }
}

impl Graph {
    fn new(topology: &Topology) -> Self {
        let mut edges = Vec::new();
        for (consumer, inputs) in topology.topological_order() {
            for input in inputs {
                let output = input.name.split_once('.').map(|(_, output)| output.into());
                edges.push((input.component().into(), output, Arc::clone(consumer)));
            }
        }
        let consumed: BTreeSet<Arc<str>> = edges.iter().map(|(from, _, _)| Arc::clone(from)).collect();
        let builtin = BUILTIN_SOURCES.into_iter().filter(|name| consumed.contains(*name));
        let mut nodes: Vec<_> =
            builtin.map(|name| (name.into(), ComponentKind::BuiltinSource, "own".to_owned())).collect();
        let sources = topology.sources.iter();
        nodes.extend(sources.map(|source| {
            (source.name.clone(), ComponentKind::Source, properties::source_type(&source.config).to_owned())
        }));
        for (name, _) in topology.topological_order() {
            let transform = topology.transforms.iter().find(|transform| transform.name == *name);
            let sink = topology.sinks.iter().find(|sink| sink.name == *name);
            let (kind, type_name) = match (transform, sink.and_then(|sink| sink.config.as_ref())) {
                (Some(transform), _) => (ComponentKind::Transform, transform.config.type_name()),
                (None, Some(config)) => (ComponentKind::Sink, config.kind()),
                (None, None) => (ComponentKind::Sink, "own"),
            };
            nodes.push((Arc::clone(name), kind, type_name.to_owned()));
        }
        Self { nodes, edges }
    }

    fn to_text(&self) -> String {
        let mut text = String::new();
        for (name, kind, type_name) in &self.nodes {
            let to: Vec<String> = self
                .edges
                .iter()
                .filter(|(from, _, _)| from == name)
                .map(|(_, output, to)| {
                    output.as_ref().map_or_else(|| to.to_string(), |output| format!("{to} (.{output})"))
                })
                .collect();
            let kind = match kind {
                ComponentKind::Source | ComponentKind::BuiltinSource => "source",
                ComponentKind::Transform => "transform",
                ComponentKind::Sink => "sink",
            };
            let arrow = if to.is_empty() { String::new() } else { format!(" → {}", to.join(", ")) };
            let _ = writeln!(text, "{kind:<9} {name} ({type_name}){arrow}");
        }
        text
    }

    fn to_mermaid(&self) -> String {
        let mut text = String::from("flowchart LR\n");
        for (name, kind, type_name) in &self.nodes {
            let (open, close) = match kind {
                ComponentKind::Source | ComponentKind::BuiltinSource => ("([", "])"),
                ComponentKind::Transform => ("[", "]"),
                ComponentKind::Sink => ("[/", "/]"),
            };
            // The prefix avoids clashes with Mermaid's keywords, such as `end`.
            let _ = writeln!(text, "  n_{name}{open}\"{name}<br/>{type_name}\"{close}");
        }
        for (from, output, to) in &self.edges {
            let label = output.as_ref().map(|output| format!("|{output}|")).unwrap_or_default();
            let _ = writeln!(text, "  n_{from} -->{label} n_{to}");
        }
        text
    }

    fn to_dot(&self) -> String {
        let mut text = String::from("digraph pipeline {\n  rankdir=LR;\n");
        for (name, kind, type_name) in &self.nodes {
            let shape = match kind {
                ComponentKind::Source | ComponentKind::BuiltinSource => "ellipse",
                ComponentKind::Transform => "box",
                ComponentKind::Sink => "house",
            };
            let _ = writeln!(text, "  \"{name}\" [shape={shape}, label=\"{name}\\n{type_name}\"];");
        }
        for (from, output, to) in &self.edges {
            let label = output.as_ref().map(|output| format!(" [label=\"{output}\"]")).unwrap_or_default();
            let _ = writeln!(text, "  \"{from}\" -> \"{to}\"{label};");
        }
        text.push_str("}\n");
        text
    }
}
