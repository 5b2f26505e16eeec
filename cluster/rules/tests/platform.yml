- name: a log that does not verify
  expect: [audit_verification_failed]
  events:
    - {audit: {action: audit.verify, outcome: failure, reason: root mismatch, resource: logs/eu/1}}
- name: a log that verifies
  near: [audit_verification_failed]
  expect: []
  events:
    - {audit: {action: audit.verify, outcome: success, resource: logs/eu/1}}
    - {audit: {action: audit.anchor, outcome: success, resource: logs/eu/1}}
- name: a reader of the audit log is refused
  expect: []
  events:
    - {audit: {action: denied, outcome: denied, reason: policy, resource: audit/verification}}
- name: a silent region is told once
  expect: [replication_silence]
  events:
    - {count: 3, every_s: 60, audit: {action: replication.silence, outcome: failure, resource: regions/us}}
- name: a region that lost its disks begins anew
  near: [replication_silence]
  expect: []
  events:
    - {audit: {action: cluster.member, outcome: success, resource: regions/us}}
- name: entries are missing
  expect: [audit_gap]
  events:
    - {audit: {action: audit.gap, outcome: failure, resource: logs/eu/1, reason: 7 entries}}
- name: a log is read whole
  expect: []
  near: [audit_gap]
  events:
    - {audit: {action: view, outcome: success, resource: audit/entries}}
- name: a shard begins anew
  expect: [detection_state_lost]
  events:
    - {audit: {action: detection.state_lost, outcome: failure, resource: detection}}
- name: an alert is extended
  expect: []
  near: [detection_state_lost]
  events:
    - {audit: {action: alert.extended, outcome: success, resource: alerts/1}}
- name: a call is refused
  expect: [call_refused]
  events:
    - {audit: {action: call.refused, outcome: failure, reason: 550 no such user, resource: sinks/mail/page/1}}
- name: a notice is told again
  expect: []
  near: [call_refused]
  events:
    - {audit: {action: notice.update, outcome: success, resource: sinks/mail/page/1}}
- name: three notices are refused
  expect: [notices_not_delivered]
  events:
    - {count: 3, every_s: 60, audit: {action: notice.refused, outcome: failure, reason: status 410, resource: "sinks/webhook/{n}"}}
- name: two notices are refused
  expect: []
  near: [notices_not_delivered]
  events:
    - {count: 2, every_s: 60, audit: {action: notice.refused, outcome: failure, reason: status 410, resource: "sinks/webhook/{n}"}}
- name: a region's clock is ahead
  expect: [clock_quarantined]
  events:
    - {audit: {action: clock.quarantine, outcome: failure, reason: 90000 ms ahead of this region, resource: regions/us}}
- name: a node that lost its disk is taken in again
  expect: []
  near: [clock_quarantined]
  events:
    - {audit: {action: cluster.member, outcome: success, resource: nodes/eu-1}}
- name: a key is destroyed
  expect: [key_destroyed]
  events:
    - {audit: {action: key.destroy, outcome: success, resource: keys, user: root}}
- name: the cluster destroys keys after an erasure
  expect: []
  near: [key_destroyed]
  events:
    - {audit: {action: key.destroy, outcome: success, resource: keys}}
- name: a tenant is deleted
  expect: [tenant_deleted]
  events:
    - {audit: {action: tenant.delete, outcome: success, resource: tenants/acme, user: root}}
- name: a tenant under a legal hold is not deleted
  expect: []
  near: [tenant_deleted]
  events:
    - {audit: {action: tenant.delete, outcome: failure, resource: tenants/acme, user: root}}
- name: no backup when there should be one
  expect: [backup_overdue]
  events:
    - {audit: {action: backup.overdue, outcome: failure, resource: backups/eu}}
- name: a backup is restored
  expect: []
  near: [backup_overdue]
  events:
    - {audit: {action: backup.restore, outcome: success, resource: backups/eu}}
- name: a restore fails
  expect: [restore_failed]
  events:
    - {audit: {action: backup.restore, outcome: failure, resource: backups/eu}}
- name: a restore succeeds
  expect: []
  near: [restore_failed]
  events:
    - {audit: {action: backup.restore, outcome: success, resource: backups/eu}}
- name: a certificate expires soon
  expect: [certificate_near_expiry]
  events:
    - {audit: {action: certificate.expiring, outcome: failure, resource: certificates/eu-1}}
- name: a node's rules change
  expect: []
  near: [certificate_near_expiry]
  events:
    - {audit: {action: config.update, outcome: success, resource: rules/eu-1}}
- name: a rule is switched off
  expect: [control_disabled]
  events:
    - {audit: {action: rule.disable, outcome: success, resource: rules/api_brute_force, user: root}}
- name: switching off is refused, switching on is not
  expect: []
  near: [control_disabled]
  events:
    - {audit: {action: rule.disable, outcome: failure, resource: rules/api_brute_force, user: ann}}
- name: an address is muted
  expect: [alerts_muted]
  events:
    - {audit: {action: incident.mute, outcome: success, resource: mutes/1, user: root}}
- name: a mute is taken away
  expect: []
  near: [alerts_muted]
  events:
    - {audit: {action: incident.unmute, outcome: success, resource: mutes/1, user: root}}
- name: a region sends a change that breaks its chain
  expect: [replication_refused]
  events:
    - {audit: {action: replication.refused, outcome: failure, reason: change 7 does not continue its chain, resource: regions/us}}
- name: a region's log is anchored
  expect: []
  near: [replication_refused]
  events:
    - {audit: {action: audit.anchor, outcome: success, resource: audit/us-1}}
