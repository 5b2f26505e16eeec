- name: a token from another address
  expect: [session_address_refused]
  events:
    - {audit: {action: session.refused, outcome: failure, reason: session-ip-mismatch, user: ann, session: aa, address: 198.51.100.7}}
- name: a token that expired
  near: [session_address_refused]
  expect: []
  events:
    - {audit: {action: session.refused, outcome: failure, reason: session-expired, user: ann, session: aa, address: 198.51.100.7}}
- name: a locked account is told once
  near: [lockout_storm]
  expect: [account_locked]
  events:
    - {count: 4, every_s: 10, audit: {action: login.failed, outcome: failure, reason: account locked, user: ann, address: 203.0.113.9}}
- name: five locked accounts
  expect: [account_locked, lockout_storm]
  events:
    - {count: 5, every_s: 10, audit: {action: login.failed, outcome: failure, reason: account locked, user: "user{n}", address: "203.0.113.{n}"}}
- name: a wrong password locks nothing
  near: [account_locked]
  expect: []
  events:
    - {audit: {action: login.failed, outcome: failure, reason: password, user: ann, address: 203.0.113.9}}
- name: an address that is locked locks no account
  expect: []
  near: [account_locked, lockout_storm]
  events:
    - {count: 6, every_s: 10, audit: {action: login.failed, outcome: failure, reason: address locked, user: "user{n}", address: "203.0.113.{n}"}}
- name: a role is granted within a change
  expect: [role_granted]
  near: [privilege_granted_outside_change]
  events:
    - {audit: {action: role.grant, outcome: success, user: root, resource: changes/CHG-1042/users/ann, fields: [soc]}}
- name: a role is granted without a change
  expect: [role_granted, privilege_granted_outside_change]
  events:
    - {audit: {action: role.grant, outcome: success, user: root, resource: users/ann, fields: [reader, soc]}}
- name: a role that only works with data is granted without a change
  expect: [role_granted]
  near: [privilege_granted_outside_change]
  events:
    - {audit: {action: role.grant, outcome: success, user: root, resource: users/ann, fields: [agent]}}
- name: a grant that was refused or a role revoked
  expect: []
  near: [role_granted, privilege_granted_outside_change]
  events:
    - {audit: {action: role.grant, outcome: failure, user: root, resource: users/ann, fields: [soc]}}
    - {audit: {action: role.revoke, outcome: success, user: root, resource: users/ann, fields: [soc]}}
- name: somebody takes access in an emergency
  expect: [access_emergency]
  events:
    - {audit: {action: access.emergency, outcome: success, user: ann, resource: access/12}}
- name: access that takes its way, and an emergency that the concept does not allow
  near: [access_emergency, access_review_overdue]
  expect: []
  events:
    - {audit: {action: access.request, outcome: success, user: ann, resource: access/12}}
    - {audit: {action: access.emergency, outcome: failure, reason: no emergencies, user: ann, resource: access}}
- name: nobody reviews access
  expect: [access_review_overdue]
  events:
    - {audit: {action: access.overdue, outcome: failure, reason: the review is due since 15 days, resource: access/12}}
- name: the secret of a service ends soon
  expect: [program_secret_ends]
  events:
    - {audit: {action: program.expiring, outcome: failure, reason: the secret ends in 6 days, resource: programs/acme-billing}}
- name: a service gets its next secret
  near: [program_secret_ends]
  expect: []
  events:
    - {audit: {action: program.secret, outcome: success, user: acme-billing, resource: programs/acme-billing}}
- name: a review finds something
  expect: [log_review_finding]
  events:
    - {audit: {action: logs.review, outcome: failure, reason: 1 of 17 are not fine, user: ann, resource: logs/failed-logins}}
- name: a review finds nothing
  near: [log_review_finding]
  expect: []
  events:
    - {audit: {action: logs.review, outcome: success, user: ann, resource: logs/failed-logins}}
