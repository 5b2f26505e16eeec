- name: a feed was replaced by an error page
  expect: [pipeline_file_refused]
  events:
    - {audit: {action: config.update, outcome: failure, resource: pipeline/eu-1/lists/etc/holdfast/drop.txt}}
- name: a topology is reloaded
  expect: []
  near: [pipeline_file_refused]
  events:
    - {audit: {action: config.update, outcome: success, resource: pipeline/eu-1/topology}}
