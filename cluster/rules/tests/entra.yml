- name: a domain is federated
  expect: [entra_federation_changed]
  events:
    - {json: {"activityDisplayName": "Set domain authentication", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a domain is verified
  expect: []
  near: [entra_federation_changed]
  events:
    - {json: {"activityDisplayName": "Verify domain", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a secret is added
  expect: [entra_application_secret_added]
  events:
    - {json: {"activityDisplayName": "Add service principal credentials", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: an application is renamed
  expect: []
  near: [entra_application_secret_added]
  events:
    - {json: {"activityDisplayName": "Update application", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: an application may read mail
  expect: [entra_broad_consent]
  events:
    - {json: {"activityDisplayName": "Consent to application", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org", "modifiedProperties": [{"newValue": "Scope: Mail.Read offline_access"}]}]}}
- name: an application may read the profile
  expect: []
  near: [entra_broad_consent]
  events:
    - {json: {"activityDisplayName": "Consent to application", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org", "modifiedProperties": [{"newValue": "Scope: openid User.Read"}]}]}}
- name: a new global administrator
  expect: [entra_top_role_granted]
  events:
    - {json: {"activityDisplayName": "Add member to role", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org", "modifiedProperties": [{"newValue": "\"Global Administrator\""}]}]}}
- name: a role is activated for an hour
  expect: []
  near: [entra_top_role_granted]
  events:
    - {json: {"activityDisplayName": "Add member to role", "result": "success", "initiatedBy": {"app": {"displayName": "MS-PIM"}}, "targetResources": [{"userPrincipalName": "bob@example.org", "modifiedProperties": [{"newValue": "\"Global Administrator\""}]}]}}
- name: a policy is deleted
  expect: [entra_policy_removed]
  events:
    - {json: {"activityDisplayName": "Delete conditional access policy", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a policy is added
  expect: []
  near: [entra_policy_removed]
  events:
    - {json: {"activityDisplayName": "Add conditional access policy", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a temporary pass is made
  expect: [entra_factor_added_by_administrator]
  events:
    - {json: {"activityDisplayName": "Admin registered security info", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a user adds a phone
  expect: []
  near: [entra_factor_added_by_administrator]
  events:
    - {json: {"activityDisplayName": "User registered security info", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: twenty accounts are destroyed
  expect: [entra_accounts_destroyed]
  events:
    - {count: 20, json: {"activityDisplayName": "Hard Delete user", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a team leaves
  expect: []
  near: [entra_accounts_destroyed]
  events:
    - {count: 30, json: {"activityDisplayName": "Delete user", "result": "success", "initiatedBy": {"user": {"userPrincipalName": "ann@example.org", "ipAddress": "203.0.113.9"}}, "targetResources": [{"userPrincipalName": "bob@example.org"}]}}
- name: a diagnostic setting is deleted
  expect: [azure_logging_removed]
  events:
    - {json: {"operationName": "MICROSOFT.INSIGHTS/DIAGNOSTICSETTINGS/DELETE", "resultType": "Success", "caller": "ann@example.org", "callerIpAddress": "203.0.113.9", "resourceId": "/subscriptions/1"}}
- name: a diagnostic setting is made
  expect: []
  near: [azure_logging_removed]
  events:
    - {json: {"operationName": "MICROSOFT.INSIGHTS/DIAGNOSTICSETTINGS/WRITE", "resultType": "Success", "caller": "ann@example.org", "callerIpAddress": "203.0.113.9", "resourceId": "/subscriptions/1"}}
- name: a person exports a disk
  expect: [azure_disk_exported]
  events:
    - {json: {"operationName": "Microsoft.Compute/disks/beginGetAccess/action", "resultType": "Success", "caller": "ann@example.org", "callerIpAddress": "203.0.113.9", "resourceId": "/subscriptions/1"}}
- name: the backup service reads a disk
  expect: []
  near: [azure_disk_exported]
  events:
    - {json: {"operationName": "Microsoft.Compute/disks/beginGetAccess/action", "resultType": "Success", "caller": "262044b1", "callerIpAddress": "203.0.113.9", "resourceId": "/subscriptions/1"}}
- name: a rule forwards mail
  expect: [m365_mail_forwarded]
  events:
    - {json: {"Workload": "Exchange", "Operation": "New-InboxRule", "UserId": "ann@example.org", "ClientIP": "203.0.113.9", "Parameters": [{"Name": "ForwardTo", "Value": "x"}]}}
- name: a rule sorts mail
  expect: []
  near: [m365_mail_forwarded]
  events:
    - {json: {"Workload": "Exchange", "Operation": "New-InboxRule", "UserId": "ann@example.org", "ClientIP": "203.0.113.9", "Parameters": [{"Name": "MoveToFolder", "Value": "x"}]}}
