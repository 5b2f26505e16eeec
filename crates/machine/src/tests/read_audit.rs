//! Tests of reads that are served first, and written to the audit log later.

use super::Fixture;
use crate::command::{Command, Outcome, ReadAudits};
use crate::draft::AuditDraft;
use model::NodeId;

// Invariant (audit): A read that was served is written once, however often its node sends it.
#[test]
fn each_read_is_written_once_however_often_it_arrives() {
    let mut fixture = Fixture::new(1);
    let mut send = |boot_id: u64, first: u64, count: u64| {
        let view = |number: u64| {
            let resource = Some(format!("{boot_id}.{number}"));
            (number, AuditDraft { resource, ..AuditDraft::new(audit::Action::RecordView) })
        };
        let drafts = (first..first + count).map(view).collect();
        let views = ReadAudits { node: NodeId::new(1), boot_id, first, drafts };
        assert_eq!(fixture.apply(&[Command::ReadAudits(views)]), [Outcome::Noted]);
    };
    send(7, 0, 2);
    send(7, 0, 2);
    send(7, 1, 3);
    // The node has restarted, and counts from zero again.
    send(8, 0, 1);
    send(8, 0, 2);
    let written: Vec<String> = fixture.leaves().into_iter().filter_map(|leaf| leaf.resource).collect();
    assert_eq!(written, ["7.0", "7.1", "7.2", "7.3", "8.0", "8.1"]);
}

#[test]
fn a_read_that_is_written_long_after_it_has_its_own_time() {
    let mut fixture = Fixture::new(1);
    let at_ms = [fixture.wall_ms - 60_000, fixture.wall_ms - 50];
    let drafts = at_ms.map(|at_ms| (at_ms, AuditDraft::new(audit::Action::RecordView))).into();
    fixture.apply(&[Command::ReadAudits(ReadAudits { node: NodeId::new(1), boot_id: 1, first: 0, drafts })]);
    let times: Vec<u64> = fixture.leaves().iter().map(|leaf| leaf.time_ms).collect();
    assert_eq!(times, [at_ms[0], fixture.wall_ms]);
}
