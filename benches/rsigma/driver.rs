//! Runs rsigma for the comparison with Holdfast. It reads rules and events once, then executes commands from stdin on
//! one thread.
//!
//! `round MODE` matches all events once, from their bytes, and reports the processor time. `matches MODE` reports the
//! ids of the rules that match each event. Every response ends with a newline. All modes except `pruned` find the same
//! matches.

use rsigma_eval::{Engine, EvaluationResult, JsonEvent, LogSourceExtractor};
use rsigma_parser::{LogSource, SigmaRule, parse_sigma_directory};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::error::Error;
use std::io::{BufRead as _, Write as _};
use std::path::Path;

/// The parts of a log source that select rules: product, category, service.
type SourceKey = [Option<String>; 3];

/// Every matching mode.
const MODES: [&str; 6] = ["pruned", "strict", "strict+bloom", "strict+index", "parted", "parted+index"];

struct Matcher {
    rules: Vec<SigmaRule>,
    engine: Engine,
    indexed: Option<Engine>,
    /// An engine for each log source of events, with only the rules for that source.
    by_source: HashMap<SourceKey, Engine>,
    by_source_indexed: HashMap<SourceKey, Engine>,
    extractor: LogSourceExtractor,
}

fn source_key(source: &LogSource) -> SourceKey {
    [&source.product, &source.category, &source.service].map(Clone::clone)
}

/// Whether a rule applies to events of a log source: the event must have every part that the rule names.
fn applies_to(rule: &LogSource, event: &SourceKey) -> bool {
    let part_matches = |(expected, actual): (&Option<String>, &Option<String>)| {
        let Some(expected) = expected else { return true };
        actual.as_ref().is_some_and(|actual| actual.eq_ignore_ascii_case(expected))
    };
    source_key(rule).iter().zip(event).all(part_matches)
}

impl Matcher {
    fn new(rules: Vec<SigmaRule>) -> Self {
        let mut engine = Engine::new();
        for (index, error) in engine.add_rules(&rules) {
            eprintln!("rsigma left out {:?}: {error}", rules[index].id);
        }
        let by_source = HashMap::new();
        let by_source_indexed = HashMap::new();
        Self { rules, engine, indexed: None, by_source, by_source_indexed, extractor: LogSourceExtractor::new() }
    }

    /// Prepares a mode before it is measured.
    fn prepare(&mut self, mode: &str, lines: &[&str]) -> Result<(), Box<dyn Error>> {
        let Self { rules, engine, indexed, by_source, by_source_indexed, extractor } = self;
        engine.set_logsource_extractor((mode == "pruned").then(|| extractor.clone()));
        engine.set_bloom_prefilter(mode == "strict+bloom");
        if mode == "strict+index" && indexed.is_none() {
            let mut engine = Engine::new();
            engine.add_rules(&*rules);
            engine.set_cross_rule_ac(true);
            *indexed = Some(engine);
        }
        let engines = match mode {
            "parted" => by_source,
            "parted+index" => by_source_indexed,
            _ => return Ok(()),
        };
        for line in lines {
            let value: Value = serde_json::from_str(line)?;
            let source = source_key(&extractor.extract(&JsonEvent::borrow(&value)));
            engines.entry(source).or_insert_with_key(|source| {
                let mut engine = Engine::new();
                engine.add_rules(rules.iter().filter(|rule| applies_to(&rule.logsource, source)));
                engine.set_cross_rule_ac(mode == "parted+index");
                engine
            });
        }
        Ok(())
    }

    fn evaluate(&self, mode: &str, line: &str) -> Result<Vec<EvaluationResult>, Box<dyn Error>> {
        let event = JsonEvent::owned(serde_json::from_str(line)?);
        if mode == "pruned" {
            return Ok(self.engine.evaluate(&event));
        }
        let source = self.extractor.extract(&event);
        let evaluate_by_source = |engines: &HashMap<SourceKey, Engine>| {
            engines.get(&source_key(&source)).map_or_else(Vec::new, |engine| engine.evaluate(&event))
        };
        Ok(match mode {
            "strict" | "strict+bloom" => self.engine.evaluate_with_logsource(&event, &source),
            "strict+index" => self.indexed.as_ref().ok_or("not prepared")?.evaluate_with_logsource(&event, &source),
            "parted" => evaluate_by_source(&self.by_source),
            "parted+index" => evaluate_by_source(&self.by_source_indexed),
            _ => return Err(format!("no such mode: {mode}").into()),
        })
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, rules, events] = &arguments[..] else { return Err("rsigma-beside RULES EVENTS".into()) };
    let text = std::fs::read_to_string(events)?;
    let lines: Vec<&str> = text.lines().collect();
    let memory = memory_bytes();
    let start_s = thread_seconds();
    let collection = parse_sigma_directory(Path::new(rules))?;
    for error in &collection.errors {
        eprintln!("rsigma says: {error}");
    }
    let mut matcher = Matcher::new(collection.rules);
    let load_ms = (thread_seconds() - start_s) * 1e3;
    let rules_bytes = memory.zip(memory_bytes()).map(|(before, after)| after.saturating_sub(before));
    let mut out = std::io::stdout().lock();
    let loaded = matcher.engine.rule_count();
    let hello = json!({"rules": loaded, "load_ms": load_ms, "rules_bytes": rules_bytes, "modes": MODES});
    writeln!(out, "{hello}")?;
    out.flush()?;
    for command in std::io::stdin().lock().lines() {
        let command = command?;
        let (verb, mode) = command.split_once(' ').ok_or("VERB MODE")?;
        matcher.prepare(mode, &lines)?;
        match verb {
            "round" => {
                let mut hits = 0;
                let start_s = thread_seconds();
                for line in &lines {
                    hits += matcher.evaluate(mode, line)?.len();
                }
                let seconds = thread_seconds() - start_s;
                writeln!(out, "{}", json!({"events": lines.len(), "hits": hits, "seconds": seconds}))?;
            }
            "matches" => {
                for line in &lines {
                    let results = matcher.evaluate(mode, line)?;
                    let ids: Vec<_> = results.iter().map(|result| result.header.rule_id.as_deref()).collect();
                    writeln!(out, "{}", json!(ids))?;
                }
                writeln!(out, "end")?;
            }
            _ => return Err(format!("no such verb: {verb}").into()),
        }
        out.flush()?;
    }
    Ok(())
}

/// Returns the processor time of this thread.
fn thread_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/smaps_rollup").ok()?;
    let line = text.lines().find(|line| line.starts_with("Private_Dirty:"))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kilobytes| kilobytes * 1_024)
}
