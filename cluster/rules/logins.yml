# Logins on every product without rules of its own: all but sshd, SIP and the platform's API.
title: Login failed
name: login_failed
logsource: {}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  own_ssh:
    - service.name|startswith: sshd
    - process.name|startswith: sshd
  own_sip:
    - unmapped.parser: [asterisk, freeswitch, kamailio]
    - category: sip
  own_api:
    metadata.product.name: Holdfast
  asterisk_manager:
    service.name: AMI
  condition: selection and (asterisk_manager or not 1 of own_*)
level: informational
---
title: Login succeeded
name: login_succeeded
logsource: {}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 1
  own_ssh:
    - service.name|startswith: sshd
    - process.name|startswith: sshd
  own_sip:
    - unmapped.parser: [asterisk, freeswitch, kamailio]
    - category: sip
  own_api:
    metadata.product.name: Holdfast
  asterisk_manager:
    service.name: AMI
  condition: selection and (asterisk_manager or not 1 of own_*)
level: informational
---
title: Password guessing
name: password_guessing
references: [runbooks/password_guessing.md]
description: Many failed logins of one account from one address.
alerts: true
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: event_count
  rules: [login_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform, src_endpoint.ip: '-'}
  timespan: 5m
  condition: {gte: 10}
level: medium
---
title: Password guessing succeeded
name: password_guessing_succeeded
references: [runbooks/password_guessing_succeeded.md]
description: An account logged in from the address that had just failed many times as that account.
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078, holdfast.shared]
correlation:
  type: temporal_ordered
  rules: [password_guessing, login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform, src_endpoint.ip: '-'}
  timespan: 10m
level: critical
---
title: Password spraying
name: password_spraying
references: [runbooks/password_spraying.md]
description: One address fails to log in as many accounts.
tags: [attack.credential-access, attack.t1110.003, holdfast.shared]
correlation:
  type: value_count
  rules: [login_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: user.name, gte: 10}
level: medium
