//! Step 5: verifies the audit log, and checks that it has everything that steps 1 to 4 did.

use super::state::Demo;
use crate::check::audit::{self, ExpectedEntry};
use crate::probe;
use anyhow::Result;

pub(super) async fn run(demo: &mut Demo) -> Result<()> {
    let regions: Vec<usize> = (0..demo.api.regions.len()).collect();
    for region in &regions {
        let (is_valid, size, logs) = probe::verify_audit_logs(&demo.api, *region).await?;
        let name = demo.api.regions[*region].clone();
        if is_valid {
            demo.print(format!("{name}: every leaf, hash and root of its logs recomputed, {size} entries, all valid"));
        } else {
            demo.report_failure(format!("the audit log of {name} fails verification: {logs}"));
        }
    }
    let entries = probe::read_audit_entries(&demo.api, &regions, demo.start_ms).await?;
    let count = |prefixes: &[&str]| {
        let has_prefix = |entry: &&ExpectedEntry| {
            entry.action_prefixes.iter().any(|action| prefixes.iter().any(|prefix| action.starts_with(prefix)))
        };
        demo.expected_audit.iter().filter(has_prefix).count()
    };
    let logins = count(&["login"]);
    let views = count(&["record.view"]);
    let changes = demo.expected_audit.len() - logins - views;
    let finding = audit::check(&demo.expected_audit, &entries);
    demo.print(format!("clients recorded the ids of {logins} logins, {views} views and {changes} changes"));
    demo.record_measurement("entries", entries.len());
    demo.record_measurement("expected", demo.expected_audit.len());
    if finding.holds() {
        demo.print(format!("each of them is in the log ({} entries), with its outcome and its record", entries.len()));
    } else {
        demo.report_failure(format!(
            "{} of {} requests are missing or duplicated in the audit log",
            finding.violated, finding.examined
        ));
        finding.violations.into_iter().take(5).for_each(|violation| demo.report_failure(violation));
    }
    Ok(())
}
