- name: five failures within five minutes
  expect: [api_brute_force]
  events:
    - {count: 5, every_s: 30, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}
- name: four failures are somebody who forgot
  near: [api_brute_force]
  expect: []
  events:
    - {count: 4, every_s: 30, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}
- name: five failures over ten minutes are not a burst
  expect: []
  events:
    - {count: 5, every_s: 120, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}
- name: five failures from five addresses are not one
  expect: []
  events:
    - {count: 5, every_s: 1, audit: {action: login.failed, outcome: failure, user: ann, address: "203.0.113.{n}"}}
- name: a success after the burst, though the burst went on for an hour
  expect: [api_brute_force, api_brute_force_succeeded]
  events:
    - {count: 120, every_s: 30, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}
    - {after_s: 60, audit: {action: login, outcome: success, user: ann, address: 203.0.113.9}}
- name: a success before the burst is not its success
  near: [api_brute_force_succeeded]
  expect: [api_brute_force]
  events:
    - {audit: {action: login, outcome: success, user: ann, address: 203.0.113.9}}
    - {after_s: 1, count: 5, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}
- name: eight users from one address
  expect: [api_brute_force, api_password_spraying]
  events:
    - {count: 8, every_s: 5, audit: {action: login.failed, outcome: failure, user: "user{n}", address: 203.0.113.9}}
- name: one user eight times is not spraying
  near: [api_password_spraying]
  expect: [api_brute_force]
  events:
    - {count: 8, every_s: 5, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}
- name: one account is tried in two regions, from ever other addresses
  expect: [api_account_tried_in_regions]
  events:
    - {count: 3, every_s: 20, audit: {action: login.failed, outcome: failure, user: ann, address: "203.0.113.{n}", region: eu}}
    - {count: 3, every_s: 20, audit: {action: login.failed, outcome: failure, user: ann, address: "198.51.100.{n}", region: us}}
- name: one region after the other, half an hour apart
  near: [api_account_tried_in_regions]
  expect: []
  events:
    - {count: 3, every_s: 20, audit: {action: login.failed, outcome: failure, user: ann, address: "203.0.113.{n}", region: eu}}
    - {after_s: 1800, count: 3, every_s: 20, audit: {action: login.failed, outcome: failure, user: ann, address: "198.51.100.{n}", region: us}}
- name: a colleague logs in after five guesses
  expect: [api_brute_force]
  near: [api_brute_force_succeeded]
  events:
    - {count: 5, audit: {action: login.failed, outcome: failure, user: "dev", address: 203.0.113.9, tenant: acme}}
    - {audit: {action: login, outcome: success, user: "amira", address: 203.0.113.9, tenant: acme}}
- name: five people mistype once, and a sixth logs in
  expect: []
  near: [api_brute_force, api_brute_force_succeeded]
  events:
    - {count: 5, audit: {action: login.failed, outcome: failure, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {audit: {action: login, outcome: success, user: "amira", address: 203.0.113.9, tenant: acme}}
- name: a shift begins with mistyped passwords and names
  expect: []
  near: [api_brute_force, api_brute_force_succeeded, api_password_spraying]
  events:
    - {count: 40, audit: {action: login, outcome: success, user: "early{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 15, audit: {action: login.failed, outcome: failure, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 5, audit: {action: login.failed, outcome: failure, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 5, audit: {action: login.failed, outcome: failure, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 12, audit: {action: login.failed, outcome: failure, user: "agnet{n}", address: 203.0.113.9}}
    - {count: 160, audit: {action: login, outcome: success, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
- name: people are asked for their codes
  expect: []
  near: [api_brute_force, api_password_spraying]
  events:
    - {count: 20, audit: {action: login.failed, outcome: failure, user: "agent{n}", address: 203.0.113.9, tenant: acme, reason: second factor missing}}
    - {count: 20, audit: {action: login, outcome: success, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
- name: an account is guessed at from the office
  expect: [api_brute_force, api_brute_force_succeeded]
  events:
    - {count: 40, audit: {action: login, outcome: success, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 5, audit: {action: login.failed, outcome: failure, user: "ann", address: 203.0.113.9, tenant: acme}}
    - {audit: {action: login, outcome: success, user: "ann", address: 203.0.113.9, tenant: acme}}
- name: eight accounts are sprayed from the busy office, and one of their owners logs in later
  expect: [api_password_spraying]
  near: [api_brute_force_succeeded]
  events:
    - {count: 40, audit: {action: login, outcome: success, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 8, audit: {action: login.failed, outcome: failure, user: "user{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 150, audit: {action: login, outcome: success, user: "late{n}", address: 203.0.113.9, tenant: acme}}
    - {audit: {action: login, outcome: success, user: "user3", address: 203.0.113.9, tenant: acme}}
- name: twenty unknown names are sprayed from the busy office
  expect: [api_password_spraying]
  events:
    - {count: 40, audit: {action: login, outcome: success, user: "agent{n}", address: 203.0.113.9, tenant: acme}}
    - {count: 20, audit: {action: login.failed, outcome: failure, user: "user{n}", address: 203.0.113.9}}
    - {count: 40, audit: {action: login, outcome: success, user: "late{n}", address: 203.0.113.9, tenant: acme}}
- name: a stranger sprays eight accounts, and gets into one of them
  expect: [api_brute_force, api_password_spraying, api_brute_force_succeeded]
  events:
    - {count: 8, audit: {action: login.failed, outcome: failure, user: "user{n}", address: 203.0.113.9, tenant: acme}}
    - {audit: {action: login, outcome: success, user: "user3", address: 203.0.113.9, tenant: acme}}
