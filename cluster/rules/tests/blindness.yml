- name: a source is no longer understood
  expect: [source_degraded]
  events:
    - {audit: {action: source.degrade, outcome: failure, tenant: platform, resource: sources/syslog}}
- name: a host falls silent
  expect: [source_stopped]
  events:
    - {audit: {action: source.degrade, outcome: failure, tenant: platform, resource: sources/syslog, reason: 'silent: no more events of pbx'}}
- name: somebody looks at the sources
  expect: []
  near: [source_degraded, source_stopped]
  events:
    - {audit: {action: view, outcome: success, user: ann, resource: detection/sources}}
