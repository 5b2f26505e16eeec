- name: measures that break together are one alert
  expect: [measure_broken]
  events:
    - {count: 3, every_s: 1, audit: {action: control.break, outcome: failure, reason: failed, resource: "controls/tom-6.{n}"}}
- name: the results of checks are stored
  expect: []
  near: [measure_broken]
  events:
    - {audit: {action: control.assess, outcome: success, resource: assessments/0/heartbeat}}
    - {audit: {action: control.observe, outcome: success, resource: observations/quorum/eu}}
