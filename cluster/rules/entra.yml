# Entra, Azure and Microsoft 365.
title: Federation of a domain changed in Entra
name: entra_federation_changed
references: [runbooks/entra_federation_changed.md]
description: Another system can now issue logins for the users of a domain, without their second factor.
tags: [attack.persistence, attack.t1484.002, holdfast.shared]
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Set domain authentication, Set federation settings on domain]
    status_id: 1
  condition: selection
level: high
---
title: Secret added to an application in Entra
name: entra_application_secret_added
references: [runbooks/entra_application_secret_added.md]
description: Whoever has the new secret can act as the application.
tags: [attack.persistence, attack.t1098.001, holdfast.shared]
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Add service principal credentials, 'Update application*Certificates and secrets management*']
    status_id: 1
  condition: selection
level: low
---
title: Application given mail, files or roles in Entra
name: entra_broad_consent
references: [runbooks/entra_broad_consent.md]
description: An application may now read mail or files, or give itself roles. A new password does not end that.
tags: [attack.credential-access, attack.t1528, holdfast.shared]
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Consent to application, Add app role assignment to service principal]
    status_id: 1
  broad:
    TargetResources|contains: [
      Mail.Read, Mail.Send, full_access_as_app, Files.Read.All, Files.ReadWrite.All, Sites.FullControl.All,
      RoleManagement.ReadWrite.Directory, AppRoleAssignment.ReadWrite.All]
  condition: selection and broad
level: medium
---
title: Highest role granted in Entra
name: entra_top_role_granted
references: [runbooks/entra_top_role_granted.md]
description: An account can now take over every other.
tags: [attack.privilege-escalation, attack.t1098.003, holdfast.shared]
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Add member to role, Add eligible member to role]
    status_id: 1
  top:
    TargetResources|contains: [Global Administrator, Privileged Role Administrator, Privileged Authentication Administrator]
  activated:
    user.name: MS-PIM
  condition: selection and top and not activated
level: high
---
title: Protection of logins removed in Entra
name: entra_policy_removed
references: [runbooks/entra_policy_removed.md]
description: A policy of conditional access or a second factor no longer applies.
tags: [attack.defense-impairment, attack.t1556.009, holdfast.shared]
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Delete conditional access policy, Disable Strong Authentication]
    status_id: 1
  condition: selection
level: medium
---
title: Administrator added a way to log in to an account in Entra
name: entra_factor_added_by_administrator
references: [runbooks/entra_factor_added_by_administrator.md]
description: An administrator gave an account a phone number or a temporary pass.
tags: [attack.persistence, attack.t1556.006, holdfast.shared]
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Admin registered security info]
    status_id: 1
  condition: selection
level: low
---
title: Account deleted for good in Entra
name: entra_account_destroyed
logsource: {product: azure, service: auditlogs}
detection:
  selection:
    api.operation: [Hard Delete user]
    status_id: 1
  by_person:
    src_endpoint.ip|exists: true
  condition: selection and by_person
level: informational
---
title: Many accounts deleted for good in Entra
name: entra_accounts_destroyed
references: [runbooks/entra_accounts_destroyed.md]
description: Somebody deleted 20 accounts within ten minutes, beyond recovery.
tags: [attack.impact, attack.t1531, holdfast.shared]
correlation:
  type: event_count
  rules: [entra_account_destroyed]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {gte: 20}
level: high
---
title: Export of logs removed in Azure
name: azure_logging_removed
references: [runbooks/azure_logging_removed.md]
description: Logs of a resource, a subscription or the directory no longer leave it.
tags: [attack.defense-impairment, attack.t1685.002, holdfast.shared]
logsource: {product: azure, service: activitylogs}
detection:
  selection:
    api.operation:
      - Microsoft.Insights/diagnosticSettings/delete
      - microsoft.aadiam/diagnosticSettings/delete
      - Microsoft.OperationalInsights/workspaces/delete
    status_id: 1
  condition: selection
level: medium
---
title: Disk opened for download in Azure
name: azure_disk_exported
references: [runbooks/azure_disk_exported.md]
description: A person made a link by which anybody can download a disk.
tags: [attack.exfiltration, attack.t1537, holdfast.shared]
logsource: {product: azure, service: activitylogs}
detection:
  selection:
    api.operation: [Microsoft.Compute/disks/beginGetAccess/action, Microsoft.Compute/snapshots/beginGetAccess/action]
    user.name|contains: '@'
    status_id: 1
  condition: selection
level: medium
---
title: Mail forwarded in Microsoft 365
name: m365_mail_forwarded
references: [runbooks/m365_mail_forwarded.md]
description: A mailbox now sends copies of its mail elsewhere.
tags: [attack.collection, attack.t1114.003, holdfast.shared]
logsource: {product: m365, service: exchange}
detection:
  selection:
    api.operation: [New-InboxRule, Set-InboxRule, Set-Mailbox, New-TransportRule]
    status_id: 1
  forward:
    Parameters.Name: [ForwardTo, ForwardAsAttachmentTo, RedirectTo, ForwardingSmtpAddress, BlindCopyTo]
  condition: selection and forward
level: low
