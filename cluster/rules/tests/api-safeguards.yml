- name: strict mode is turned off
  expect: [strict_mode_disabled]
  events:
    - {audit: {action: strict.disable, outcome: success, tenant: acme, user: acme-tina, resource: tenants/acme/strict}}
- name: strict mode is turned on, and turning it off is only proposed
  expect: []
  near: [strict_mode_disabled]
  events:
    - {audit: {action: strict.enable, outcome: success, tenant: acme, user: acme-tina, resource: tenants/acme/strict}}
    - {audit: {action: proposal.open, outcome: success, tenant: acme, user: acme-tina, resource: proposals/1}}
    - {audit: {action: strict.disable, outcome: failure, tenant: acme, user: acme-tina, resource: tenants/acme/strict}}
- name: a tenant delegates to the platform
  expect: [rights_delegated]
  events:
    - {audit: {action: strict.delegate, outcome: success, tenant: acme, user: acme-tina, resource: tenants/acme/strict}}
- name: a delegation fails
  expect: []
  near: [rights_delegated]
  events:
    - {audit: {action: strict.delegate, outcome: failure, tenant: acme, user: acme-tina, resource: tenants/acme/strict}}
- name: an administrator's login is recovered
  expect: [login_recovered]
  events:
    - {audit: {action: user.recover, outcome: success, tenant: acme, resource: users/acme-tina}}
- name: an administrator changes her own password
  expect: []
  near: [login_recovered]
  events:
    - {audit: {action: user.password, outcome: success, tenant: acme, user: acme-tina, resource: users/acme-tina}}
- name: the owner of a service account leaves
  expect: [program_orphaned]
  events:
    - {audit: {action: program.orphaned, outcome: success, tenant: acme, user: acme-tina, resource: programs/acme-billing}}
- name: a person without service accounts leaves
  expect: []
  near: [program_orphaned]
  events:
    - {audit: {action: user.delete, outcome: success, tenant: acme, user: acme-tina, resource: users/acme-bob}}
- name: the platform creates a service account in a tenant
  expect: [second_person_bypassed]
  near: [workflow_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: root, resource: programs/acme-p1, fields: [platform, service-account]}}
- name: an approver's password is reset
  expect: [second_person_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: users/acme-olga, fields: [credentials]}}
- name: an administrator fetches a secret
  expect: [second_person_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: programs/acme-billing, fields: [secret]}}
- name: the access policy is replaced
  expect: [second_person_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: access/concept, fields: [policy]}}
- name: a group becomes automatic
  expect: [second_person_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: access/concept, fields: [automatic-group]}}
- name: tables are swapped
  expect: [second_person_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: tenants/acme/tables/payroll, fields: [swap]}}
- name: a made-up change does not hide a new approver
  expect: [second_person_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: changes/made-up/users/acme-eve, fields: [approver]}}
- name: roles are assigned directly, one account after the other
  expect: [workflow_bypassed]
  near: [second_person_bypassed]
  events:
    - {count: 20, every_s: 10, audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: "users/acme-{n}", fields: [direct-role]}}
- name: a service account is created
  expect: [workflow_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: acme-tina, resource: programs/acme-billing, fields: [service-account, unbound-secret]}}
- name: a tenant gets its first administrator, who sets it up in strict mode
  expect: []
  near: [second_person_bypassed, workflow_bypassed]
  events:
    - {audit: {action: access.bypass, outcome: success, tenant: acme, user: root, resource: users/acme-tina, fields: [direct-role, first-administrator]}}
    - {audit: {action: access.setup, outcome: success, tenant: acme, user: acme-tina, resource: users/acme-olga, fields: [approver]}}
    - {audit: {action: proposal.done, outcome: success, tenant: acme, user: acme-tina, resource: proposals/1}}
