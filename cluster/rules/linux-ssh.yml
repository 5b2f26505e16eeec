# Logins on Linux hosts, from syslog. README.md says how the rules tell an office's typing errors from an attack.
title: SSH login failed
name: ssh_login_failed
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  offer:
    auth_protocol: [publickey, none, hostbased, gssapi-with-mic, gssapi-keyex]
  condition: selection and not offer
level: informational
---
title: SSH connection failed to log in
name: ssh_connection_failed
description: Any other line about a failed login. One connection has several, and a server that takes only keys has no other.
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    activity_id: 99
    status_id: 2
  offer:
    auth_protocol: [publickey, none, hostbased, gssapi-with-mic, gssapi-keyex]
  # PAM's modules may run in a process of their own.
  pam:
    auth_protocol: pam
  condition: selection and not offer and not pam
level: informational
---
title: SSH key refused
name: ssh_key_refused
description: A client offers each of its keys and methods in turn, without asking its user.
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    status_id: 2
    auth_protocol: [publickey, none, hostbased, gssapi-with-mic, gssapi-keyex]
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
title: SSH key refused in a connection that did not log in
name: ssh_keys_failed
correlation:
  type: temporal
  rules: [ssh_key_refused, ssh_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name, src_endpoint.port]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: ssh_key_refused and not ssh_login_succeeded
level: informational
---
title: SSH passwords failed
name: ssh_failures_by_password
correlation:
  type: event_count
  rules: [ssh_login_failed]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform, user.name: '-'}
  timespan: 5m
  condition: {gte: 5}
level: informational
---
title: SSH connections failed
name: ssh_failures_by_port
correlation:
  type: value_count
  rules: [ssh_connection_failed, ssh_keys_failed]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform, user.name: '-'}
  timespan: 5m
  condition: {field: src_endpoint.port, gte: 5}
level: informational
---
title: SSH connections failed, in lines without a port
name: ssh_failures_by_process
correlation:
  type: value_count
  rules: [ssh_connection_failed]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform, user.name: '-'}
  timespan: 5m
  condition: {field: process.pid, gte: 5}
level: informational
---
# The counts are not added, because a wrong password and the end of its connection are one attempt.
title: SSH logins of one account failed repeatedly
name: ssh_account_guessed
correlation:
  type: temporal
  rules: [ssh_failures_by_password, ssh_failures_by_port, ssh_failures_by_process]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 5m
  condition: {gte: 1}
level: informational
---
title: Several people log in over SSH from one address
name: ssh_address_shared
correlation:
  type: value_count
  rules: [ssh_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: user.name, gte: 3}
level: informational
---
title: SSH connections from one address failed repeatedly
name: ssh_address_failed
correlation:
  type: value_count
  rules: [ssh_login_failed, ssh_connection_failed, ssh_keys_failed]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 5m
  condition: {field: src_endpoint.port, gte: 5}
level: informational
---
title: SSH connections failed repeatedly, or several people log in, after a pause
name: ssh_address_failed_or_shared
correlation:
  type: first_seen
  rules: [ssh_address_failed, ssh_address_shared]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
level: informational
---
title: SSH connections failed repeatedly before several people logged in
name: ssh_address_failed_first
correlation:
  type: temporal
  rules: [ssh_address_failed_or_shared, ssh_address_failed]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1s
level: informational
---
title: SSH connections failed repeatedly from an address that is not shared
name: ssh_stranger_failed
correlation:
  type: temporal
  rules: [ssh_address_failed, ssh_address_shared]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: ssh_address_failed and not ssh_address_shared
level: informational
---
title: SSH login failed, and was not corrected
name: ssh_name_uncorrected
correlation:
  type: temporal_ordered
  rules: [ssh_login_failed, ssh_connection_failed, ssh_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 2m
  condition: (ssh_login_failed or ssh_connection_failed) and not ssh_login_succeeded
level: informational
---
title: SSH logins under many names were not corrected
name: ssh_names_uncorrected
correlation:
  type: value_count
  rules: [ssh_name_uncorrected]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: user.name, gte: 20}
level: informational
---
title: SSH brute force
name: ssh_brute_force
references: [runbooks/ssh_brute_force.md]
description: Many failed logins over SSH from one address or host name, as one account or where no office explains them.
alerts: true
tags: [attack.credential-access, attack.t1110.001]
correlation:
  type: temporal
  rules: [ssh_account_guessed, ssh_address_failed_first, ssh_stranger_failed, ssh_names_uncorrected]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 5m
  condition: {gte: 1}
level: high
---
title: SSH login as an account that was guessed at
name: ssh_guessed_account_entered
correlation:
  type: temporal_ordered
  rules: [ssh_account_guessed, ssh_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
level: informational
---
title: SSH login as an account that had failed
name: ssh_tried_account_entered
correlation:
  type: temporal_ordered
  rules: [ssh_login_failed, ssh_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
level: informational
---
title: SSH brute force succeeded
name: ssh_brute_force_succeeded
references: [runbooks/ssh_brute_force_succeeded.md]
description: An account logged in over SSH from the address or host name that had just been guessing its password.
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078]
correlation:
  type: temporal_ordered
  rules: [ssh_guessed_account_entered, ssh_address_failed_first, ssh_stranger_failed, ssh_tried_account_entered]
  group-by: [metadata.tenant_uid, src_endpoint.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: ssh_guessed_account_entered or ((ssh_address_failed_first or ssh_stranger_failed) and ssh_tried_account_entered)
level: critical
