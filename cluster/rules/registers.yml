# Reminders of the registers. A node writes one a day for each tenant and kind, with the stage in `unmapped.fields`.
title: Register entry or evidence expires soon
name: register_due_soon
references: [runbooks/register_due_soon.md]
description: An agreement, a certificate, an inspection or another entry of a register ends soon, or its deadline is near.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: register.due
    unmapped.fields: soon
  condition: selection
level: low
---
title: Register entry or evidence overdue
name: register_overdue
references: [runbooks/register_overdue.md]
description: An entry of a register or its evidence has expired, or a vulnerability or request is past its deadline.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: register.due
    unmapped.fields: overdue
  condition: selection
level: medium
---
# Reminders of secrets, grants, attestations and offices, in the same form. `holdfast status` has the same list.
title: Something that a service depends on ends soon
name: deadline_near
references: [runbooks/deadline_near.md]
description: A service's secret or grant, or the rights of the last administrator or approver, end within 40 days.
tags: [attack.impact, attack.t1489, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: deadline.near
    unmapped.fields: soon
  condition: selection
level: low
---
title: Something that a service depends on is about to end
name: deadline_urgent
references: [runbooks/deadline_urgent.md]
description: Within a week a service loses its grant or its agreement, or a tenant its last administrator or approver.
tags: [attack.impact, attack.t1489, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: deadline.near
    unmapped.fields: urgent
  condition: selection
level: medium
