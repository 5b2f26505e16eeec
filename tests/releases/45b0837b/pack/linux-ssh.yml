# Logins on Linux hosts, from syslog.
title: SSH login failed
name: ssh_login_failed
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  # A client offers each of its keys in turn, so refused keys count once for their connection.
  key:
    auth_protocol: publickey
  condition: selection and not key
level: informational
---
title: SSH connection failed to log in
name: ssh_connection_failed
description: Any other line about a failed login. One connection has several, and a server that takes only keys has no other.
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    status_id: 2
  other_line:
    activity_id: 99
  key:
    auth_protocol: publickey
  # PAM's modules may run in a process of their own.
  pam:
    auth_protocol: pam
  condition: selection and (other_line or key) and not pam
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
title: SSH passwords failed
name: ssh_failures_by_password
correlation:
  type: event_count
  rules: [ssh_login_failed]
  group-by: [src_endpoint.name]
  timespan: 5m
  condition: {gte: 5}
level: informational
---
title: SSH connections failed
name: ssh_failures_by_port
correlation:
  type: value_count
  rules: [ssh_connection_failed]
  group-by: [src_endpoint.name]
  timespan: 5m
  condition: {field: src_endpoint.port, gte: 5}
level: informational
---
title: SSH connections failed, in lines without a port
name: ssh_failures_by_process
correlation:
  type: value_count
  rules: [ssh_connection_failed]
  group-by: [src_endpoint.name]
  timespan: 5m
  condition: {field: process.pid, gte: 5}
level: informational
---
# The counts are not added, because a wrong password and the end of its connection are one attempt.
title: SSH brute force
name: ssh_brute_force
references: [runbooks/ssh_brute_force.md]
description: Many failed logins over SSH from one address or host name.
alerts: true
tags: [attack.credential-access, attack.t1110.001]
correlation:
  type: temporal
  rules: [ssh_failures_by_password, ssh_failures_by_port, ssh_failures_by_process]
  group-by: [src_endpoint.name]
  timespan: 5m
  condition: {gte: 1}
level: high
---
title: SSH brute force succeeded
name: ssh_brute_force_succeeded
references: [runbooks/ssh_brute_force_succeeded.md]
description: A login over SSH succeeded from an address or host name that had just failed many times.
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078]
correlation:
  type: temporal_ordered
  rules: [ssh_brute_force, ssh_login_succeeded]
  group-by: [src_endpoint.name]
  timespan: 10m
level: critical
