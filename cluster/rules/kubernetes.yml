# Kubernetes, from the audit log. Rules on the content of a request need the audit level `Request`.
title: Secrets of all namespaces listed in Kubernetes
name: kubernetes_all_secrets_listed
references: [runbooks/kubernetes_all_secrets_listed.md]
description: A person listed every secret of the cluster, and a list has their values.
tags: [attack.credential-access, attack.t1552.007, holdfast.shared]
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    verb: list
    objectRef.resource: secrets
    status_id: 1
  one_namespace:
    objectRef.namespace|exists: true
  system:
    user.name|startswith: ['system:', 'eks:', aksService]
  condition: selection and not one_namespace and not system
level: medium
---
title: Role cluster-admin granted in Kubernetes
name: kubernetes_admin_bound
references: [runbooks/kubernetes_admin_bound.md]
description: An account may now do anything in the cluster or a namespace.
tags: [attack.privilege-escalation, attack.t1098.006, holdfast.shared]
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    verb: [create, update, patch]
    objectRef.resource: [clusterrolebindings, rolebindings]
    status_id: 1
  admin:
    requestObject.roleRef.name: cluster-admin
  system:
    user.name: [system:apiserver, aksService]
  condition: selection and admin and not system
level: medium
---
title: Role granted to anonymous callers in Kubernetes
name: kubernetes_opened_to_all
references: [runbooks/kubernetes_opened_to_all.md]
description: Whoever reaches the API server now has a role, without logging in.
tags: [attack.persistence, attack.t1098.006, holdfast.shared]
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    verb: [create, update, patch]
    objectRef.resource: [clusterrolebindings, rolebindings]
    status_id: 1
  anybody:
    requestObject.subjects.name: ['system:anonymous', 'system:unauthenticated']
  system:
    user.name: system:apiserver
  condition: selection and anybody and not system
level: high
---
title: Service account opened a shell in a container
name: kubernetes_shell_by_service
references: [runbooks/kubernetes_shell_by_service.md]
description: A pod's token was used by hand to enter a container.
tags: [attack.lateral-movement, attack.t1550.001, attack.execution, attack.t1609, holdfast.shared]
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    objectRef.subresource: [exec, attach]
    stage: ResponseStarted
  service:
    user.name|startswith: 'system:serviceaccount:'
    userAgent|startswith: [kubectl, curl, python]
  condition: selection and service
level: medium
---
title: Shell opened in a container
name: kubernetes_shell_opened
references: [runbooks/kubernetes_shell_opened.md]
description: A person ran a command inside a container.
tags: [attack.execution, attack.t1609, holdfast.shared]
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    objectRef.subresource: [exec, attach]
    stage: ResponseStarted
  system:
    user.name|startswith: ['system:', 'eks:', aksService]
  condition: selection and not system
level: low
---
title: Admission control removed in Kubernetes
name: kubernetes_admission_removed
references: [runbooks/kubernetes_admission_removed.md]
description: A check of new objects no longer runs.
tags: [attack.defense-impairment, attack.t1685, holdfast.shared]
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    verb: [delete, deletecollection]
    objectRef.resource: [validatingwebhookconfigurations, validatingadmissionpolicies, validatingadmissionpolicybindings]
    status_id: 1
  system:
    user.name|startswith: ['system:', 'eks:', aksService]
  condition: selection and not system
level: medium
---
title: Volume deleted in Kubernetes
name: kubernetes_volume_deleted
logsource: {product: kubernetes, service: audit}
detection:
  selection:
    verb: [delete, deletecollection]
    objectRef.resource: [persistentvolumeclaims, persistentvolumes, volumesnapshots, namespaces]
    status_id: 1
  system:
    user.name|startswith: ['system:', 'eks:', aksService]
  condition: selection and not system
level: informational
---
title: Many volumes deleted in Kubernetes
name: kubernetes_volumes_destroyed
references: [runbooks/kubernetes_volumes_destroyed.md]
description: A person deleted ten volumes, snapshots or namespaces within ten minutes.
tags: [attack.impact, attack.t1485, holdfast.shared]
correlation:
  type: event_count
  rules: [kubernetes_volume_deleted]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {gte: 10}
level: high
