# The platform's own health, as far as an attacker would wish it ill.
title: Audit log failed verification
name: audit_verification_failed
references: [runbooks/audit_verification_failed.md]
description: A Merkle log, its checkpoint or its anchor does not verify; evidence may have been changed.
tags: [attack.stealth, attack.t1070]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: audit.verify
    status_id: 2
  condition: selection
level: critical
---
title: Replication link silent
name: replication_silent_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: replication.silence
  condition: selection
level: informational
---
title: Replication silent
name: replication_silence
references: [runbooks/replication_silence.md]
description: A region has heard nothing from another for longer than its links allow.
tags: [attack.impact, attack.t1498]
correlation:
  type: event_count
  rules: [replication_silent_event]
  group-by: [cloud.region, resources.name]
  timespan: 15m
  condition: {gte: 1}
level: high
---
title: Change of another region refused
name: replication_refused
references: [runbooks/replication_refused.md]
description: A region sent a change that does not continue its chain or breaks the rules of changes; its history may have been altered.
tags: [attack.impact, attack.t1565.001]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: replication.refused
  condition: selection
level: critical
---
title: Gap in an audit log
name: audit_gap
references: [runbooks/audit_gap.md]
description: Entries that a log or a reader of it should have are not there.
tags: [attack.stealth, attack.t1070]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: audit.gap
  condition: selection
level: critical
---
title: Detection lost its state
name: detection_state_lost
references: [runbooks/detection_state_lost.md]
description: The state of a detection shard could not be read; patterns that had begun may be missed.
tags: [attack.defense-impairment, attack.t1685]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: detection.state_lost
  condition: selection
level: high
---
title: Notification rejected
name: notice_refused_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: notice.refused
  condition: selection
level: informational
---
title: Page rejected
name: call_refused
references: [runbooks/call_refused.md]
description: Somebody was not paged about an incident, because a sink permanently rejected the page.
tags: [attack.defense-impairment, attack.t1685]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: call.refused
  condition: selection
level: high
---
title: Notifications are not delivered
name: notices_not_delivered
references: [runbooks/notices_not_delivered.md]
description: A sink permanently rejects notifications; its recipients do not hear of incidents.
tags: [attack.defense-impairment, attack.t1685]
correlation:
  type: event_count
  rules: [notice_refused_event]
  timespan: 15m
  condition: {gte: 3}
level: high
---
title: Clock quarantined
name: clock_quarantined
references: [runbooks/clock_quarantined.md]
description: A node or source whose clock cannot be trusted was set aside; its times prove nothing.
tags: [attack.stealth, attack.t1070.006]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: clock.quarantine
  condition: selection
level: high
---
title: Key destroyed
name: key_destroyed
references: [runbooks/key_destroyed.md]
description: Somebody had keys destroyed; deleted data cannot be recovered from the disks any more.
tags: [attack.impact, attack.t1485]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: key.destroy
    status_id: 1
    actor.user.name|exists: true
  condition: selection
level: high
---
title: Tenant deleted
name: tenant_deleted
references: [runbooks/tenant_deleted.md]
description: A tenant was deleted; its data is erased when it cannot be restored any more.
tags: [attack.impact, attack.t1485]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: tenant.delete
    status_id: 1
  condition: selection
level: high
---
title: Backup overdue
name: backup_overdue
references: [runbooks/backup_overdue.md]
tags: [attack.impact, attack.t1490]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: backup.overdue
  condition: selection
level: high
---
title: Restore failed
name: restore_failed
references: [runbooks/restore_failed.md]
description: A restore, or the rehearsal of one, did not come out as it should; there may be no backup at all.
tags: [attack.impact, attack.t1490]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: backup.restore
    status_id: 2
  condition: selection
level: critical
---
title: Certificate near expiry
name: certificate_near_expiry
references: [runbooks/certificate_near_expiry.md]
description: When it expires, the links or clients that use it stop.
tags: [attack.impact, attack.t1489]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: certificate.expiring
  condition: selection
level: medium
---
title: Control disabled
name: control_disabled
references: [runbooks/control_disabled.md]
description: A rule was switched off.
tags: [attack.defense-impairment, attack.t1685]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: rule.disable
    status_id: 1
  condition: selection
level: high
---
title: Alerts muted
name: alerts_muted
references: [runbooks/alerts_muted.md]
description: Somebody keeps an entity or a rule from opening incidents. Its risk goes on being counted.
tags: [attack.defense-impairment, attack.t1685]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: incident.mute
    status_id: 1
  condition: selection
level: low
