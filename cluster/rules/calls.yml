# Toll fraud and one-ring calls, from the records of finished calls.
# The filters at the end say which numbers are costly, which countries are usual, and which one is home.
title: Call to a costly destination
name: costly_call
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
  condition: selection
level: informational
---
title: Answered call to a costly destination
name: costly_call_answered
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.outcome: answered
  condition: selection
level: informational
---
title: Outbound call
name: outbound_call
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
  condition: selection
level: informational
---
title: Call with a charge
name: priced_call
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.cost|gt: 0
  condition: selection
level: informational
---
title: Call with a notable charge
name: charged_call
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.cost|gte: 0.5
  condition: selection
level: informational
---
title: Call in international form
name: international_call
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.country|exists: true
  condition: selection
level: informational
---
title: Answered call to an unusual country
name: unusual_call
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.country|exists: true
    call.outcome: answered
  condition: selection
level: informational
---
title: Call to an unusual country out of hours
name: unusual_call_out_of_hours
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.country|exists: true
    call.is_continued|exists: false
  hours_night:
    call.start_hour: [22, 23, 0, 1, 2, 3, 4, 5]
  hours_weekend:
    call.start_weekday: [6, 7]
  condition: selection and 1 of hours_*
level: informational
---
title: Call from an unusual country that rang once
name: one_ring_call
logsource: {category: call}
detection:
  selection:
    call.direction: inbound
    call.country|exists: true
    call.outcome: [cancelled, unanswered]
    call.ring_seconds|lte: 5
  condition: selection
level: informational
---
title: Call from a costly number that rang once
name: one_ring_costly_call
logsource: {category: call}
detection:
  selection:
    call.direction: inbound
    call.outcome: [cancelled, unanswered]
    call.ring_seconds|lte: 5
  condition: selection
level: informational
---
title: Answered call abroad
name: call_abroad
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.country|exists: true
    call.outcome: answered
  condition: selection
level: informational
---
# Few calls of a dialler last so long.
title: Long call abroad
name: long_call_abroad
logsource: {category: call}
detection:
  selection:
    call.direction: outbound
    call.country|exists: true
    call.seconds|gte: 900
  condition: selection
