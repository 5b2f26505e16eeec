//! Tests of reads that are served first, and written to the audit log later.

use super::Fixture;
use crate::command::{Command, Outcome, ReadAuditBatch};
use crate::draft::AuditDraft;
use model::NodeId;

// Invariant (audit): A read that was served is written once, however often its node sends it.
#[test]
fn resent_audit_entries_for_reads_are_written_once() {
    let mut fixture = Fixture::new(1);
    let mut send = |boot_id: u64, first_sequence: u64, count: u64| {
        let read = |number: u64| {
            let resource = Some(format!("{boot_id}.{number}"));
            (number, AuditDraft { resource, ..AuditDraft::new(audit::Action::RecordView) })
        };
        let drafts = (first_sequence..first_sequence + count).map(read).collect();
        let batch = ReadAuditBatch { node: NodeId::new(1), boot_id, first_sequence, drafts };
        assert_eq!(fixture.apply(&[Command::ReadAudits(batch)]), [Outcome::Done]);
    };
    send(7, 0, 2);
    send(7, 0, 2);
    send(7, 1, 3);
    // The node has restarted, and counts from zero again.
    send(8, 0, 1);
    send(8, 0, 2);
    let resources: Vec<String> = fixture.audit_events().into_iter().filter_map(|leaf| leaf.resource).collect();
    assert_eq!(resources, ["7.0", "7.1", "7.2", "7.3", "8.0", "8.1"]);
}

#[test]
fn delayed_read_audit_keeps_read_time() {
    let mut fixture = Fixture::new(1);
    let read_ms = [fixture.wall_ms - 60_000, fixture.wall_ms - 50];
    let drafts = read_ms.map(|read_ms| (read_ms, AuditDraft::new(audit::Action::RecordView))).into();
    fixture.apply(&[Command::ReadAudits(ReadAuditBatch {
        node: NodeId::new(1),
        boot_id: 1,
        first_sequence: 0,
        drafts,
    })]);
    let times: Vec<u64> = fixture.audit_events().iter().map(|leaf| leaf.time_ms).collect();
    assert_eq!(times, [read_ms[0], fixture.wall_ms]);
}
