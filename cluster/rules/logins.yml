# Logins on every product. sshd, SIP and the platform's API have their own rules on guessing from one address.
# README.md says how the rules tell an office's typing errors from an attack.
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
  defaults: {metadata.tenant_uid: platform, src_endpoint.ip: '-', user.name: '-'}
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
title: Several people log in from one address
name: login_address_shared
correlation:
  type: value_count
  rules: [login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: user.name, gte: 3}
level: informational
---
title: Logins from one address failed under several names
name: login_names_failed
correlation:
  type: value_count
  rules: [login_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: user.name, gte: 10}
level: informational
---
title: Logins failed under several names, or several people log in, after a pause
name: login_names_failed_or_shared
correlation:
  type: first_seen
  rules: [login_names_failed, login_address_shared]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 10m
level: informational
---
title: Logins failed under several names before several people logged in
name: login_names_failed_first
correlation:
  type: temporal
  rules: [login_names_failed_or_shared, login_names_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 1s
level: informational
---
title: Logins failed under several names from an address that is not shared
name: login_stranger_sprayed
correlation:
  type: temporal
  rules: [login_names_failed, login_address_shared]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 1m
  condition: login_names_failed and not login_address_shared
level: informational
---
title: Login failed, and was not corrected
name: login_uncorrected
correlation:
  type: temporal_ordered
  rules: [login_failed, login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 2m
  condition: login_failed and not login_succeeded
level: informational
---
title: Logins under many names were not corrected
name: logins_uncorrected
correlation:
  type: value_count
  rules: [login_uncorrected]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 10m
  condition: {field: user.name, gte: 20}
level: informational
---
title: Password spraying
name: password_spraying
references: [runbooks/password_spraying.md]
description: One address fails to log in as many accounts, and typing errors do not explain it.
tags: [attack.credential-access, attack.t1110.003, holdfast.shared]
correlation:
  type: temporal
  rules: [login_names_failed_first, login_stranger_sprayed, logins_uncorrected]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {gte: 1}
level: medium
---
title: Login failed, on any product
name: any_login_failed
logsource: {}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  # Phones have `sip_guessing_spread`, and a client learns from this refusal that it has to ask for the code.
  other:
    - category: sip
    - unmapped.parser: [asterisk, freeswitch, kamailio]
    - status_detail|startswith: second factor missing
    - auth_protocol: [publickey, none, hostbased, gssapi-with-mic, gssapi-keyex]
  condition: selection and not other
level: informational
---
title: Login succeeded, on any product
name: any_login_succeeded
logsource: {}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 1
  phone:
    - category: sip
    - unmapped.parser: [asterisk, freeswitch, kamailio]
  condition: selection and not phone
level: informational
---
title: Password guessing from many addresses
name: password_guessing_spread
references: [runbooks/password_guessing_spread.md]
description: One account failed to log in from ten addresses within ten minutes.
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
alerts: true
correlation:
  type: value_count
  rules: [any_login_failed]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: src_endpoint.ip, gte: 10}
level: medium
---
title: Login from a new address
name: login_address_new
correlation:
  type: first_seen
  rules: [any_login_succeeded]
  group-by: [metadata.tenant_uid, user.name, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 7d
level: informational
---
title: Password guessing from many addresses succeeded
name: password_guessing_spread_succeeded
references: [runbooks/password_guessing_spread_succeeded.md]
description: An account that many addresses were guessing at logged in from an address that it has not used for a week.
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078, holdfast.shared]
correlation:
  type: temporal_ordered
  rules: [password_guessing_spread, login_address_new]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
level: critical
---
title: Prompt for a second factor refused
name: push_refused
logsource: {}
detection:
  selection:
    auth_factors.factor_type_id: 5
    status_id: 2
  condition: selection
level: informational
---
title: Many prompts for a second factor refused
name: push_storm
references: [runbooks/push_storm.md]
description: An account denied or ignored five prompts within 15 minutes.
tags: [attack.credential-access, attack.t1621, holdfast.shared]
alerts: true
correlation:
  type: event_count
  rules: [push_refused]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 15m
  condition: {gte: 5}
level: high
---
title: Login after many refused prompts
name: push_storm_accepted
references: [runbooks/push_storm_accepted.md]
description: An account logged in just after it had refused many prompts.
tags: [attack.credential-access, attack.t1621, attack.initial-access, attack.t1078, holdfast.shared]
correlation:
  type: temporal_ordered
  rules: [push_storm, any_login_succeeded]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 15m
level: critical
