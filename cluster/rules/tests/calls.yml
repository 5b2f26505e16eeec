- name: national calls
  expect: []
  near: [first_call_to_country, costly_destination_called]
  events:
    - {count: 20, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "030555010{n}", call.outcome: answered}}
- name: two calls to a satellite network
  expect: [first_call_to_country, costly_destination_called]
  near: [toll_fraud_costly_calls]
  events:
    - {count: 2, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+88213000{n}", call.country: "882", call.outcome: answered}}
- name: three calls to a satellite network
  expect: [first_call_to_country, costly_destination_called, toll_fraud_costly_calls]
  events:
    - {count: 3, every_s: 600, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+88213000{n}", call.country: "882", call.outcome: answered}}
- name: five costly numbers are tried
  expect: [first_call_to_country, costly_destination_called, toll_fraud_costly_calls]
  events:
    - {count: 5, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+88213000{n}", call.country: "882", call.outcome: failed}}
- name: half an hour with a number that the list of rates marks
  expect: [costly_destination_called, toll_fraud_costly_calls]
  events:
    - {json: {category: call, call.direction: outbound, user.name: "100", call.destination: "030555010{n}", call.outcome: answered, rate.per_minute: 1.99, call.seconds: 1800}}
- name: five extensions call a number of high risk
  expect: [costly_destination_called, toll_fraud_many_extensions]
  events:
    - {count: 5, json: {category: call, call.direction: outbound, user.name: "10{n}", call.destination: "030555010{n}", call.outcome: answered, rate.risk: high}}
- name: extensions of two tenants call it
  expect: [costly_destination_called]
  near: [toll_fraud_many_extensions]
  events:
    - {count: 3, json: {category: call, call.direction: outbound, user.name: "10{n}", call.destination: "030555010{n}", call.outcome: answered, rate.risk: high, metadata.tenant_uid: acme}}
    - {count: 3, json: {category: call, call.direction: outbound, user.name: "20{n}", call.destination: "030555010{n}", call.outcome: answered, rate.risk: high, metadata.tenant_uid: bolt}}
- name: an extension spends 50
  expect: [toll_fraud_extension_cost]
  near: [toll_fraud_tenant_cost]
  events:
    - {count: 4, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "030555010{n}", call.outcome: answered, call.cost: 12.5}}
- name: ten extensions spend 30 each
  expect: [toll_fraud_tenant_cost]
  near: [toll_fraud_extension_cost]
  events:
    - {count: 10, json: {category: call, call.direction: outbound, user.name: "10{n}", call.destination: "030555010{n}", call.outcome: answered, call.cost: 30}}
- name: a dialler places many cheap calls
  expect: []
  near: [toll_fraud_extension_cost]
  events:
    - {count: 200, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "030555010{n}", call.outcome: answered, call.cost: 0.3}}
- name: an extension talks for four hours within one
  expect: [first_call_to_country, toll_fraud_extension_minutes]
  near: [toll_fraud_tenant_minutes]
  events:
    - {count: 4, every_s: 900, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.seconds: 3600}}
- name: twenty extensions talk for an hour each
  expect: [first_call_to_country, toll_fraud_tenant_minutes]
  near: [toll_fraud_extension_minutes]
  events:
    - {count: 20, json: {category: call, call.direction: outbound, user.name: "10{n}", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.seconds: 3600}}
- name: ten calls abroad at night
  expect: [first_call_to_country, toll_fraud_out_of_hours]
  events:
    - {count: 10, every_s: 60, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.start_hour: 3, call.start_weekday: 2}}
- name: ten calls abroad on a Sunday
  expect: [first_call_to_country, toll_fraud_out_of_hours]
  events:
    - {count: 10, every_s: 60, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.start_hour: 11, call.start_weekday: 7}}
- name: ten calls abroad on a working day
  expect: [first_call_to_country]
  near: [toll_fraud_out_of_hours]
  events:
    - {count: 10, every_s: 60, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.start_hour: 11, call.start_weekday: 2}}
- name: a dialler at night with national numbers in international form
  expect: [first_call_to_country]
  near: [toll_fraud_out_of_hours, toll_fraud_parallel_calls]
  events:
    - {count: 100, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+4930555010{n}", call.country: "49", call.outcome: answered, call.start_hour: 23, call.seconds: 1000, call.start_ms: 1795427000000}}
- name: four calls abroad at once
  expect: [first_call_to_country, toll_fraud_parallel_calls]
  events:
    - {count: 4, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.start_ms: 1795427000000}}
