//! Raw events: audit entries, syslog, NDJSON, OTLP records, badges. The compiled rules read them as the normaliser
//! does.
#![no_main]

use detection::rules::{RuleSet, load_texts};
use events::normalise::normalise;
use events::{RawEvent, SourceKind};
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

const RULE: &str = "title: t\nlogsource: {}\ndetection: {k: [a], s: {a: b, n.x|exists: true, service|exists: false}, condition: k or s}\n";

static RULES: LazyLock<RuleSet> = LazyLock::new(|| load_texts(vec![("r.yml".to_owned(), RULE.to_owned())]).0);

fuzz_target!(|bytes: &[u8]| {
    let rules = &*RULES;
    let mut fast = rules.matcher().new_worker();
    let mut slow = rules.matcher().new_worker();
    use SourceKind::{Audit, Badge, Ndjson, Otlp, Parsed, Syslog, SyslogFrom};
    for source in [Audit, Syslog, SyslogFrom, Ndjson, Otlp, Badge, Parsed] {
        let raw = RawEvent { source, received_ms: 1_795_467_600_000, position: None, bytes: bytes.to_vec().into() };
        let result = rules.matcher().run_raw(&mut fast, &raw);
        match normalise(&raw) {
            Ok(event) => {
                assert_eq!(result.expect("the matcher accepts the event too").time_ms, event.time_ms);
                rules.matcher().run(&mut slow, &event);
                assert!(fast.hits().eq(slow.hits()));
            }
            Err(reject) => assert_eq!(result.expect_err("the matcher rejects the event too"), reject),
        }
    }
});
