- name: a certificate ends soon
  expect: [register_due_soon]
  near: [register_overdue]
  events:
    - {audit: {action: register.due, outcome: failure, tenant: platform, resource: registers/certificate, fields: [soon]}}
- name: a vulnerability is past its deadline
  expect: [register_overdue]
  near: [register_due_soon]
  events:
    - {audit: {action: register.due, outcome: failure, tenant: platform, resource: registers/vulnerability, fields: [overdue]}}
- name: a secret ends in a month
  expect: [deadline_near]
  near: [deadline_urgent, program_secret_ends]
  events:
    - {audit: {action: deadline.near, outcome: failure, tenant: acme, resource: deadlines/secret, fields: [soon]}}
- name: the grant of the last administrator ends this week
  expect: [deadline_urgent]
  near: [deadline_near]
  events:
    - {audit: {action: deadline.near, outcome: failure, tenant: acme, resource: deadlines/administrator, fields: [urgent]}}
