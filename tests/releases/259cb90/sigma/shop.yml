title: A step in the shop failed
name: shop_failed
logsource: {product: shop}
detection:
  selection:
    status: Failure
    src_endpoint.ip|cidr: 203.0.113.0/24
  condition: selection
level: low
---
title: A slow step
name: shop_slow
logsource: {product: shop}
detection:
  slow:
    millis|gte: 1500
  login:
    message|re: '^log(in|out)'
  condition: slow and not login
level: medium
tags: [attack.impact, attack.t1499]
---
title: Many failures in the shop
name: shop_failures
correlation:
  type: event_count
  rules: [shop_failed]
  group-by: [user.name]
  timespan: 30m
  condition: {gte: 3}
level: high
---
title: Failures from several addresses
name: shop_addresses
correlation:
  type: value_count
  rules: [shop_failed]
  group-by: [user.name]
  timespan: 30m
  condition: {field: src_endpoint.ip, gte: 2}
level: medium
