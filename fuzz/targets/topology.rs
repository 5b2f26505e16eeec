//! Pipeline topologies, and their diagrams.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pipeline::topology::Topology;
use pipeline::topology::graph::{DiagramFormat, draw};

fuzz_target!(|text: &str| {
    let (topology, findings) = Topology::read("fuzz.toml", text, ".".into());
    if findings.is_empty() {
        draw(&topology, DiagramFormat::Mermaid);
    }
});
