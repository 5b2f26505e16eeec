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
# The refusals of an office are not added up.
title: Access denied to one account repeatedly
name: access_denied_often
correlation:
  type: event_count
  rules: [access_denied]
  group-by: [src_endpoint.ip, actor.user.name]
  defaults: {actor.user.name: '-'}
  timespan: 5m
  condition: {gte: 10}
level: informational
---
title: Probing beyond a tenant's scope
name: cross_tenant_probe
references: [runbooks/cross_tenant_probe.md]
description: One account is denied again and again what is outside its scope.
tags: [attack.discovery, attack.t1526]
correlation:
  type: event_count
  rules: [access_denied_often]
  group-by: [src_endpoint.ip]
  timespan: 5m
  condition: {gte: 1}
level: high
---
title: Record read by a person
name: record_read
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: [1, 4]
    # Recordings have the same class, and rules of their own.
    api.operation|startswith: record.
    status_id: 1
  service:
    actor.user.type: Service
  condition: selection and not service
level: informational
---
title: Bulk reads
name: bulk_reads
references: [runbooks/bulk_reads.md]
description: One user reads far more different records than a person does.
tags: [attack.collection, attack.t1213, attack.exfiltration]
correlation:
  type: value_count
  rules: [record_read]
  group-by: [actor.user.name]
  timespan: 5m
  condition: {field: resources.name, gte: 300}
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
title: Records read by a person's query
name: records_queried
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: 4
    status_id: 1
  service:
    actor.user.type: Service
  # A follower of the feed gets few changes at a time; a download through it gets full pages.
  following:
    resources.name|endswith: /changes
    count|lt: 100
  condition: selection and not service and not following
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
title: Record read by a service
name: service_read
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: 1
    api.operation|startswith: record.
    status_id: 1
    actor.user.type: Service
  condition: selection
level: informational
---
title: Full page read by a service
name: service_page_read
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: 4
    status_id: 1
    actor.user.type: Service
    count|gte: 100
  feed:
    resources.name|endswith: /changes
  condition: selection and not feed
level: informational
---
title: Page of the feed read
name: feed_read
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: 4
    status_id: 1
    resources.name|endswith: /changes
  following:
    actor.user.type: Service
    count|lt: 100
  condition: selection and not following
level: informational
---
title: Many records read by a service
name: service_reads_many
correlation:
  type: value_count
  rules: [service_read]
  group-by: [actor.user.name]
  timespan: 5m
  condition: {field: resources.name, gte: 10000}
level: informational
---
title: Pages read by a service in a burst
name: service_pages_burst
correlation:
  type: value_sum
  rules: [service_page_read]
  group-by: [actor.user.name]
  timespan: 30s
  condition: {field: count, gte: 5000}
level: informational
---
title: Pages read by a service for an hour
name: service_pages_hour
correlation:
  type: value_sum
  rules: [service_page_read]
  group-by: [actor.user.name]
  timespan: 1h
  condition: {field: count, gte: 100000}
level: informational
---
title: Changes read for an hour
name: feed_pages_hour
correlation:
  type: value_sum
  rules: [feed_read]
  group-by: [actor.user.name]
  timespan: 1h
  condition: {field: count, gte: 100000}
level: informational
---
title: Bulk export by a program
name: bulk_export_by_program
references: [runbooks/bulk_export_by_program.md]
description: A service account or a follower of changes reads far more than its daily work needs.
tags: [attack.collection, attack.t1213, attack.exfiltration, attack.t1567]
correlation:
  type: event_count
  rules: [service_reads_many, service_pages_burst, service_pages_hour, feed_pages_hour]
  group-by: [actor.user.name]
  timespan: 1h
  condition: {gte: 1}
level: high
---
title: Record deleted by a person
name: record_deleted
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: record.delete
    status_id: 1
  service:
    actor.user.type: Service
  condition: selection and not service
level: informational
---
title: Record deleted by a service
name: service_deleted
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: record.delete
    status_id: 1
    actor.user.type: Service
  condition: selection
level: informational
---
title: Mass deletion
name: mass_deletion
references: [runbooks/mass_deletion.md]
description: One person deletes very many records.
tags: [attack.impact, attack.t1485, holdfast.shared]
correlation:
  type: event_count
  rules: [record_deleted]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 10m
  condition: {gte: 500}
level: high
---
title: Mass deletion by a service
name: mass_deletion_by_service
references: [runbooks/mass_deletion_by_service.md]
description: One service account deletes very many records.
tags: [attack.impact, attack.t1485, holdfast.shared]
correlation:
  type: event_count
  rules: [service_deleted]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 10m
  condition: {gte: 2000}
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
---
title: Records read by a service in any way
name: service_any_read
logsource: {product: holdfast, service: audit}
detection:
  selection:
    class_uid: 6005
    activity_id: [1, 4]
    api.operation|startswith: record.
    status_id: 1
    actor.user.type: Service
  condition: selection
level: informational
---
title: Records read by a service in an hour
name: unusual_reads
references: [runbooks/unusual_reads.md]
description: A service account reads far more records than in any hour of its last four weeks.
tags: [attack.collection, attack.t1213, holdfast.shared]
correlation:
  type: value_sum
  rules: [service_any_read]
  group-by: [metadata.tenant_uid, actor.user.name]
  defaults: {metadata.tenant_uid: platform, count: '1'}
  timespan: 1h
  condition: {field: count, gte: 2000, times_usual: 3}
level: medium
