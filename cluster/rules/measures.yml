# The measures of the specification. One cause breaks many, so a burst of them is one alert.
title: Measure no longer satisfied
name: measure_broken_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: control.break
  condition: selection
level: informational
---
title: Measure broken
name: measure_broken
references: [runbooks/measure_broken.md]
description: A measure of the specification has failed, or has lost its evidence.
tags: [attack.defense-impairment, attack.t1685]
correlation:
  type: event_count
  rules: [measure_broken_event]
  timespan: 15m
  condition: {gte: 1}
level: high