- name: a conference with three guests abroad
  expect: [first_call_to_country]
  near: [toll_fraud_parallel_calls]
  events:
    - {count: 3, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+90212555010{n}", call.country: "90", call.outcome: answered, call.start_ms: 1795427000000}}
- name: ten calls from abroad ring once
  expect: [one_ring_calls]
  near: [one_ring_call_returned]
  events:
    - {count: 10, json: {category: call, call.direction: inbound, call.caller: "+216555010{n}", call.country: "216", call.outcome: cancelled, call.ring_seconds: 1}}
- name: one of them is returned
  expect: [first_call_to_country, one_ring_calls, one_ring_call_returned]
  events:
    - {count: 10, json: {category: call, call.direction: inbound, call.caller: "+216555010{n}", call.country: "216", call.outcome: cancelled, call.ring_seconds: 1}}
    - {after_s: 600, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+2165550103", call.country: "216", call.outcome: answered}}
- name: callers at home hang up at once, and those abroad give up waiting
  expect: []
  near: [one_ring_calls]
  events:
    - {count: 30, json: {category: call, call.direction: inbound, call.caller: "+49555010{n}", call.country: "49", call.outcome: cancelled, call.ring_seconds: 1}}
    - {count: 30, json: {category: call, call.direction: inbound, call.caller: "+216555010{n}", call.country: "216", call.outcome: cancelled, call.ring_seconds: 40}}
- name: three calls to a premium number of a usual country
  expect: [first_call_to_country, costly_destination_called, toll_fraud_costly_calls]
  events:
    - {count: 3, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+3989912300{n}", call.country: "39", call.outcome: answered}}
- name: ten long calls to a usual country at once
  expect: [first_call_to_country, toll_fraud_volume]
  events:
    - {count: 10, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+390255501{n}", call.country: "39", call.outcome: answered, call.seconds: 1000, call.start_ms: 1795427000000}}
- name: ten short calls to one number there at once
  expect: [first_call_to_country, toll_fraud_volume]
  events:
    - {count: 10, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+39025550100", call.country: "39", call.outcome: answered, call.seconds: 100, call.start_ms: 1795427000000}}
- name: twenty hours with a usual country within four
  expect: [first_call_to_country, toll_fraud_volume]
  events:
    - {count: 20, every_s: 600, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+390255501{n}", call.country: "39", call.outcome: answered, call.seconds: 3600}}
- name: a dialler serves a usual country
  expect: [first_call_to_country]
  near: [toll_fraud_volume]
  events:
    - {count: 100, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+390255501{n}", call.country: "39", call.outcome: answered, call.seconds: 300, call.start_ms: 1795427000000}}
- name: the dial plan says that a country is home
  expect: [first_call_to_country]
  near: [toll_fraud_volume, toll_fraud_parallel_calls]
  events:
    - {count: 10, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+902125550{n}", call.country: "90", call.outcome: answered, call.is_abroad: false, call.seconds: 1000, call.start_ms: 1795427000000}}
- name: the dial plan says that a country is abroad
  expect: [first_call_to_country, toll_fraud_volume]
  events:
    - {count: 10, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+49305550{n}", call.country: "49", call.outcome: answered, call.is_abroad: true, call.seconds: 1000, call.start_ms: 1795427000000}}
- name: personal numbers of a usual country ring once, and an ordinary number there is called
  expect: [first_call_to_country, one_ring_calls]
  near: [one_ring_call_returned]
  events:
    - {count: 10, json: {category: call, call.direction: inbound, call.caller: "+44701234500{n}", call.country: "44", call.outcome: cancelled, call.ring_seconds: 1}}
    - {after_s: 600, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+442079460000", call.country: "44", call.outcome: answered}}
- name: one of the personal numbers is called back
  expect: [first_call_to_country, costly_destination_called, one_ring_calls, one_ring_call_returned]
  events:
    - {count: 10, json: {category: call, call.direction: inbound, call.caller: "+44701234500{n}", call.country: "44", call.outcome: cancelled, call.ring_seconds: 1}}
    - {after_s: 600, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+447012345003", call.country: "44", call.outcome: answered}}
- name: an extension that never called abroad does so for long
  expect: [first_call_to_country, unusual_minutes_abroad, unusual_spend, unusual_destinations]
  events:
    - {count: 9, every_s: 86400, json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "31", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "32", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "33", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "34", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "39", call.seconds: 1200, call.cost: 3}}
- name: a new extension has no baseline
  expect: [first_call_to_country]
  near: [unusual_minutes_abroad, unusual_spend, unusual_destinations]
  events:
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "31", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "32", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "33", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "34", call.seconds: 1200, call.cost: 3}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.outcome: answered, call.country: "39", call.seconds: 1200, call.cost: 3}}
- name: landlines in Dublin and Luxembourg
  expect: []
  near: [costly_destination_called]
  events:
    - {count: 3, json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+3531500000{n}", call.outcome: answered}}
    - {json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+352908123", call.outcome: answered}}
- name: a premium number in Ireland
  expect: [costly_destination_called]
  events:
    - {json: {category: call, call.direction: outbound, user.name: "100", call.destination: "+3531550123456", call.outcome: answered}}
