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
- name: five connections to a server that takes only keys
  expect: [ssh_brute_force]
  events:
    - {count: 5, every_s: 2, syslog: "<38>1 {time} host1 sshd-session 10{n} - - Connection closed by authenticating user root 203.0.113.9 port 4{n} [preauth]"}
- name: five connections that used all their attempts, in a container
  expect: [ssh_brute_force]
  events:
    - {count: 5, every_s: 2, syslog: "<30>1 {time} host1 0242ac110002 77 - - error: maximum authentication attempts exceeded for root from 203.0.113.9 port 4{n} ssh2 [preauth]"}
- name: five connections of a user who is not allowed
  expect: [ssh_brute_force]
  events:
    - {count: 5, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - User root from 203.0.113.9 not allowed because not listed in AllowUsers"}
- name: four mistyped names with all their lines are four attempts
  near: [ssh_brute_force]
  expect: []
  events:
    - {count: 4, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Invalid user an from 203.0.113.9 port 4{n}"}
    - {count: 4, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Failed password for invalid user an from 203.0.113.9 port 4{n} ssh2"}
    - {count: 4, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Connection closed by invalid user an 203.0.113.9 port 4{n} [preauth]"}
- name: an agent offers five keys before the right one
  near: [ssh_brute_force, ssh_brute_force_succeeded]
  expect: []
  events:
    - {count: 5, every_s: 1, syslog: "<38>1 {time} host1 sshd 100 - - Failed publickey for ann from 203.0.113.9 port 40 ssh2: RSA SHA256:a{n}"}
    - {after_s: 1, syslog: "<38>1 {time} host1 sshd 100 - - Accepted publickey for ann from 203.0.113.9 port 40 ssh2: RSA SHA256:b"}
- name: a load balancer checks the port
  near: [ssh_brute_force]
  expect: []
  events:
    - {count: 9, every_s: 2, syslog: "<38>1 {time} host1 sshd 10{n} - - Connection closed by 10.0.0.2 port 4{n} [preauth]"}
- name: a deployment offers two keys to each server
  expect: []
  near: [ssh_brute_force, ssh_brute_force_succeeded]
  events:
    - {count: 9, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed publickey for deploy from 203.0.113.9 port 4{n} ssh2: RSA SHA256:a"}
    - {count: 9, syslog: "<38>1 {time} host1 sshd 4{n} - - Accepted publickey for deploy from 203.0.113.9 port 4{n} ssh2: ED25519 SHA256:b"}
- name: five connections offer only wrong keys, and a sixth gets in
  expect: [ssh_brute_force, ssh_brute_force_succeeded]
  events:
    - {count: 5, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed publickey for deploy from 203.0.113.9 port 4{n} ssh2: RSA SHA256:a{n}"}
    - {syslog: "<38>1 {time} host1 sshd 50 - - Accepted publickey for deploy from 203.0.113.9 port 50 ssh2: RSA SHA256:b"}
- name: a colleague logs in after five guesses
  expect: [ssh_brute_force]
  near: [ssh_brute_force_succeeded]
  events:
    - {count: 5, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed password for root from 203.0.113.9 port 4{n} ssh2"}
    - {syslog: "<38>1 {time} host1 sshd 50 - - Accepted password for ann from 203.0.113.9 port 50 ssh2"}
- name: a stranger tries five names, and gets in as one of them
  expect: [ssh_brute_force, ssh_brute_force_succeeded]
  events:
    - {count: 5, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed password for user{n} from 203.0.113.9 port 4{n} ssh2"}
    - {syslog: "<38>1 {time} host1 sshd 50 - - Accepted password for user3 from 203.0.113.9 port 50 ssh2"}
- name: a shift begins with mistyped passwords and names
  expect: []
  near: [ssh_brute_force, ssh_brute_force_succeeded]
  events:
    - {count: 40, syslog: "<38>1 {time} host1 sshd 3{n} - - Accepted password for early{n} from 203.0.113.9 port 3{n} ssh2"}
    - {count: 15, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed password for agent{n} from 203.0.113.9 port 4{n} ssh2"}
    - {count: 5, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed password for agent{n} from 203.0.113.9 port 4{n} ssh2"}
    - {count: 12, syslog: "<38>1 {time} host1 sshd 5{n} - - Failed password for invalid user agnet{n} from 203.0.113.9 port 5{n} ssh2"}
    - {count: 160, syslog: "<38>1 {time} host1 sshd 4{n} - - Accepted password for agent{n} from 203.0.113.9 port 4{n} ssh2"}
- name: twenty accounts are sprayed from the busy office
  expect: [ssh_brute_force]
  events:
    - {count: 40, syslog: "<38>1 {time} host1 sshd 3{n} - - Accepted password for agent{n} from 203.0.113.9 port 3{n} ssh2"}
    - {count: 20, syslog: "<38>1 {time} host1 sshd 4{n} - - Failed password for user{n} from 203.0.113.9 port 4{n} ssh2"}
    - {count: 40, syslog: "<38>1 {time} host1 sshd 5{n} - - Accepted password for late{n} from 203.0.113.9 port 5{n} ssh2"}
- name: a tenant's private address is not the platform's
  expect: [ssh_brute_force]
  events:
    - {count: 5, json: {"product": "linux", "service": "sshd", "class_uid": 3002, "activity_id": 1, "status_id": 2, "user.name": "root", "src_endpoint.name": "10.0.0.5", "metadata.tenant_uid": "acme"}}
    - {json: {"product": "linux", "service": "sshd", "class_uid": 3002, "activity_id": 1, "status_id": 1, "user.name": "root", "src_endpoint.name": "10.0.0.5"}}
