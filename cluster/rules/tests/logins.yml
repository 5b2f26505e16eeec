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
