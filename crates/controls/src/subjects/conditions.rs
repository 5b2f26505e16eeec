//! The condition that data subjects get their answers in time.

use super::entry::KIND;
use crate::condition::{Condition, Facts, Finding, Test};
use model::Tenant;

pub(crate) const ALL: &[Condition] = &[Condition {
    name: "subject-requests",
    holds: "No request of a data subject is open after its deadline.",
    next: "Answer the overdue requests: `holdfast subjects list`.",
    test: Test::Tenant(on_time),
}];

fn on_time(facts: &Facts<'_>, tenant: &Tenant) -> Finding {
    let open = || facts.control.register(tenant.id).open_entries(KIND);
    match open().filter(|request| !request.is_valid(facts.now_ms)).count() {
        0 => Finding::passed(format!("{} requests are open, and none is overdue", open().count())),
        overdue => Finding::failed(format!("{overdue} requests are overdue")),
    }
}
