- name: the recipient of a sink has lapsed
  expect: [transfer_refused]
  events:
    - {audit: {action: transfer.refuse, outcome: failure, resource: sinks/soc}}
- name: an export has a card number
  expect: [outgoing_data_masked]
  events:
    - {audit: {action: transfer.mask, outcome: failure, resource: tenants/acme/recipients/printer, user: ann}}
- name: an export to a registered recipient
  expect: []
  near: [transfer_refused, outgoing_data_masked]
  events:
    - {audit: {action: transfer.export, outcome: success, resource: tenants/acme/recipients/printer, user: ann}}
