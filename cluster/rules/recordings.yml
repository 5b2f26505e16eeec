# Call recordings. One download is many requests for ranges, so the rules about listens count different recordings.
title: Recording heard by a person
name: recording_heard
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: recording.listen
    status_id: 1
  service:
    actor.user.type: Service
  condition: selection and not service
level: informational
---
title: Mass download of recordings
name: mass_download
references: [runbooks/mass_download.md]
description: One person fetches more recordings in an hour than anybody can sample.
tags: [attack.collection, attack.t1213, attack.exfiltration, attack.t1567, holdfast.shared]
correlation:
  type: value_count
  rules: [recording_heard]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 1h
  condition: {field: resources.name, gte: 200}
level: high
---
title: Slow mass download of recordings
name: mass_download_slow
references: [runbooks/mass_download_slow.md]
description: One person fetches a thousand recordings within a day, however slowly.
tags: [attack.collection, attack.t1213, attack.exfiltration, attack.t1567, holdfast.shared]
correlation:
  type: value_count
  rules: [recording_heard]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 24h
  condition: {field: resources.name, gte: 1000}
level: high
---
title: Recording fetched by a service
name: recording_fetched
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: recording.listen
    status_id: 1
    actor.user.type: Service
  condition: selection
level: informational
---
title: Mass download of recordings by a service
name: mass_download_by_service
references: [runbooks/mass_download_by_service.md]
description: A service account fetches recordings faster than a thousand agents make them.
tags: [attack.collection, attack.t1213, attack.exfiltration, attack.t1567, holdfast.shared]
correlation:
  type: value_count
  rules: [recording_fetched]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 10m
  condition: {field: resources.name, gte: 2000}
level: high
---
title: Recording deleted by a person
name: recording_deleted
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: [recording.delete, recording.purge]
    status_id: 1
  service:
    actor.user.type: Service
  condition: selection and not service
level: informational
---
title: Mass deletion of recordings
name: recordings_deleted
references: [runbooks/recordings_deleted.md]
description: One person deletes or purges very many recordings.
tags: [attack.impact, attack.t1485, holdfast.shared]
correlation:
  type: event_count
  rules: [recording_deleted]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 10m
  condition: {gte: 100}
level: high
---
title: Recording deleted by a service
name: recording_deleted_by_service
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: [recording.delete, recording.purge]
    status_id: 1
    actor.user.type: Service
  condition: selection
level: informational
---
title: Mass deletion of recordings by a service
name: recordings_deleted_by_service
references: [runbooks/recordings_deleted_by_service.md]
description: One service account deletes or purges very many recordings.
tags: [attack.impact, attack.t1485, holdfast.shared]
correlation:
  type: event_count
  rules: [recording_deleted_by_service]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 10m
  condition: {gte: 1000}
level: high
---
title: Lock of a recording loosened
name: recording_unlocked_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: recording.unlock
    status_id: 1
  condition: selection
level: informational
---
title: Recordings unlocked
name: recordings_unlocked
references: [runbooks/recordings_unlocked.md]
description: A custodian has bypassed or shortened a retention, or released the legal hold of a recording.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
correlation:
  type: event_count
  rules: [recording_unlocked_event]
  group-by: [metadata.tenant_uid, actor.user.name]
  timespan: 1h
  condition: {gte: 1}
level: medium
---
title: Damaged copy found
name: recording_damaged_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: recording.damage
  condition: selection
level: informational
---
title: Copies of recordings damaged
name: recordings_damaged
references: [runbooks/recordings_damaged.md]
description: A node has found files of recordings on its disk that are not as they were written.
tags: [attack.impact, attack.t1565.001]
correlation:
  type: event_count
  rules: [recording_damaged_event]
  group-by: [unmapped.node]
  timespan: 1h
  condition: {gte: 1}
level: medium
