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
- name: one record 310 times
  expect: []
  near: [bulk_reads]
  events:
    - {count: 310, every_s: 0, audit: {action: record.view, outcome: success, user: ann, resource: "tenants/acme/tables/calls/records/1"}}
- name: a service looks records up and lists a few
  expect: []
  near: [bulk_reads, bulk_export_by_program]
  events:
    - {count: 310, every_s: 0, audit: {action: record.view, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records/{n}"}}
    - {count: 20, every_s: 60, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records/*", count: 500}}
- name: a service pages through a table
  expect: [bulk_export_by_program]
  near: [bulk_export_by_query]
  events:
    - {count: 10, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records/*", count: 500}}
- name: a service pages through a large table slowly
  expect: [bulk_export_by_program]
  events:
    - {count: 200, every_s: 15, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records/*", count: 500}}
- name: a service catches up with eight thousand changes
  expect: []
  near: [bulk_export_by_query, bulk_export_by_program]
  events:
    - {count: 16, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/changes", count: 500}}
- name: a person follows eight thousand changes
  expect: []
  near: [bulk_export_by_query]
  events:
    - {count: 100, audit: {action: record.query, outcome: success, user: ann, resource: "tenants/acme/tables/calls/changes", count: 80}}
- name: a person downloads a table through its changes
  expect: [bulk_export_by_query]
  events:
    - {count: 10, audit: {action: record.query, outcome: success, user: ann, resource: "tenants/acme/tables/calls/changes", count: 500}}
- name: a service downloads a large table through its changes
  expect: [bulk_export_by_program]
  events:
    - {count: 100, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/changes", count: 1000}}
- name: a person deletes five hundred records
  expect: [mass_deletion]
  events:
    - {count: 500, audit: {action: record.delete, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: a service deletes five hundred records
  expect: []
  near: [mass_deletion, mass_deletion_by_service]
  events:
    - {count: 500, audit: {action: record.delete, outcome: success, tenant: acme, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records/{n}"}}
- name: a service deletes two thousand records
  expect: [mass_deletion_by_service]
  events:
    - {count: 2000, every_s: 0, audit: {action: record.delete, outcome: success, tenant: acme, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records/{n}"}}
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
- name: a service reads far more than usual, in short pages
  expect: [unusual_reads]
  events:
    - {count: 9, every_s: 86400, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records", count: 50}}
    - {count: 50, every_s: 30, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records", count: 50}}
- name: a service reads twice as much as usual
  expect: []
  near: [unusual_reads]
  events:
    - {count: 25, every_s: 30, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records", count: 50}}
    - {count: 9, every_s: 86400, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records", count: 50}}
    - {count: 50, every_s: 30, audit: {action: record.query, outcome: success, user: billing, user_type: Service, resource: "tenants/acme/tables/calls/records", count: 50}}
- name: thirty people of an office are denied once each
  expect: []
  near: [cross_tenant_probe]
  events:
    - {count: 30, audit: {action: denied, outcome: denied, user: "agent{n}", address: 203.0.113.9, resource: tenants/acme/tables/pay}}
