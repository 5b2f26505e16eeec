- name: ten denials
  expect: [cross_tenant_probe]
  events:
    - {count: 10, every_s: 2, audit: {action: denied, outcome: denied, user: mallory, address: 203.0.113.9, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: nine denials
  near: [cross_tenant_probe]
  expect: []
  events:
    - {count: 9, every_s: 2, audit: {action: denied, outcome: denied, user: mallory, address: 203.0.113.9, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: three hundred reads in five minutes
  expect: [bulk_reads]
  events:
    - {count: 300, every_s: 1, audit: {action: record.view, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: three hundred writes
  near: [bulk_reads]
  expect: []
  events:
    - {count: 300, every_s: 1, audit: {action: record.put, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: a thousand records in an hour, too slow for a burst
  expect: [bulk_export]
  events:
    - {count: 1000, every_s: 3, audit: {action: record.view, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: one record a thousand times
  expect: []
  near: [bulk_export]
  events:
    - {count: 1000, every_s: 3, audit: {action: record.view, outcome: success, user: ann, resource: tenants/acme/tables/calls/records/1}}
- name: ten pages of five hundred records
  expect: [bulk_export_by_query]
  events:
    - {count: 10, every_s: 60, audit: {action: record.query, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/*", count: 500}}
- name: values of five thousand records from the audit log
  expect: [bulk_export_by_query]
  events:
    - {count: 10, every_s: 1, audit: {action: record.query, outcome: success, user: otto, resource: tenants/acme/tables/calls/audit, count: 500}}
- name: ten pages, the last one half full
  expect: []
  near: [bulk_export_by_query]
  events:
    - {count: 9, every_s: 60, audit: {action: record.query, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/*", count: 500}}
    - {after_s: 60, audit: {action: record.query, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/*", count: 250}}
- name: a table begins to combine its reads
  expect: [reads_combined]
  events:
    - {audit: {action: table.update, outcome: success, user: ann, resource: tenants/acme/tables/calls, fields: [combine_reads]}}
- name: a table changes otherwise, or the change fails
  expect: []
  near: [reads_combined]
  events:
    - {audit: {action: table.update, outcome: success, user: ann, resource: tenants/acme/tables/calls}}
    - {audit: {action: table.update, outcome: failure, user: ann, resource: tenants/acme/tables/calls, fields: [combine_reads]}}
- name: three reads refused for their purpose
  expect: [reads_outside_purpose]
  events:
    - {count: 3, every_s: 60, audit: {action: denied, outcome: denied, reason: "purpose billing does not cover calls", user: ann, address: 203.0.113.9}}
- name: two reads refused for their purpose, and one for its scope
  expect: []
  near: [reads_outside_purpose]
  events:
    - {count: 2, every_s: 60, audit: {action: denied, outcome: denied, reason: "purpose billing does not cover calls", user: ann, address: 203.0.113.9}}
    - {audit: {action: denied, outcome: denied, reason: scope, user: ann, address: 203.0.113.9}}
