# Data that leaves the platform: exports, sinks and backups.
title: Data for a recipient that may not have it
name: transfer_refused
references: [runbooks/transfer_refused.md]
description: The recipient of a sink or of the backups is missing, has lapsed, or is not allowed by a tenant's agreement.
tags: [attack.exfiltration, attack.t1567]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: transfer.refuse
  condition: selection
level: high
---
title: Card or identity numbers in outgoing data
name: outgoing_data_masked
references: [runbooks/outgoing_data_masked.md]
description: An export or a delivery to a sink had numbers that its recipient may not get, and they were masked.
tags: [attack.exfiltration, attack.t1567]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: transfer.mask
  condition: selection
level: medium
