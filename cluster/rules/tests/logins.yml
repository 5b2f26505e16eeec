- name: ten failures, and a colleague logs in
  expect: [password_guessing]
  near: [password_guessing_succeeded]
  events:
    - {count: 10, every_s: 20, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "ann", src_endpoint.ip: "203.0.113.9"}}
    - {json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "bob", src_endpoint.ip: "203.0.113.9"}}
- name: ten failures, then a login
  expect: [password_guessing, password_guessing_succeeded]
  events:
    - {count: 10, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "ann", src_endpoint.ip: "203.0.113.9"}}
    - {json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "ann", src_endpoint.ip: "203.0.113.9"}}
- name: ten failures without an address
  expect: [password_guessing]
  events:
    - {count: 10, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "ann"}}
- name: nine failures in each of two tenants
  expect: []
  near: [password_guessing]
  events:
    - {count: 9, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "ann", src_endpoint.ip: "203.0.113.9", metadata.tenant_uid: acme}}
    - {count: 9, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "ann", src_endpoint.ip: "203.0.113.9", metadata.tenant_uid: bolt}}
- name: sshd has rules of its own
  expect: [ssh_brute_force]
  near: [password_guessing]
  events:
    - {count: 10, syslog: "<38>1 {time} host sshd 1 - - Failed password for ann from 203.0.113.9 port 50 ssh2"}
- name: ten accounts
  expect: [password_spraying]
  events:
    - {count: 10, every_s: 30, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "user{n}", src_endpoint.ip: "203.0.113.9"}}
- name: nine accounts
  expect: []
  near: [password_spraying]
  events:
    - {count: 9, every_s: 30, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "user{n}", src_endpoint.ip: "203.0.113.9"}}
- name: a shift begins with mistyped passwords and names
  expect: []
  near: [password_spraying, password_guessing]
  events:
    - {count: 40, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "early{n}", src_endpoint.ip: "203.0.113.9"}}
    - {count: 15, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "agent{n}", src_endpoint.ip: "203.0.113.9"}}
    - {count: 5, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "agent{n}", src_endpoint.ip: "203.0.113.9"}}
    - {count: 12, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "agnet{n}", src_endpoint.ip: "203.0.113.9"}}
    - {count: 160, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "agent{n}", src_endpoint.ip: "203.0.113.9"}}
- name: twenty accounts are sprayed from the busy office
  expect: [password_spraying]
  events:
    - {count: 40, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "agent{n}", src_endpoint.ip: "203.0.113.9"}}
    - {count: 20, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "user{n}", src_endpoint.ip: "203.0.113.9"}}
    - {count: 40, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "late{n}", src_endpoint.ip: "203.0.113.9"}}
- name: ten accounts are sprayed from the office while nobody logs in
  expect: [password_spraying]
  events:
    - {count: 40, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 1, user.name: "agent{n}", src_endpoint.ip: "203.0.113.9"}}
    - {after_s: 120, count: 10, json: {product: okta, class_uid: 3002, activity_id: 1, status_id: 2, user.name: "user{n}", src_endpoint.ip: "203.0.113.9"}}
- name: one account fails from ten addresses
  expect: [password_guessing_spread]
  events:
    - {count: 10, json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 2, "user.name": "ann", "src_endpoint.ip": "198.51.100.{n}"}}
- name: a phone with an old password changes its network
  expect: []
  near: [password_guessing_spread]
  events:
    - {count: 4, json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 2, "user.name": "ann", "src_endpoint.ip": "198.51.100.{n}"}}
- name: a guess from a further address is right
  expect: [password_guessing_spread_succeeded, password_guessing_spread]
  events:
    - {count: 10, json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 2, "user.name": "ann", "src_endpoint.ip": "198.51.100.{n}"}}
    - {json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 1, "user.name": "ann", "src_endpoint.ip": "198.51.100.77"}}
- name: the owner logs in from the office meanwhile
  expect: [password_guessing_spread]
  near: [password_guessing_spread_succeeded]
  events:
    - {json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 1, "user.name": "ann", "src_endpoint.ip": "203.0.113.9"}}
    - {count: 10, json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 2, "user.name": "ann", "src_endpoint.ip": "198.51.100.{n}"}}
    - {json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 1, "user.name": "ann", "src_endpoint.ip": "203.0.113.9"}}
- name: five prompts are denied
  expect: [push_storm]
  events:
    - {count: 5, json: {"eventType": "user.mfa.okta_verify.deny_push", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "FAILURE"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: two prompts are denied
  expect: []
  near: [push_storm]
  events:
    - {count: 2, json: {"eventType": "user.mfa.okta_verify.deny_push", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "FAILURE"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: the owner gives in
  expect: [push_storm_accepted, push_storm]
  events:
    - {count: 12, json: {"eventType": "user.mfa.okta_verify.deny_push", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "FAILURE"}, "client": {"ipAddress": "203.0.113.9"}}}
    - {json: {"eventType": "user.session.start", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a colleague logs in meanwhile
  expect: [push_storm]
  near: [push_storm_accepted]
  events:
    - {count: 5, json: {"eventType": "user.mfa.okta_verify.deny_push", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "FAILURE"}, "client": {"ipAddress": "203.0.113.9"}}}
    - {json: {"eventType": "user.session.start", "actor": {"alternateId": "bob@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: guesses in three spellings
  expect: [password_guessing, password_guessing_succeeded]
  events:
    - {count: 4, json: {"userPrincipalName": "Ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 50126}}}
    - {count: 4, json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 50126}}}
    - {count: 4, json: {"userPrincipalName": "ANN@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 50126}}}
    - {json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 0}}}
- name: a policy refuses twelve logins
  expect: []
  events:
    - {count: 12, json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 53003}}}
    - {json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 0}}}
- name: a firewall names no user
  expect: [password_guessing]
  events:
    - {count: 10, json: {"product": "okta", "class_uid": 3002, "activity_id": 1, "status_id": 2, "src_endpoint.ip": "203.0.113.9"}}
- name: two countries in Entra
  expect: [impossible_travel]
  events:
    - {json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 0}, "location": {"countryOrRegion": "DE"}}}
    - {json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 0}, "location": {"countryOrRegion": "BR"}}}
- name: two products spell one country differently
  expect: []
  events:
    - {json: {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9", "status": {"errorCode": 0}, "location": {"countryOrRegion": "DE"}}}
    - {json: {"eventType": "user.session.start", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"geographicalContext": {"country": "Germany"}}}}
