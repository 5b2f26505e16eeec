//! Transfers between accounts during steps 2 and 3. Their sum must be right on every page, and in every region in the
//! end.

use super::tour::{TENANT, Tour};
use crate::access::Pass;
use crate::bank::{Bank, Rules};
use anyhow::Result;
use std::ops::Range;
use std::time::Instant;

pub(super) async fn open(tour: &mut Tour, manager: &Pass) -> Result<Bank> {
    let bank = Bank::open(&tour.site, TENANT, manager, &tour.agents[0], Rules::Merged).await?;
    tour.say("accounts with counters as balances: during the outages every region transfers between them");
    Ok(bank)
}

/// Tells how many pages were read, given their times and those of the outage.
pub(super) fn tell(tour: &mut Tour, pages: &[Instant], outage: &Range<Instant>) {
    let during = pages.iter().filter(|at| outage.contains(*at)).count();
    tour.measured("pages", pages.len());
    tour.measured("pages_during_outage", during);
    tour.say(format!("all accounts were read as one page {} times, {during} of them during the outage", pages.len()));
    if during == 0 {
        tour.fall_short("no sum of the accounts could be read during the outage");
    }
}

/// Checks the pages of both outages, and the books of every region.
pub(super) async fn judge(tour: &mut Tour, bank: &Bank) -> Result<()> {
    let statement = bank.judge(&tour.site).await?;
    for finding in &statement.findings {
        if finding.holds() {
            tour.say(format!("{}: {} examined", finding.property, finding.examined));
        }
        finding.violations.iter().for_each(|violation| tour.fall_short(violation.clone()));
    }
    tour.transfers = Some(statement);
    Ok(())
}
