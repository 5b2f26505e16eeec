# Sessions and accounts of the platform's own API.
title: Session refused because of its address
name: session_address_refused
references: [runbooks/session_address_refused.md]
description: A token that is locked to one address was presented from another; it may be stolen.
tags: [attack.lateral-movement, attack.t1550.001]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: session.refused
    status_detail|contains: [ip-mismatch, address]
  condition: selection
level: high
---
title: Login refused because the account is locked
name: account_locked_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: login.failed
    status_detail: account locked
  condition: selection
level: informational
---
title: Account locked
name: account_locked
references: [runbooks/account_locked.md]
description: One alert for each account and quarter of an hour, however often it is tried.
tags: [attack.credential-access, attack.t1110]
correlation:
  type: event_count
  rules: [account_locked_event]
  group-by: [user.name]
  timespan: 15m
  condition: {gte: 1}
level: medium
---
title: Lockout storm
name: lockout_storm
references: [runbooks/lockout_storm.md]
description: Many accounts are locked at once, as spraying or a denial of service does.
tags: [attack.impact, attack.t1531]
correlation:
  type: value_count
  rules: [account_locked_event]
  timespan: 10m
  condition: {field: user.name, gte: 5}
level: high
---
title: Role granted
name: role_granted
references: [runbooks/role_granted.md]
description: An account was given a role.
tags: [attack.persistence, attack.privilege-escalation, attack.t1098, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 3005
    activity_id: 1
    status_id: 1
  condition: selection
level: low
---
title: Privilege granted outside a change
name: privilege_granted_outside_change
references: [runbooks/privilege_granted_outside_change.md]
description: Somebody was given a role that runs, watches or judges the platform or a tenant, and no change request was named.
tags: [attack.persistence, attack.privilege-escalation, attack.t1098, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 3005
    activity_id: 1
    status_id: 1
    privileges: [platform-admin, tenant-admin, auditor, soc, provisioner, custodian]
  change:
    resources.name|startswith: changes/
  condition: selection and not change
level: high
---
title: Access taken in an emergency
name: access_emergency
references: [runbooks/access_emergency.md]
description: Somebody gave themselves access without approval, as the access policy allows in an emergency.
tags: [attack.privilege-escalation, attack.t1098, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: access.emergency
    status_id: 1
  condition: selection
level: high
---
title: Review of access overdue
name: access_review_overdue
references: [runbooks/access_review_overdue.md]
description: Nobody has confirmed for weeks that somebody still needs their access.
tags: [attack.persistence, attack.t1078, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: access.overdue
  condition: selection
level: medium
---
title: Secret of a service account expires soon
name: program_secret_ends
references: [runbooks/program_secret_ends.md]
description: An application service stops within two weeks unless its secret is extended or replaced.
tags: [attack.impact, attack.t1489, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: program.expiring
  condition: selection
level: medium
---
title: Review found something
name: log_review_finding
references: [runbooks/log_review_finding.md]
description: A review of failed logins or of access to records has a finding.
tags: [attack.initial-access, attack.t1078, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: logs.review
    status_id: 2
  condition: selection
level: high
