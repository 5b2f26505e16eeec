- name: the log is cleared
  expect: [windows_log_cleared]
  events:
    - {json: {"Channel": "Security", "EventID": 1102, "Computer": "dc1", "SubjectUserName": "ann"}}
- name: the log is archived
  expect: []
  near: [windows_log_cleared]
  events:
    - {json: {"Channel": "Security", "EventID": 1105, "Computer": "dc1", "SubjectUserName": "ann"}}
- name: a user replicates the directory
  expect: [windows_directory_replicated]
  events:
    - {json: {"Channel": "Security", "EventID": 4662, "Computer": "dc1", "SubjectUserName": "ann", "Properties": "{1131f6ad-9c07-11d1-f79f-00c04fc2dcd2}"}}
- name: a controller replicates the directory
  expect: []
  near: [windows_directory_replicated]
  events:
    - {json: {"Channel": "Security", "EventID": 4662, "Computer": "dc1", "SubjectUserName": "DC2$", "Properties": "{1131f6ad-9c07-11d1-f79f-00c04fc2dcd2}"}}
- name: ten weak tickets
  expect: [windows_tickets_harvested]
  events:
    - {count: 10, json: {"Channel": "Security", "EventID": 4769, "Computer": "dc1", "SubjectUserName": "ann", "TargetUserName": "ann@CORP", "ServiceName": "svc{n}", "TicketEncryptionType": "0x17"}}
- name: ten strong tickets
  expect: []
  near: [windows_tickets_harvested]
  events:
    - {count: 10, json: {"Channel": "Security", "EventID": 4769, "Computer": "dc1", "SubjectUserName": "ann", "TargetUserName": "ann@CORP", "ServiceName": "svc{n}", "TicketEncryptionType": "0x12"}}
- name: the accounts are saved
  expect: [windows_secrets_dumped]
  events:
    - {json: {"Channel": "Microsoft-Windows-Sysmon/Operational", "EventID": 1, "Computer": "pc1", "User": "ann", "CommandLine": "reg.exe save HKLM\\SAM s.hiv"}}
- name: settings are saved
  expect: []
  near: [windows_secrets_dumped]
  events:
    - {json: {"Channel": "Microsoft-Windows-Sysmon/Operational", "EventID": 1, "Computer": "pc1", "User": "ann", "CommandLine": "reg.exe save HKLM\\Software\\Acme a.hiv"}}
- name: a new domain administrator
  expect: [windows_domain_administrator_added]
  events:
    - {json: {"Channel": "Security", "EventID": 4728, "Computer": "dc1", "SubjectUserName": "ann", "TargetSid": "S-1-5-21-1-2-3-512"}}
- name: a new member of a team
  expect: []
  near: [windows_domain_administrator_added]
  events:
    - {json: {"Channel": "Security", "EventID": 4728, "Computer": "dc1", "SubjectUserName": "ann", "TargetSid": "S-1-5-21-1-2-3-1512"}}
- name: a new local administrator
  expect: [windows_local_administrator_added]
  events:
    - {json: {"Channel": "Security", "EventID": 4732, "Computer": "dc1", "SubjectUserName": "ann", "TargetSid": "S-1-5-32-544"}}
- name: a group policy sets the members
  expect: []
  near: [windows_local_administrator_added]
  events:
    - {json: {"Channel": "Security", "EventID": 4732, "Computer": "dc1", "SubjectUserName": "PC1$", "TargetSid": "S-1-5-32-544"}}
- name: the shadow copies are deleted
  expect: [windows_recovery_destroyed]
  events:
    - {json: {"Channel": "Microsoft-Windows-Sysmon/Operational", "EventID": 1, "Computer": "pc1", "User": "ann", "CommandLine": "vssadmin.exe Delete Shadows /All /Quiet"}}
- name: the shadow copies are listed
  expect: []
  near: [windows_recovery_destroyed]
  events:
    - {json: {"Channel": "Microsoft-Windows-Sysmon/Operational", "EventID": 1, "Computer": "pc1", "User": "ann", "CommandLine": "vssadmin.exe list shadows"}}
- name: ten desktops
  expect: [windows_many_hosts_entered]
  events:
    - {count: 10, json: {"Channel": "Security", "EventID": 4624, "Computer": "pc{n}", "SubjectUserName": "ann", "LogonType": 10, "TargetUserName": "ann", "IpAddress": "10.0.0.5"}}
- name: ten file shares
  expect: []
  near: [windows_many_hosts_entered]
  events:
    - {count: 10, json: {"Channel": "Security", "EventID": 4624, "Computer": "pc{n}", "SubjectUserName": "ann", "LogonType": 3, "TargetUserName": "ann", "IpAddress": "10.0.0.5"}}
