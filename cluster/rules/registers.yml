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
