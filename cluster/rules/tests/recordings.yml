- name: a person downloads three hundred recordings, which are no records
  expect: [mass_download]
  near: [bulk_reads]
  events:
    - {count: 300, every_s: 0, audit: {action: recording.listen, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: one recording in two hundred ranges, and the metadata of many
  expect: []
  near: [mass_download]
  events:
    - {count: 200, every_s: 0, audit: {action: recording.listen, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/long"}}
    - {count: 200, every_s: 0, audit: {action: recording.view, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a supervisor samples a call every minute for a shift
  expect: []
  near: [mass_download, mass_download_slow]
  events:
    - {count: 480, every_s: 60, audit: {action: recording.listen, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a thousand recordings in a day, too slow for an hour
  expect: [mass_download_slow]
  events:
    - {count: 1000, every_s: 30, audit: {action: recording.listen, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a service transcribes a call every second
  expect: []
  near: [mass_download, mass_download_by_service]
  events:
    - {count: 300, every_s: 1, audit: {action: recording.listen, outcome: success, tenant: acme, user: scribe, user_type: Service, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a service downloads a bucket
  expect: [mass_download_by_service]
  events:
    - {count: 2000, every_s: 0, audit: {action: recording.listen, outcome: success, tenant: acme, user: scribe, user_type: Service, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a person deletes fifty recordings and purges fifty
  expect: [recordings_deleted]
  near: [mass_deletion]
  events:
    - {count: 50, audit: {action: recording.delete, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
    - {count: 50, audit: {action: recording.purge, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: recordings expire, purges are refused, and a service cleans up
  expect: []
  near: [recordings_deleted, recordings_deleted_by_service]
  events:
    - {count: 100, audit: {action: recording.purge, outcome: success, tenant: acme, resource: "tenants/acme/tables/recordings/records/{n}"}}
    - {count: 100, audit: {action: recording.purge, outcome: failure, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/{n}"}}
    - {count: 100, audit: {action: recording.delete, outcome: success, tenant: acme, user: recorder, user_type: Service, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a service empties a bucket
  expect: [recordings_deleted_by_service]
  events:
    - {count: 1000, every_s: 0, audit: {action: recording.purge, outcome: success, tenant: acme, user: recorder, user_type: Service, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a custodian bypasses retentions
  expect: [recordings_unlocked]
  events:
    - {count: 3, audit: {action: recording.unlock, outcome: success, tenant: acme, user: cora, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a lock is tightened
  expect: []
  near: [recordings_unlocked]
  events:
    - {audit: {action: recording.lock, outcome: success, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/1"}}
- name: a node finds damaged copies
  expect: [recordings_damaged]
  events:
    - {count: 3, audit: {action: recording.damage, outcome: success, tenant: acme, resource: "tenants/acme/tables/recordings/records/{n}"}}
- name: a recording is not found
  expect: []
  near: [recordings_damaged]
  events:
    - {audit: {action: recording.view, outcome: failure, tenant: acme, user: ann, resource: "tenants/acme/tables/recordings/records/*"}}
