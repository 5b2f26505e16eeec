# Sources whose events rules can no longer match. The audit log entry has the reason.
title: Events of a source are no longer understood
name: source_degraded
references: [runbooks/source_degraded.md]
description: Far fewer of a source's events are understood than usual, or fields that rules need have stopped arriving.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: source.degrade
    status_id: 2
  stopped:
    status_detail|startswith: ['silent:', 'behind:', 'unread:']
  condition: selection and not stopped
level: medium
---
title: A source has stopped or fallen behind
name: source_stopped
references: [runbooks/source_stopped.md]
description: A steady source or host sends nothing, its events arrive late, or a node leaves its input unread.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: source.degrade
    status_detail|startswith: ['silent:', 'behind:', 'unread:']
  condition: selection
level: medium
