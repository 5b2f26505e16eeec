- name: five failed passwords
  near: [ssh_brute_force_succeeded]
  expect: [ssh_brute_force]
  events:
    - {count: 5, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Failed password for root from 203.0.113.9 port 4{n} ssh2"}
- name: five lines of pam's own beside them count once
  near: [ssh_brute_force]
  expect: []
  events:
    - {count: 4, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - pam_unix(sshd:auth): authentication failure; logname= uid=0 euid=0 tty=ssh ruser= rhost=203.0.113.9  user=root"}
    - {count: 4, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Failed password for root from 203.0.113.9 port 4{n} ssh2"}
- name: then a password is accepted
  expect: [ssh_brute_force, ssh_brute_force_succeeded]
  events:
    - {count: 5, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Failed password for root from 203.0.113.9 port 4{n} ssh2"}
    - {after_s: 9, syslog: "<38>1 {time} host1 sshd 200 - - Accepted password for root from 203.0.113.9 port 50 ssh2"}
- name: a login that just works
  expect: []
  events:
    - {count: 9, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Accepted publickey for ann from 203.0.113.9 port 4{n} ssh2"}
- name: failures of another program
  expect: []
  events:
    - {count: 9, every_s: 2, syslog: "<38>1 {time} host1 vsftpd 10{n} - - Failed password for root from 203.0.113.9 port 4{n} ssh2"}
