//! The condition that data subjects get their answers in time.

use super::entry::KIND;
use crate::condition::{AssessmentContext, Condition, ConditionTest, Finding};
use model::Tenant;

pub(crate) const CONDITIONS: &[Condition] = &[Condition {
    name: "subject-requests",
    claim: "No request of a data subject is open after its deadline.",
    remedy: "Answer the overdue requests: `holdfast subjects list`.",
    test: ConditionTest::Tenant(check_requests_on_time),
}];

fn check_requests_on_time(ctx: &AssessmentContext<'_>, tenant: &Tenant) -> Finding {
    let open = || ctx.control.register(tenant.id).open_entries(KIND);
    match open().filter(|request| !request.is_valid(ctx.now_ms)).count() {
        0 => Finding::passed(format!("{} requests are open, and none is overdue", open().count())),
        overdue => Finding::failed(format!("{overdue} requests are overdue")),
    }
}
