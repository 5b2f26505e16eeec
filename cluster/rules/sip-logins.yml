# Registrations and other logins of SIP phones.
# A phone with an outdated password fails twice a minute, and an exchange may log each failure twice. Only
# sip_guessing_slow has a threshold below that rate.
title: SIP login failed
name: sip_login_failed
logsource: {category: sip}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  condition: selection
level: informational
---
title: SIP password refused
name: sip_password_refused
logsource: {category: sip}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
  unknown:
    status_detail: unknown user
  condition: selection and not unknown
level: informational
---
title: SIP extension unknown
name: sip_extension_unknown
logsource: {category: sip}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
    status_detail: unknown user
  condition: selection
level: informational
---
title: SIP login succeeded
name: sip_login_succeeded
logsource: {category: sip}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 1
  condition: selection
level: informational
---
title: SIP request refused without a name
name: sip_nameless_refused
logsource: {category: sip}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 2
    sip.method|exists: true
    user.name|exists: false
  # A phone with an outdated password fails once for each of its lamps.
  lamps:
    sip.method: SUBSCRIBE
  condition: selection and not lamps
level: informational
---
title: SIP login failed for a phone that is known at its address
name: sip_known_phone_failed
correlation:
  type: temporal_ordered
  rules: [sip_login_succeeded, sip_login_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 24h
level: informational
---
# The phones of an office fail together too, but they have logged in from there before, or do so next.
title: SIP login failed for an extension that does not log in from that address
name: sip_stranger_failed
correlation:
  type: temporal
  rules: [sip_login_failed, sip_login_succeeded, sip_known_phone_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: sip_login_failed and not sip_login_succeeded and not sip_known_phone_failed
level: informational
---
# Asterisk may call an extension unknown before it challenges it.
title: SIP extension unknown, and it does not log in from that address
name: sip_stranger_unknown
correlation:
  type: temporal
  rules: [sip_extension_unknown, sip_login_succeeded, sip_known_phone_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: sip_extension_unknown and not sip_login_succeeded and not sip_known_phone_failed
level: informational
---
title: SIP password guessing
name: sip_guessing
references: [runbooks/sip_guessing.md]
description: One address tries passwords for one extension, faster than a phone retries.
alerts: true
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: event_count
  rules: [sip_password_refused]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: {gte: 10}
level: high
---
title: Steady SIP password guessing
name: sip_guessing_steady
references: [runbooks/sip_guessing_steady.md]
description: One address tries passwords for one extension for minutes, more often than a phone retries.
alerts: true
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: event_count
  rules: [sip_password_refused]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 5m
  condition: {gte: 25}
level: medium
---
title: SIP password guessing by calls
name: sip_guessing_by_calls
references: [runbooks/sip_guessing_by_calls.md]
description: Calls from one address fail to authenticate again and again, and the log names no extension.
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: event_count
  rules: [sip_nameless_refused]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: {gte: 10}
level: medium
---
title: SIP password guessing succeeded
name: sip_guessing_succeeded
references: [runbooks/sip_guessing_succeeded.md]
description: An address logged in as the extension whose password it had been guessing.
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078, holdfast.shared]
correlation:
  type: temporal_ordered
  rules: [sip_guessing, sip_guessing_steady, sip_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1h
  condition: (sip_guessing or sip_guessing_steady) and sip_login_succeeded
level: critical
---
title: Repeated SIP login failures
name: sip_guessing_slow
references: [runbooks/sip_guessing_slow.md]
description: One address keeps failing to log in as one extension, by slow guessing or with an outdated password.
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: event_count
  rules: [sip_login_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform, user.name: '-'}
  timespan: 6h
  condition: {gte: 20}
level: low
---
title: SIP password guessing from many addresses
name: sip_guessing_spread
references: [runbooks/sip_guessing_spread.md]
description: Logins of one extension fail from many addresses.
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: value_count
  rules: [sip_password_refused]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-'}
  timespan: 1h
  condition: {field: src_endpoint.ip, gte: 5}
level: medium
---
title: Flood of SIP logins for an unknown extension
name: sip_login_flood
references: [runbooks/sip_login_flood.md]
description: One address tries again and again to log in as an extension that does not exist.
tags: [attack.credential-access, attack.t1110.001, holdfast.shared]
correlation:
  type: event_count
  rules: [sip_stranger_unknown]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: {gte: 30}
level: medium
---
title: Several phones log in from one address
name: sip_address_shared
correlation:
  type: value_count
  rules: [sip_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1m
  condition: {field: user.name, gte: 3}
level: informational
---
title: SIP logins failed for several extensions that do not log in from that address
name: sip_strangers_failed
correlation:
  type: value_count
  rules: [sip_stranger_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 30m
  condition: {field: user.name, gte: 15}
level: informational
---
# The agents of a large shift mistype so many extensions now and then.
title: SIP logins failed for several extensions, and no shift went on logging in
name: sip_strangers_alone
correlation:
  type: temporal_ordered
  rules: [sip_strangers_failed, sip_address_shared]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 1m
  condition: sip_strangers_failed and not sip_address_shared
level: informational
---
title: SIP logins failed for many extensions that do not log in from that address
name: sip_strangers_many
correlation:
  type: value_count
  rules: [sip_stranger_failed]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  timespan: 30m
  condition: {field: user.name, gte: 20}
level: informational
---
title: Scan of SIP extensions
name: sip_extension_scan
references: [runbooks/sip_extension_scan.md]
description: One address fails to log in as many extensions that do not log in from there.
alerts: true
tags: [attack.discovery, attack.t1087, attack.credential-access, attack.t1110.003, holdfast.shared]
correlation:
  type: temporal
  rules: [sip_strangers_many, sip_strangers_alone]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 30m
  condition: {gte: 1}
level: high
---
title: Many SIP passwords refused at one address
name: sip_many_phones_refused
references: [runbooks/sip_many_phones_refused.md]
description: The passwords of many extensions are refused at one address, which may be their office.
tags: [attack.credential-access, attack.t1110.003, holdfast.shared]
correlation:
  type: value_count
  rules: [sip_password_refused]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 5m
  condition: {field: user.name, gte: 20}
level: low
---
title: Slow scan of SIP extensions
name: sip_extension_scan_slow
references: [runbooks/sip_extension_scan_slow.md]
description: One address tries many extensions that do not exist, however slowly.
tags: [attack.discovery, attack.t1087, holdfast.shared]
correlation:
  type: value_count
  rules: [sip_stranger_unknown]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 24h
  condition: {field: user.name, gte: 20}
level: medium
---
title: SIP login after a scan
name: sip_scan_succeeded
references: [runbooks/sip_scan_succeeded.md]
description: A login succeeded from an address that had just failed as many extensions.
tags: [attack.credential-access, attack.t1110.003, attack.initial-access, attack.t1078, holdfast.shared]
correlation:
  type: temporal_ordered
  rules: [sip_extension_scan, sip_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1h
level: high
---
title: Call of a stranger rejected
name: sip_call_rejected
logsource: {category: sip}
detection:
  selection:
    metadata.event_code: [ExtensionNotFound, UnknownPeer]
    user.name|exists: false
  condition: selection
level: informational
---
title: Search for a dialling prefix
name: sip_prefix_scan
references: [runbooks/sip_prefix_scan.md]
description: One address that has not logged in places many calls, which the exchange rejects.
tags: [attack.discovery, attack.t1046, holdfast.shared]
correlation:
  type: event_count
  rules: [sip_call_rejected]
  group-by: [metadata.tenant_uid, src_endpoint.ip]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1h
  condition: {gte: 20}
level: medium
