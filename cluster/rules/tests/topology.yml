- name: a stalled change is told once
  expect: [topology_stalled]
  events:
    - {count: 3, every_s: 600, audit: {action: topology.stalled, outcome: failure, resource: topology/changes/7}}
- name: a change goes on and ends
  expect: []
  near: [topology_stalled, region_fenced, region_forgotten, node_disk_readable]
  events:
    - {audit: {action: topology.change, outcome: success, user: ann, resource: topology/changes/7}}
    - {audit: {action: topology.advance, outcome: success, resource: topology/changes/7}}
    - {audit: {action: topology.finish, outcome: success, resource: topology/changes/7}}
- name: a token is issued
  expect: [node_invited]
  events:
    - {audit: {action: node.invite, outcome: success, user: ann, resource: nodes/eu-4}}
- name: a token is not issued
  expect: []
  near: [node_invited]
  events:
    - {audit: {action: node.invite, outcome: failure, user: ann, resource: nodes/eu-4}}
- name: refused joins of one address are told once
  expect: [node_join_refused]
  events:
    - {count: 3, every_s: 60, audit: {action: node.join, outcome: failure, address: 203.0.113.9, resource: nodes}}
- name: a node joins
  expect: []
  near: [node_join_refused]
  events:
    - {audit: {action: node.join, outcome: success, address: 203.0.113.9, resource: nodes/eu-4}}
- name: a region is fenced
  expect: [region_fenced]
  events:
    - {audit: {action: topology.change, outcome: success, user: ann, resource: topology/changes/7, fields: [region_fenced]}}
- name: a fence is refused
  expect: []
  near: [region_fenced]
  events:
    - {audit: {action: topology.change, outcome: failure, user: ann, resource: topology/changes/7, fields: [region_fenced]}}
- name: a region is forgotten, and its disks stay readable
  expect: [region_forgotten, node_disk_readable]
  events:
    - {audit: {action: topology.advance, outcome: success, resource: topology/changes/7, fields: [region_forgotten, disk_readable]}}
- name: a dead node is removed
  expect: [node_disk_readable]
  events:
    - {audit: {action: topology.finish, outcome: success, resource: topology/changes/7, fields: [disk_readable]}}
- name: a tenant's refused writes are told once
  expect: [recovery_point_reached]
  events:
    - {count: 3, every_s: 60, audit: {action: replication.guard, outcome: failure, tenant: acme, user: ann, resource: tenants/acme}}
- name: a write is accepted
  expect: []
  near: [recovery_point_reached]
  events:
    - {audit: {action: record.put, outcome: success, tenant: acme, user: ann, resource: tenants/acme/tables/calls/records/k}}
