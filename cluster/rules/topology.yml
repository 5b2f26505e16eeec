# Changes of nodes and regions, and the recovery point.
title: Stalled change reported
name: topology_stalled_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: topology.stalled
  condition: selection
level: informational
---
title: Change of the topology stalled
name: topology_stalled
references: [runbooks/topology_stalled.md]
description: A change of nodes, regions or tenants has made no progress for ten minutes, and no other can begin.
tags: [attack.impact, attack.t1489]
correlation:
  type: event_count
  rules: [topology_stalled_event]
  group-by: [resources.name]
  timespan: 1h
  condition: {gte: 1}
level: high
---
title: Token for a new node issued
name: node_invited
references: [runbooks/node_invited.md]
description: The holder of the token can add a node, which gets the cluster's keys and its region's data.
tags: [attack.persistence, attack.t1098]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: node.invite
    status_id: 1
  condition: selection
level: medium
---
title: Refused join
name: node_join_refused_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: node.join
    status_id: 2
  condition: selection
level: informational
---
title: Join of a node refused
name: node_join_refused
references: [runbooks/node_join_refused.md]
description: A machine tried to join the cluster with a token that is unknown, expired or used, or under a name or address that is taken.
tags: [attack.initial-access, attack.t1200]
correlation:
  type: event_count
  rules: [node_join_refused_event]
  group-by: [src_endpoint.ip]
  timespan: 15m
  condition: {gte: 1}
level: high
---
title: Region fenced
name: region_fenced
references: [runbooks/region_fenced.md]
description: The other regions take no more changes from a region; writes that it still accepts stay there.
tags: [attack.impact, attack.t1489]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: [topology.change, topology.advance, topology.finish, topology.cancel]
    unmapped.fields: region_fenced
    status_id: 1
  condition: selection
level: high
---
title: Region forgotten
name: region_forgotten
references: [runbooks/region_forgotten.md]
description: A region was given up for good, with the changes that only it had.
tags: [attack.impact, attack.t1485]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: [topology.change, topology.advance, topology.finish, topology.cancel]
    unmapped.fields: region_forgotten
    status_id: 1
  condition: selection
level: critical
---
title: Node removed without its key destroyed
name: node_disk_readable
references: [runbooks/node_disk_readable.md]
description: A node has left the cluster, and its disk may still be readable.
tags: [attack.collection, attack.t1213]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: [topology.change, topology.advance, topology.finish, topology.cancel]
    unmapped.fields: disk_readable
    status_id: 1
  condition: selection
level: high
---
title: Write refused for the recovery point
name: recovery_point_reached_event
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: replication.guard
  condition: selection
level: informational
---
title: Writes refused to keep the recovery point
name: recovery_point_reached
references: [runbooks/recovery_point_reached.md]
description: A tenant's changes do not leave a region in time, so that region refuses its writes.
tags: [attack.impact, attack.t1498, holdfast.shared]
correlation:
  type: event_count
  rules: [recovery_point_reached_event]
  group-by: [metadata.tenant_uid, cloud.region]
  timespan: 15m
  condition: {gte: 1}
level: high
