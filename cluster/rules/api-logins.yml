# Logins on the platform's own API. README.md says how the rules tell an office's typing errors from an attack.
title: Login on the API failed
name: api_login_failed
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: login.failed
  # A client learns from this refusal that it has to ask for the code.
  first_step:
    status_detail|startswith: second factor missing
  condition: selection and not first_step
level: informational
---
title: Login on the API succeeded
name: api_login_succeeded
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: login
    status_id: 1
  condition: selection
level: informational
---
title: Several people log in on the API from one address
name: api_address_shared
correlation:
  type: value_count
  rules: [api_login_succeeded]
  group-by: [src_endpoint.ip]
  timespan: 10m
  condition: {field: user.name, gte: 3}
level: informational
---
title: Logins of one account on the API failed repeatedly
name: api_account_guessed
correlation:
  type: event_count
  rules: [api_login_failed]
  group-by: [src_endpoint.ip, user.name]
  timespan: 5m
  condition: {gte: 5}
level: informational
---
title: Logins on the API from one address failed repeatedly
name: api_address_failed
correlation:
  type: event_count
  rules: [api_login_failed]
  group-by: [src_endpoint.ip]
  timespan: 5m
  condition: {gte: 8}
level: informational
---
title: Logins on the API failed repeatedly, or several people log in, after a pause
name: api_address_failed_or_shared
correlation:
  type: first_seen
  rules: [api_address_failed, api_address_shared]
  group-by: [src_endpoint.ip]
  timespan: 10m
level: informational
---
title: Logins on the API failed repeatedly before several people logged in
name: api_address_failed_first
correlation:
  type: temporal
  rules: [api_address_failed_or_shared, api_address_failed]
  group-by: [src_endpoint.ip]
  timespan: 1s
level: informational
---
title: Logins on the API failed repeatedly from an address that is not shared
name: api_stranger_failed
correlation:
  type: temporal
  rules: [api_address_failed, api_address_shared]
  group-by: [src_endpoint.ip]
  timespan: 1m
  condition: api_address_failed and not api_address_shared
level: informational
---
title: Brute force on the API
name: api_brute_force
references: [runbooks/api_brute_force.md]
description: Many failed logins from one address, as one account or where no office explains them.
alerts: true
tags: [attack.credential-access, attack.t1110.001]
correlation:
  type: temporal
  rules: [api_account_guessed, api_address_failed_first, api_stranger_failed]
  group-by: [src_endpoint.ip]
  timespan: 5m
  condition: {gte: 1}
level: high
---
title: Login on the API as an account that was guessed at
name: api_guessed_account_entered
correlation:
  type: temporal_ordered
  rules: [api_account_guessed, api_login_succeeded]
  group-by: [src_endpoint.ip, user.name]
  timespan: 10m
level: informational
---
title: Login on the API as an account that had failed
name: api_tried_account_entered
correlation:
  type: temporal_ordered
  rules: [api_login_failed, api_login_succeeded]
  group-by: [src_endpoint.ip, user.name]
  timespan: 10m
level: informational
---
title: Brute force on the API succeeded
name: api_brute_force_succeeded
references: [runbooks/api_brute_force_succeeded.md]
description: An account logged in from the address that had just been guessing its password.
tags: [attack.credential-access, attack.t1110.001, attack.initial-access, attack.t1078]
correlation:
  type: temporal_ordered
  rules: [api_guessed_account_entered, api_address_failed_first, api_stranger_failed, api_tried_account_entered]
  group-by: [src_endpoint.ip]
  timespan: 10m
  condition: api_guessed_account_entered or ((api_address_failed_first or api_stranger_failed) and api_tried_account_entered)
level: critical
---
title: Logins on the API from one address failed under several names
name: api_names_failed
correlation:
  type: value_count
  rules: [api_login_failed]
  group-by: [src_endpoint.ip]
  timespan: 10m
  condition: {field: user.name, gte: 8}
level: informational
---
title: Logins on the API failed under several names, or several people log in, after a pause
name: api_names_failed_or_shared
correlation:
  type: first_seen
  rules: [api_names_failed, api_address_shared]
  group-by: [src_endpoint.ip]
  timespan: 10m
level: informational
---
title: Logins on the API failed under several names before several people logged in
name: api_names_failed_first
correlation:
  type: temporal
  rules: [api_names_failed_or_shared, api_names_failed]
  group-by: [src_endpoint.ip]
  timespan: 1s
level: informational
---
title: Logins on the API failed under several names from an address that is not shared
name: api_stranger_sprayed
correlation:
  type: temporal
  rules: [api_names_failed, api_address_shared]
  group-by: [src_endpoint.ip]
  timespan: 1m
  condition: api_names_failed and not api_address_shared
level: informational
---
title: Login on the API failed, and was not corrected
name: api_name_uncorrected
correlation:
  type: temporal_ordered
  rules: [api_login_failed, api_login_succeeded]
  group-by: [src_endpoint.ip, user.name]
  timespan: 2m
  condition: api_login_failed and not api_login_succeeded
level: informational
---
title: Logins on the API under many names were not corrected
name: api_names_uncorrected
correlation:
  type: value_count
  rules: [api_name_uncorrected]
  group-by: [src_endpoint.ip]
  timespan: 10m
  condition: {field: user.name, gte: 20}
level: informational
---
# A mistyped name has no tenant, and so belongs to no group here.
title: Login of an account on the API failed, and was not corrected
name: api_account_uncorrected
correlation:
  type: temporal_ordered
  rules: [api_login_failed, api_login_succeeded]
  group-by: [metadata.tenant_uid, src_endpoint.ip, user.name]
  timespan: 2m
  condition: api_login_failed and not api_login_succeeded
level: informational
---
title: Logins of several accounts on the API were not corrected
name: api_accounts_uncorrected
correlation:
  type: value_count
  rules: [api_account_uncorrected]
  group-by: [src_endpoint.ip]
  timespan: 10m
  condition: {field: user.name, gte: 8}
level: informational
---
title: Password spraying on the API
name: api_password_spraying
references: [runbooks/api_password_spraying.md]
description: One address fails to log in as many users, and typing errors do not explain it.
tags: [attack.credential-access, attack.t1110.003]
correlation:
  type: temporal
  rules: [api_names_failed_first, api_stranger_sprayed, api_accounts_uncorrected, api_names_uncorrected]
  group-by: [src_endpoint.ip]
  timespan: 10m
  condition: {gte: 1}
level: high
---
title: Logins of one account failed in one region
name: api_failures_of_region
across_regions: true
correlation:
  type: event_count
  rules: [api_login_failed]
  group-by: [user.name, cloud.region]
  timespan: 10m
  condition: {gte: 3}
level: informational
---
title: One account tried in several regions
name: api_account_tried_in_regions
references: [runbooks/api_account_tried_in_regions.md]
description: Logins of one account fail in two regions at once, in each too seldom to be seen there.
tags: [attack.credential-access, attack.t1110.001]
# Judged where the tuples of all regions come together.
across_regions: true
correlation:
  type: value_count
  rules: [api_failures_of_region]
  group-by: [user.name]
  timespan: 10m
  condition: {field: cloud.region, gte: 2}
level: high
