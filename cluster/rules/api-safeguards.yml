# Strict mode, the acts that it would stop, and other ways around the access workflow.
title: Strict mode turned off
name: strict_mode_disabled
references: [runbooks/strict_mode_disabled.md]
description: One administrator can again reach a tenant's data without a second person.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: strict.disable
    status_id: 1
  condition: selection
level: critical
---
title: Rights delegated to the platform
name: rights_delegated
references: [runbooks/rights_delegated.md]
description: A tenant in strict mode lets the platform's staff manage its accounts or see its values for a time, or ends that.
tags: [attack.initial-access, attack.t1199, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: strict.delegate
    status_id: 1
  condition: selection
level: medium
---
title: Administrator's login recovered
name: login_recovered
references: [runbooks/login_recovered.md]
description: Somebody with access to a node's machine replaced the credentials of an administrator.
tags: [attack.persistence, attack.privilege-escalation, attack.t1098, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: user.recover
    status_id: 1
  condition: selection
level: high
---
title: Service account without an owner
name: program_orphaned
references: [runbooks/program_orphaned.md]
description: The owner of a service account has left or is disabled, and may still know its secret.
tags: [attack.persistence, attack.t1078, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: program.orphaned
  condition: selection
level: medium
---
# The node sets the kinds in `unmapped.fields`. Nothing that a request names, such as a change, excepts an act.
title: Sensitive act done alone
name: sensitive_act_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: access.bypass
    unmapped.fields: [platform, credentials, secret, policy, automatic-group, swap, approver]
  condition: selection
level: informational
---
title: Sensitive act without a second person
name: second_person_bypassed
references: [runbooks/second_person_bypassed.md]
description: One person changed who approves or gets access, or obtained another account's credentials. A series of such acts is one alert.
tags: [attack.persistence, attack.privilege-escalation, attack.t1098, holdfast.shared]
correlation:
  type: event_count
  rules: [sensitive_act_event]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 15m
  condition: {gte: 1}
level: medium
---
title: Routine act done alone
name: routine_act_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: access.bypass
  sensitive:
    unmapped.fields: [platform, credentials, secret, policy, automatic-group, swap, approver]
  first:
    unmapped.fields: first-administrator
  condition: selection and not sensitive and not first
level: informational
---
title: Access outside the workflow
name: workflow_bypassed
references: [runbooks/workflow_bypassed.md]
description: One person assigned roles directly, or set up a service account or a superior. A series of such acts is one alert.
tags: [attack.persistence, attack.t1098, holdfast.shared]
correlation:
  type: event_count
  rules: [routine_act_event]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 15m
  condition: {gte: 1}
level: low
