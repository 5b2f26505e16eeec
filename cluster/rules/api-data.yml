# Access to tenants' data through the platform's own API.
title: Access denied
name: access_denied
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: denied
  condition: selection
level: informational
---
title: Probing beyond a tenant's scope
name: cross_tenant_probe
references: [runbooks/cross_tenant_probe.md]
description: One address is denied again and again what is outside its scope.
tags: [attack.discovery, attack.t1526]
correlation:
  type: event_count
  rules: [access_denied]
  group-by: [src_endpoint.ip]
  timespan: 5m
  condition: {gte: 10}
level: high
---
title: Record read
name: record_read
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: [1, 4]
    status_id: 1
  condition: selection
level: informational
---
title: Bulk reads
name: bulk_reads
references: [runbooks/bulk_reads.md]
description: One user reads far more records than a person does.
tags: [attack.collection, attack.t1213, attack.exfiltration]
correlation:
  type: event_count
  rules: [record_read]
  group-by: [actor.user.name]
  timespan: 5m
  condition: {gte: 300}
level: medium
---
title: Bulk export
name: bulk_export
references: [runbooks/bulk_export.md]
description: One user reads a thousand different records within an hour, however slowly.
tags: [attack.collection, attack.t1213, attack.exfiltration, attack.t1567]
correlation:
  type: value_count
  rules: [record_read]
  group-by: [actor.user.name]
  timespan: 1h
  condition: {field: resources.name, gte: 1000}
level: high
---
title: Records read by a query
name: records_queried
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: 4
    status_id: 1
  condition: selection
level: informational
---
title: Bulk export by queries
name: bulk_export_by_query
references: [runbooks/bulk_export_by_query.md]
description: One user reads five thousand records within an hour by queries, page after page.
tags: [attack.collection, attack.t1213, attack.exfiltration, attack.t1567]
correlation:
  type: value_sum
  rules: [records_queried]
  group-by: [actor.user.name]
  timespan: 1h
  condition: {field: count, gte: 5000}
level: high
---
title: Reads of a table are combined
name: reads_combined
references: [runbooks/reads_combined.md]
description: A table's reads share audit log entries from now on, so the rules about single reads no longer count them.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: [table.create, table.update]
    unmapped.fields: combine_reads
    status_id: 1
  condition: selection
level: medium
---
title: Read refused for its purpose
name: purpose_refused
status: experimental
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: denied
    status_detail|contains: purpose
  condition: selection
level: informational
---
title: Reads outside purpose
name: reads_outside_purpose
status: experimental
references: [runbooks/reads_outside_purpose.md]
description: A user is refused again and again because what they read does not serve the purpose they declared.
tags: [attack.collection, attack.t1213]
correlation:
  type: event_count
  rules: [purpose_refused]
  group-by: [actor.user.name]
  timespan: 15m
  condition: {gte: 3}
level: high
