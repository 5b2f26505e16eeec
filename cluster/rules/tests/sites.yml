- name: entry to a site without a grant
  expect: [site_entry_without_grant]
  events:
    - {audit: {action: site.mismatch, outcome: failure, resource: sites/fra1/badges/17, reason: no-grant}}
- name: badge of a leaver used
  expect: [site_leaver_badge]
  events:
    - {audit: {action: site.leaver, outcome: failure, resource: sites/fra1/badges/17, reason: leaver}}
- name: unregistered site, badge or sensor
  expect: [site_sender_unknown]
  events:
    - {audit: {action: site.unknown, outcome: failure, resource: sensors/t9, reason: not registered}}
- name: badge has to be disabled
  expect: [badge_to_disable]
  events:
    - {audit: {action: badge.due, outcome: failure, resource: badges/17/holders/ann, reason: left}}
- name: badge still open after its deadline
  expect: [badge_still_open]
  events:
    - {audit: {action: badge.overdue, outcome: failure, resource: badges/17/holders/ann, reason: left}}
- name: badge reader or sensor silent
  expect: [site_device_silent]
  events:
    - {audit: {action: site.silence, outcome: failure, resource: sites/fra1/readers/D1, reason: silent}}
- name: sensor out of range
  expect: [site_sensor_out_of_range]
  events:
    - {audit: {action: site.range, outcome: failure, resource: sites/fra1/sensors/t1, reason: too warm}}
- name: objection in the review of a site
  expect: [site_review_finding]
  events:
    - {audit: {action: site.review, outcome: failure, resource: sites/fra1/reviews, reason: the reviewer objects}}
- name: a visit with a grant
  expect: []
  near: [site_entry_without_grant, site_leaver_badge, site_sender_unknown]
  events:
    - {audit: {action: site.visit, outcome: success, resource: sites/fra1/badges/17}}
- name: a badge is closed in time
  expect: []
  near: [badge_to_disable, badge_still_open]
  events:
    - {audit: {action: badge.closed, outcome: success, resource: badges/17/holders/ann}}
- name: a sensor reports a reading in range
  expect: []
  near: [site_device_silent, site_sensor_out_of_range]
  events:
    - {audit: {action: site.status, outcome: success, resource: sites/sensor/t1}}
- name: a review without objections
  expect: []
  near: [site_review_finding]
  events:
    - {audit: {action: site.review, outcome: success, resource: sites/fra1/reviews}}