level: informational
---
title: Costly destination called
name: costly_destination_called
references: [runbooks/costly_destination_called.md]
description: An extension dialled a satellite, premium or other costly number.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: event_count
  rules: [costly_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 1h
  condition: {gte: 1}
level: low
---
title: Costly calls answered
name: costly_calls_answered
correlation:
  type: event_count
  rules: [costly_call_answered]
  # The later parts of a call are no further calls.
  group-by: [metadata.tenant_uid, user.domain, user.name, call.is_continued]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-', call.is_continued: '-'}
  timespan: 1h
  condition: {gte: 3}
level: informational
---
title: Costly numbers tried
name: costly_numbers_tried
correlation:
  type: value_count
  rules: [costly_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 1h
  condition: {field: call.destination, gte: 5}
level: informational
---
title: Costly minutes
name: costly_minutes
correlation:
  type: value_sum
  rules: [costly_call_answered]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 4h
  condition: {field: call.seconds, gte: 1800}
level: informational
---
title: Toll fraud by calls to costly destinations
name: toll_fraud_costly_calls
references: [runbooks/toll_fraud_costly_calls.md]
description: An extension calls costly destinations often or for long.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: event_count
  rules: [costly_calls_answered, costly_numbers_tried, costly_minutes]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 1h
  condition: {gte: 1}
level: high
---
title: Toll fraud by many extensions
name: toll_fraud_many_extensions
references: [runbooks/toll_fraud_many_extensions.md]
description: Many extensions of one tenant dial costly destinations.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_count
  rules: [costly_call]
  group-by: [metadata.tenant_uid, user.domain]
  defaults: {metadata.tenant_uid: platform, user.domain: '-'}
  timespan: 1h
  condition: {field: user.name, gte: 5}
level: high
---
title: High call charges of an extension
name: toll_fraud_extension_cost
references: [runbooks/toll_fraud_extension_cost.md]
description: The calls of one extension cost far more than an agent's do.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_sum
  rules: [charged_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 1h
  condition: {field: call.cost, gte: 50}
level: high
---
title: High call charges of a tenant
name: toll_fraud_tenant_cost
references: [runbooks/toll_fraud_tenant_cost.md]
description: The calls of one tenant cost far more than usual, over all of its extensions.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_sum
  rules: [charged_call]
  group-by: [metadata.tenant_uid, user.domain]
  defaults: {metadata.tenant_uid: platform, user.domain: '-'}
  timespan: 1h
  condition: {field: call.cost, gte: 300}
level: high
---
title: Many minutes abroad by an extension
name: toll_fraud_extension_minutes
references: [runbooks/toll_fraud_extension_minutes.md]
description: One extension talks to unusual countries for longer than a person can.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_sum
  rules: [unusual_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 4h
  condition: {field: call.seconds, gte: 14400}
level: high
---
title: Many minutes abroad by a tenant
name: toll_fraud_tenant_minutes
references: [runbooks/toll_fraud_tenant_minutes.md]
description: One tenant talks to unusual countries for many hours, over all of its extensions.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_sum
  rules: [unusual_call]
  # A call that is stated again has been added already.
  group-by: [metadata.tenant_uid, user.domain, call.is_restated]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', call.is_restated: '-'}
  timespan: 4h
  condition: {field: call.seconds, gte: 72000}
level: medium
---
title: Calls abroad out of hours
name: toll_fraud_out_of_hours
references: [runbooks/toll_fraud_out_of_hours.md]
description: One extension places many calls to unusual countries at night or at the weekend.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: event_count
  rules: [unusual_call_out_of_hours]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 1h
  condition: {gte: 10}
level: medium
---
title: Parallel calls abroad
name: toll_fraud_parallel_calls
references: [runbooks/toll_fraud_parallel_calls.md]
description: One extension has several calls to unusual countries at the same time.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: overlap
  rules: [unusual_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 4h
  condition: {field: call.start_ms, gte: 4}
level: high
---
title: Long calls abroad at once
name: long_calls_at_once
correlation:
  type: overlap
  rules: [long_call_abroad]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 4h
  condition: {field: call.start_ms, gte: 10}
level: informational
---
title: Hours of long calls abroad
name: long_calls_hours
correlation:
  type: value_sum
  rules: [long_call_abroad]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 4h
  condition: {field: call.seconds, gte: 72000}
level: informational
---
title: Calls to one number abroad at once
name: one_number_at_once
correlation:
  type: overlap
  rules: [call_abroad]
  group-by: [metadata.tenant_uid, user.domain, user.name, call.destination]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 4h
  condition: {field: call.start_ms, gte: 10}
level: informational
---
title: Very many calls abroad by an extension
name: toll_fraud_volume
references: [runbooks/toll_fraud_volume.md]
description: One extension has far more calls or minutes abroad than a person can, in whatever country.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: event_count
  rules: [long_calls_at_once, long_calls_hours, one_number_at_once]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', user.name: '-'}
  timespan: 1h
  condition: {gte: 1}
level: high
---
title: Seconds abroad in an hour
name: unusual_minutes_abroad
references: [runbooks/unusual_minutes_abroad.md]
description: An extension talks abroad for far longer than in any hour of its last four weeks.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_sum
  rules: [call_abroad, outbound_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', call.seconds: '0'}
  timespan: 1h
  condition: {field: call.seconds, gte: 5400, times_usual: 3}
level: medium
---
title: Call charges in an hour
name: unusual_spend
references: [runbooks/unusual_spend.md]
description: The calls of an extension cost far more than in any hour of its last four weeks.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_sum
  rules: [priced_call, outbound_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', call.cost: '0'}
  timespan: 1h
  condition: {field: call.cost, gte: 10, times_usual: 3}
level: medium
---
title: Countries called in an hour
name: unusual_destinations
references: [runbooks/unusual_destinations.md]
description: An extension calls far more countries than in any hour of its last four weeks.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: value_count
  rules: [call_abroad, outbound_call]
  group-by: [metadata.tenant_uid, user.domain, user.name]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', call.country: '-'}
  timespan: 1h
  condition: {field: call.country, gte: 5, times_usual: 3}
level: medium
---
title: First call to a country
name: first_call_to_country
references: [runbooks/first_call_to_country.md]
description: A tenant calls a country that it has not called for 30 days.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: first_seen
  rules: [international_call]
  group-by: [metadata.tenant_uid, user.domain, call.country]
  defaults: {metadata.tenant_uid: platform, user.domain: '-'}
  timespan: 30d
level: low
---
title: One-ring calls
name: one_ring_calls
references: [runbooks/one_ring_calls.md]
description: Many calls from an unusual country or costly numbers end after a ring, so that people call back (Wangiri).
alerts: true
tags: [attack.initial-access, attack.t1566.004, holdfast.shared]
correlation:
  type: value_count
  rules: [one_ring_call, one_ring_costly_call]
  group-by: [metadata.tenant_uid, user.domain, call.country]
  defaults: {metadata.tenant_uid: platform, user.domain: '-', call.id: '-'}
  timespan: 30m
  # The phones of a ring group have a record each, with one id and one end.
  condition: {field: [call.id, time], gte: 10}
level: medium
---
title: One-ring call returned
name: one_ring_call_returned
references: [runbooks/one_ring_call_returned.md]
description: A tenant called the country from which it had just received one-ring calls.
tags: [attack.impact, attack.t1496, attack.t1657, holdfast.shared]
correlation:
  type: temporal_ordered
  rules: [one_ring_calls, unusual_call, costly_call_answered]
  group-by: [metadata.tenant_uid, user.domain, call.country]
  defaults: {metadata.tenant_uid: platform, user.domain: '-'}
  timespan: 12h
  condition: one_ring_calls and (unusual_call or costly_call_answered)
level: high
---
title: Costly destinations
name: costly_destinations
logsource: {category: call}
filter:
  rules: [costly_call, costly_call_answered, one_ring_costly_call]
  # Satellite networks and international services.
  costly_networks:
    call.destination|startswith: ['+870', '+878', '+881', '+882', '+883', '+979']
  # Premium and personal numbers.
  costly_services:
    call.destination|startswith: &services [
      '+1900', '+30901', '+30909', '+31900', '+31906', '+31909', '+3290', '+3389', '+34803', '+34806',
      '+34807', '+3690', '+3691', '+39892', '+39893', '+39894', '+39895', '+39899', '+4090', '+41900', '+41901',
      '+41906', '+43900', '+43901', '+43930', '+43931', '+43939', '+4470', '+44871', '+44872', '+44873', '+449',
      '+4590', '+46900', '+46939', '+46944', '+47820', '+47829', '+4870', '+49137', '+49900', '+52900', '+55900',
      '+61190', '+6490', '+651900', '+81990', '+351607', '+351608', '+35176', '+352900', '+352901', '+352905', '+358600',
      '+358700', '+42090', '+421900', '+42197', '+42198', '0900', '1900']
  costly_callers:
    call.caller|startswith: *services
  # Landlines in Dublin begin like Ireland's premium numbers, and are two digits shorter.
  costly_irish:
    - call.destination|re: &irish '^\+35315[0-9]{8}$'
    - call.caller|re: *irish
  # Countries with high termination rates.
  costly_countries:
    call.destination|startswith: [
      '+53', '+220', '+224', '+231', '+232', '+235', '+236', '+239', '+245', '+246', '+247', '+252', '+253', '+257',
      '+261', '+269', '+290', '+291', '+500', '+670', '+672', '+674', '+675', '+677', '+678', '+681', '+682', '+683',
      '+685', '+686', '+688', '+690', '+850', '+960', '+1268', '+1284', '+1473', '+1649', '+1664', '+1767', '+1876']
  # From a list of rates, if the pipeline has one.
  costly_risk:
    rate.risk: high
  costly_rate:
    rate.per_minute|gte: 0.5
  condition: 1 of costly_*
---
title: Usual countries
name: usual_countries
# National calls may be dialled in international form, so your own country must be among these, or in a `dial_plan`.
logsource: {category: call}
filter:
  rules: [unusual_call, unusual_call_out_of_hours, one_ring_call]
  usual:
    call.country: [
      '1', '27', '30', '31', '32', '33', '34', '36', '39', '40', '41', '43', '44', '45', '46', '47', '48', '49',
      '52', '55', '61', '63', '64', '65', '81', '91', '351', '352', '353', '358', '420', '421']
  home:
    call.is_abroad: false
  condition: not usual and not home
---
title: Home country
name: home_country
# Name your own country here, or in the `dial_plan` of the topology, which sets `call.is_abroad` and then decides.
logsource: {category: call}
filter:
  rules: [call_abroad, long_call_abroad]
  home:
    call.country: '49'
  planned:
    call.is_abroad|exists: true
  abroad:
    call.is_abroad: true
  condition: abroad or not (planned or home)
