- name: a provider is added
  expect: [okta_identity_provider_added]
  events:
    - {json: {"eventType": "system.idp.lifecycle.create", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: an application is added
  expect: []
  near: [okta_identity_provider_added]
  events:
    - {json: {"eventType": "application.lifecycle.create", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a log stream is stopped
  expect: [okta_logging_stopped]
  events:
    - {json: {"eventType": "system.log_stream.lifecycle.deactivate", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a log stream is started
  expect: []
  near: [okta_logging_stopped]
  events:
    - {json: {"eventType": "system.log_stream.lifecycle.activate", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a new super administrator
  expect: [okta_super_administrator_granted]
  events:
    - {json: {"eventType": "user.account.privilege.grant", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}, "debugContext": {"debugData": {"privilegeGranted": "Super administrator"}}}}
- name: a new member of the help desk
  expect: []
  near: [okta_super_administrator_granted]
  events:
    - {json: {"eventType": "user.account.privilege.grant", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}, "debugContext": {"debugData": {"privilegeGranted": "Help Desk administrator"}}}}
- name: all factors are reset
  expect: [okta_factors_reset]
  events:
    - {json: {"eventType": "user.mfa.factor.reset_all", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a factor is added
  expect: []
  near: [okta_factors_reset]
  events:
    - {json: {"eventType": "user.mfa.factor.activate", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a token is made
  expect: [okta_secret_obtained]
  events:
    - {json: {"eventType": "system.api_token.create", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a token is revoked
  expect: []
  near: [okta_secret_obtained]
  events:
    - {json: {"eventType": "system.api_token.revoke", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9"}}}
- name: a cookie is used abroad
  expect: [okta_session_moved]
  events:
    - {json: {"eventType": "user.authentication.sso", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9", "geographicalContext": {"country": "Germany"}}, "authenticationContext": {"externalSessionId": "idx1"}}}
    - {json: {"eventType": "user.authentication.sso", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9", "geographicalContext": {"country": "Brazil"}}, "authenticationContext": {"externalSessionId": "idx1"}}}
- name: a session opens two applications
  expect: []
  near: [okta_session_moved]
  events:
    - {count: 2, json: {"eventType": "user.authentication.sso", "actor": {"alternateId": "ann@example.org"}, "outcome": {"result": "SUCCESS"}, "client": {"ipAddress": "203.0.113.9", "geographicalContext": {"country": "Germany"}}, "authenticationContext": {"externalSessionId": "idx1"}}}
