//! Transfers between accounts during steps 2 and 3. Their sum must be right on every page, and in every region in the
//! end.

use super::state::{Demo, TENANT};
use crate::auth::Session;
use crate::bank::{Bank, BankMode};
use anyhow::Result;
use std::ops::Range;
use std::time::Instant;

pub(super) async fn open_bank(demo: &mut Demo, manager: &Session) -> Result<Bank> {
    let bank = Bank::open(&demo.api, TENANT, manager, &demo.agents[0], BankMode::Unconstrained).await?;
    demo.print("accounts with counters as balances: during the outages every region transfers between them");
    Ok(bank)
}

/// Prints how many pages of balances were read, in total and during the outage.
pub(super) fn report_pages(demo: &mut Demo, page_times: &[Instant], outage: &Range<Instant>) {
    let during_outage = page_times.iter().filter(|time| outage.contains(*time)).count();
    demo.record_measurement("pages", page_times.len());
    demo.record_measurement("pages_during_outage", during_outage);
    demo.print(format!(
        "all accounts were read as one page {} times, {during_outage} of them during the outage",
        page_times.len()
    ));
    if during_outage == 0 {
        demo.report_failure("no sum of the accounts could be read during the outage");
    }
}

/// Checks the pages of both outages, and the books of every region.
pub(super) async fn verify(demo: &mut Demo, bank: &Bank) -> Result<()> {
    let report = bank.verify(&demo.api).await?;
    for finding in &report.findings {
        if finding.holds() {
            demo.print(format!("{}: {} examined", finding.property, finding.examined));
        }
        finding.violations.iter().for_each(|violation| demo.report_failure(violation.clone()));
    }
    demo.transfers = Some(report);
    Ok(())
}
