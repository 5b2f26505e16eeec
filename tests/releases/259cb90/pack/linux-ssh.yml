# Logins on Linux hosts, from syslog.
title: SSH login failed
name: ssh_login_failed
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  condition: selection
level: informational
---
title: SSH login succeeded
name: ssh_login_succeeded
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 1
  condition: selection
level: informational
---
title: SSH brute force
name: ssh_brute_force
references: [runbooks/ssh_brute_force.md]
description: Many failed logins over SSH from one address or host name.
alerts: true
tags: [attack.credential-access, attack.t1110.001]
correlation:
  type: event_count
  rules: [ssh_login_failed]
  group-by: [src_endpoint.name]
  timespan: 5m
  condition: {gte: 5}
level: high
---
title: SSH brute force succeeded
name: ssh_brute_force_succeeded
references: [runbooks/ssh_brute_force_succeeded.md]
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078]
correlation:
  type: temporal_ordered
  rules: [ssh_brute_force, ssh_login_succeeded]
  group-by: [src_endpoint.name]
  timespan: 10m
level: critical
