//! Step 5: verifies the audit log, and checks that it has everything that steps 1 to 4 did.

use super::tour::Tour;
use crate::check::audit::{self, Expected};
use crate::probe;
use anyhow::Result;

pub(super) async fn step(tour: &mut Tour) -> Result<()> {
    let regions: Vec<usize> = (0..tour.site.regions.len()).collect();
    for region in &regions {
        let (holds, size, logs) = probe::verify(&tour.site, *region).await?;
        let name = tour.site.regions[*region].clone();
        if holds {
            tour.say(format!("{name}: every leaf, hash and root of its logs recomputed, {size} entries, all valid"));
        } else {
            tour.fall_short(format!("the audit log of {name} fails verification: {logs}"));
        }
    }
    let entries = probe::audit(&tour.site, &regions, tour.from_ms).await?;
    let count = |begins: &[&str]| {
        let is_one =
            |one: &&Expected| one.actions.iter().any(|action| begins.iter().any(|begin| action.starts_with(begin)));
        tour.kept.iter().filter(is_one).count()
    };
    let logins = count(&["login"]);
    let views = count(&["record.view"]);
    let changes = tour.kept.len() - logins - views;
    let finding = audit::check(&tour.kept, &entries);
    tour.say(format!("clients recorded the ids of {logins} logins, {views} views and {changes} changes"));
    tour.measured("entries", entries.len());
    tour.measured("expected", tour.kept.len());
    if finding.holds() {
        tour.say(format!("each of them is in the log ({} entries), with its outcome and its record", entries.len()));
    } else {
        tour.fall_short(format!(
            "{} of {} requests are missing or duplicated in the audit log",
            finding.violated, finding.examined
        ));
        finding.violations.into_iter().take(5).for_each(|violation| tour.fall_short(violation));
    }
    Ok(())
}
