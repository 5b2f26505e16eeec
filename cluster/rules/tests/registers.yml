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
