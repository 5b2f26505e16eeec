# Where somebody is, from logins and from doors. Lists of addresses and of sites say where these are: for the platform's
# own logins `detection.addresses` of a node's configuration (`src_endpoint.location.country`), for badges the transform
# `enrich` (`device.location.country`). Both must write countries alike.
#
# Names are looked at tenant by tenant, for many tenants have an ann. Doors without a tenant are the platform's own, and
# are held against logins of the platform's own people.
title: Login from a known country
name: login_located
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: login
    status_id: 1
    src_endpoint.location.country|re: '.'
  condition: selection
level: informational
---
title: Login of the platform's own people from a known country
name: own_login_located
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: login
    status_id: 1
    metadata.tenant_uid: platform
    src_endpoint.location.country|re: '.'
  condition: selection
level: informational
---
title: Badge used at a site of a tenant
name: badge_located
logsource: {product: badge, service: access}
detection:
  selection:
    status_id: 1
    metadata.tenant_uid|exists: true
    device.location.country|re: '.'
  condition: selection
level: informational
---
title: Badge used at a site of the platform
name: own_badge_located
logsource: {product: badge, service: access}
detection:
  selection:
    status_id: 1
    metadata.tenant_uid|exists: false
    device.location.country|re: '.'
  condition: selection
level: informational
---
title: Login to another product from a known country
name: product_login_located
logsource: {}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 1
    src_endpoint.location.country|re: '.'
  own_api:
    metadata.product.name: Holdfast
  # Programs run in several regions of a cloud, and each trunk or branch has its own country.
  program:
    - category: sip
    - servicePrincipalName|re: '.'
    - properties.servicePrincipalName|re: '.'
  condition: selection and not own_api and not program
level: informational
---
# Products spell countries differently, so each is compared with itself.
title: One account in two countries on another product
name: product_two_countries
correlation:
  type: value_count
  rules: [product_login_located]
  group-by: [metadata.tenant_uid, user.name, service.name]
  defaults: {metadata.tenant_uid: platform, service.name: '-'}
  timespan: 1h
  condition: {field: src_endpoint.location.country, gte: 2}
level: informational
---
title: One account in two countries on the API
name: api_two_countries
correlation:
  type: value_count
  rules: [login_located]
  group-by: [metadata.tenant_uid, user.name]
  timespan: 1h
  condition: {field: src_endpoint.location.country, gte: 2}
level: informational
---
title: Impossible travel
name: impossible_travel
references: [runbooks/impossible_travel.md]
description: One user logs in from two countries within an hour.
tags: [attack.initial-access, attack.t1078]
correlation:
  type: temporal
  rules: [api_two_countries, product_two_countries]
  group-by: [metadata.tenant_uid, user.name]
  timespan: 1h
  condition: {gte: 1}
level: high
---
title: Somebody of a tenant in two countries
name: two_countries
correlation:
  type: value_count
  rules: [login_located, badge_located]
  group-by: [metadata.tenant_uid, user.name]
  aliases:
    country:
      login_located: src_endpoint.location.country
      badge_located: device.location.country
  timespan: 1h
  condition: {field: country, gte: 2}
level: informational
---
title: Somebody of the platform in two countries
name: own_two_countries
correlation:
  type: value_count
  rules: [own_login_located, own_badge_located]
  group-by: [user.name]
  aliases:
    country:
      own_login_located: src_endpoint.location.country
      own_badge_located: device.location.country
  timespan: 1h
  condition: {field: country, gte: 2}
level: informational
---
title: Impossible presence
name: impossible_presence
references: [runbooks/impossible_presence.md]
description: A badge is used in one country while its bearer logs in from another.
tags: [attack.initial-access, attack.t1078]
correlation:
  type: temporal
  rules: [two_countries, badge_located]
  group-by: [metadata.tenant_uid, user.name]
  timespan: 1h
level: critical
---
title: Impossible presence of the platform's own people
name: own_impossible_presence
references: [runbooks/own_impossible_presence.md]
description: A badge of the platform's own people is used in one country while its bearer logs in from another.
tags: [attack.initial-access, attack.t1078]
correlation:
  type: temporal
  rules: [own_two_countries, own_badge_located]
  group-by: [user.name]
  timespan: 1h
level: critical
---
title: Badge refused
name: badge_refused
logsource: {product: badge, service: access}
detection:
  selection:
    status_id: 2
  condition: selection
level: informational
---
title: Badge refused at many doors
name: badge_tries_doors
references: [runbooks/badge_tries_doors.md]
description: One badge is refused at one door after the other.
tags: [attack.discovery, attack.initial-access, attack.t1200]
correlation:
  type: value_count
  rules: [badge_refused]
  group-by: [unmapped.badge]
  timespan: 30m
  condition: {field: device.name, gte: 3}
level: medium
