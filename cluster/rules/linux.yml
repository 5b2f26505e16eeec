# Linux hosts. The rules on processes need auditd's rule `-a always,exit -F arch=b64 -S execve`, or another sensor.
title: Server program started a download or a remote shell
name: linux_server_fetches_code
references: [runbooks/linux_server_fetches_code.md]
description: An exchange, a web server or a database ran a command that brings code in.
tags: [attack.persistence, attack.t1505.003, attack.execution, attack.t1059.004, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  selection:
    ParentImage|contains: [/asterisk, /freeswitch, /kamailio, /nginx, /apache2, /httpd, /php-fpm, /postgres, /mysqld]
    CommandLine|re: '(curl|wget) .*(\| *(ba)?sh|chmod )|base64 (-d|--decode)|/dev/tcp/'
  condition: selection
level: high
---
title: Shell connected to the network
name: linux_reverse_shell
references: [runbooks/linux_reverse_shell.md]
description: A shell's input and output go to another machine.
tags: [attack.execution, attack.t1059.004, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  netcat:
    Image|re: '/(nc|ncat|netcat|nc\.[a-z]+)$'
    CommandLine|re: ' (-[a-z]*[ec]|--(sh-)?exec) '
  socat:
    Image|re: '/socat[0-9]*$'
    CommandLine|contains|all: ['exec:', tcp]
  redirected:
    CommandLine|re: 'sh -i.*/dev/(tcp|udp)/'
  condition: netcat or socat or redirected
level: high
---
title: Password hashes or private keys read
name: linux_secrets_copied
references: [runbooks/linux_secrets_copied.md]
description: A file with secrets was printed, packed or sent.
tags: [attack.credential-access, attack.t1003.008, attack.t1552.004, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  selection:
    Image|endswith: [/cat, /cp, /tar, /base64, /curl, /scp, /xxd]
    CommandLine|re: '/etc/shadow|/\.aws/credentials|/\.ssh/id_[a-z0-9]+( |$)'
  identity:
    CommandLine|contains: ' -i '
  condition: selection and not identity
level: medium
---
title: SSH key added
name: linux_login_key_added
references: [runbooks/linux_login_key_added.md]
description: A command wrote to a list of keys that may log in.
tags: [attack.persistence, attack.t1098.004, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  selection:
    CommandLine|re: '(>|tee) *(-a )?[^ ]*authorized_keys'
  condition: selection
level: low
---
title: Account with the id of root
name: linux_second_root
references: [runbooks/linux_second_root.md]
description: An account with another name has all rights of root.
tags: [attack.persistence, attack.t1136.001, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  selection:
    Image|endswith: [/useradd, /usermod]
    CommandLine|re: ' (-o?u ?|--uid[ =])0( |$)'
  condition: selection
level: high
---
title: Auditing or logging stopped on a host
name: linux_logging_stopped
references: [runbooks/linux_logging_stopped.md]
description: The host no longer records what happens on it.
tags: [attack.defense-impairment, attack.t1685.004, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  auditctl:
    Image|endswith: /auditctl
    CommandLine|re: ' (-e ?0|-D)( |$)'
  service:
    Image|endswith: /systemctl
    CommandLine|re: ' (disable|mask|kill) .*(auditd|rsyslog|syslog-ng|systemd-journald)'
  condition: auditctl or service
level: high
---
title: Recordings sent from an exchange
name: linux_recordings_sent
references: [runbooks/linux_recordings_sent.md]
description: A command sent recordings of calls to another machine.
tags: [attack.exfiltration, attack.t1048, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  selection:
    Image|endswith: [/curl, /scp, /rsync, /rclone, /sftp]
    CommandLine|contains: [/var/spool/asterisk/monitor, /freeswitch/recordings]
  condition: selection
level: low
---
title: Disk overwritten
name: linux_disk_wiped
references: [runbooks/linux_disk_wiped.md]
description: A command overwrites a whole disk.
tags: [attack.impact, attack.t1561.001, holdfast.shared]
logsource: {product: linux, category: process_creation}
detection:
  selection:
    Image|endswith: [/dd, /shred]
    CommandLine|re: '(of=|shred .*)/dev/(sd|vd|xvd|nvme|md|mapper/)'
  condition: selection
level: high
---
title: SSH login with a password
name: linux_password_login
logsource: {product: linux, service: sshd}
detection:
  selection:
    class_uid: 3002
    activity_id: 1
    status_id: 1
    auth_protocol|startswith: [password, keyboard-interactive]
  condition: selection
level: informational
---
title: One password used on many hosts
name: linux_many_hosts_entered
references: [runbooks/linux_many_hosts_entered.md]
description: One account logged in to ten hosts with its password within ten minutes.
tags: [attack.lateral-movement, attack.t1021.004, holdfast.shared]
correlation:
  type: value_count
  rules: [linux_password_login]
  group-by: [metadata.tenant_uid, src_endpoint.name, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: device.hostname, gte: 10}
level: medium
