//! Rule files: documents, conditions, modifiers, filters, correlations. The loaded rules are then matched against an
//! event.
#![no_main]

use detection::report::{EventCatalog, check, explain_all};
use detection::rules::load_texts;
use detection::sigma::Pipeline;
use events::{RawEvent, SourceKind};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let (rules, errors) = load_texts(vec![("fuzz.yml".to_owned(), text.to_owned())]);
    check(&rules, &errors, &EventCatalog::platform());
    let line = br#"{"time":1795467600000,"product":"p","x":"a","y":["b",1,null],"CommandLine":"cmd /c -enc QQ=="}"#;
    let source = SourceKind::Ndjson;
    let raw = RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: line.to_vec().into() };
    let event = events::normalise::normalise(&raw).expect("the sample line is valid");
    let mut worker = rules.matcher().new_worker();
    rules.matcher().run_raw(&mut worker, &raw).expect("the sample line is valid");
    // The compiled rules and their plain evaluation match the same rules.
    let explained: Vec<String> = explain_all(&rules, None, &event).into_iter().map(|entry| entry.rule).collect();
    let hits: Vec<String> = worker.hits().map(|hit| rules.rules()[hit].header.reference.id.to_string()).collect();
    assert_eq!(explained, hits);
    let _ = detection::rules::load_texts_with(vec![("fuzz.yml".to_owned(), text.to_owned())], &Pipeline::ocsf());
});
