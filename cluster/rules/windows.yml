# Windows hosts and Active Directory. The rules on processes need Sysmon, or event 4688 with command lines.
title: Security log cleared on Windows
name: windows_log_cleared
references: [runbooks/windows_log_cleared.md]
description: Somebody emptied the security log.
tags: [attack.defense-impairment, attack.t1685.005, holdfast.shared]
logsource: {product: windows, service: security}
detection:
  selection:
    EventID: 1102
  condition: selection
level: high
---
title: Password hashes replicated from a domain controller
name: windows_directory_replicated
references: [runbooks/windows_directory_replicated.md]
description: An account that is no domain controller fetched password hashes.
tags: [attack.credential-access, attack.t1003.006, holdfast.shared]
logsource: {product: windows, service: security}
detection:
  selection:
    EventID: 4662
    Properties|contains: 1131f6ad-9c07-11d1-f79f-00c04fc2dcd2
  usual:
    - SubjectUserName|endswith: $
    - SubjectUserName|startswith: MSOL_
  condition: selection and not usual
level: high
---
title: Kerberos ticket with RC4
name: windows_weak_ticket
logsource: {product: windows, service: security}
detection:
  selection:
    EventID: 4769
    TicketEncryptionType: ['0x17', '23']
  machine:
    ServiceName|endswith: $
  condition: selection and not machine
level: informational
---
title: Weak Kerberos tickets fetched for many services
name: windows_tickets_harvested
references: [runbooks/windows_tickets_harvested.md]
description: One account fetched tickets of ten services, from which their passwords can be guessed offline.
tags: [attack.credential-access, attack.t1558.003, holdfast.shared]
correlation:
  type: value_count
  rules: [windows_weak_ticket]
  group-by: [metadata.tenant_uid, TargetUserName]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: ServiceName, gte: 10}
level: high
---
title: Store of passwords copied on Windows
name: windows_secrets_dumped
references: [runbooks/windows_secrets_dumped.md]
description: A command copied password hashes from the registry, from memory or from the directory.
tags: [attack.credential-access, attack.t1003.002, attack.t1003.003, holdfast.shared]
logsource: {product: windows, category: process_creation}
detection:
  selection:
    CommandLine|re|i: 'reg(\.exe)?"? +save +"?hk(lm|ey_local_machine)\\(sam|security)|comsvcs.*(minidump|#24)|ntdsutil.*create full'
  condition: selection
level: high
---
title: Domain administrator appointed
name: windows_domain_administrator_added
references: [runbooks/windows_domain_administrator_added.md]
description: An account now controls every machine of the domain.
tags: [attack.privilege-escalation, attack.t1098.007, holdfast.shared]
logsource: {product: windows, service: security}
detection:
  selection:
    EventID: [4728, 4756]
    TargetSid|endswith: ['-512', '-518', '-519']
  condition: selection
level: high
---
title: Local administrator appointed on Windows
name: windows_local_administrator_added
references: [runbooks/windows_local_administrator_added.md]
description: An account now controls one machine.
tags: [attack.persistence, attack.t1098.007, holdfast.shared]
logsource: {product: windows, service: security}
detection:
  selection:
    EventID: 4732
    TargetSid: S-1-5-32-544
  by_policy:
    SubjectUserName|endswith: $
  condition: selection and not by_policy
level: low
---
title: Shadow copies or backups deleted on Windows
name: windows_recovery_destroyed
references: [runbooks/windows_recovery_destroyed.md]
description: A command removed the means to recover the machine.
tags: [attack.impact, attack.t1490, holdfast.shared]
logsource: {product: windows, category: process_creation}
detection:
  selection:
    CommandLine|re|i: 'vssadmin.* delete shadows|shadowcopy delete|wbadmin.* delete (catalog|systemstatebackup)|recoveryenabled no'
  condition: selection
level: high
---
title: Logon by remote desktop
name: windows_remote_desktop
logsource: {product: windows, service: security}
detection:
  selection:
    EventID: 4624
    LogonType: 10
  condition: selection
level: informational
---
title: Remote desktop to many hosts
name: windows_many_hosts_entered
references: [runbooks/windows_many_hosts_entered.md]
description: One account opened the desktops of ten machines within half an hour.
tags: [attack.lateral-movement, attack.t1021.001, holdfast.shared]
correlation:
  type: value_count
  rules: [windows_remote_desktop]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 30m
  condition: {field: Computer, gte: 10}
level: medium
