# Sources whose events rules can no longer match. The node that receives them writes the entry, with the reason.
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
  condition: selection
level: medium
