- name: all secrets are listed
  expect: [kubernetes_all_secrets_listed]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "list", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "secrets"}, "responseStatus": {"code": 200}}}
- name: a namespace's secrets are listed
  expect: []
  near: [kubernetes_all_secrets_listed]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "list", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "secrets", "namespace": "shop"}, "responseStatus": {"code": 200}}}
- name: a new administrator of the cluster
  expect: [kubernetes_admin_bound]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "create", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "clusterrolebindings"}, "responseStatus": {"code": 200}, "requestObject": {"roleRef": {"name": "cluster-admin"}, "subjects": [{"name": "bob"}]}}}
- name: a new viewer
  expect: []
  near: [kubernetes_admin_bound]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "create", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "clusterrolebindings"}, "responseStatus": {"code": 200}, "requestObject": {"roleRef": {"name": "view"}, "subjects": [{"name": "bob"}]}}}
- name: anybody may edit
  expect: [kubernetes_opened_to_all]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "create", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "clusterrolebindings"}, "responseStatus": {"code": 200}, "requestObject": {"roleRef": {"name": "edit"}, "subjects": [{"name": "system:anonymous"}]}}}
- name: a team may edit
  expect: []
  near: [kubernetes_opened_to_all]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "create", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "clusterrolebindings"}, "responseStatus": {"code": 200}, "requestObject": {"roleRef": {"name": "edit"}, "subjects": [{"name": "developers"}]}}}
- name: a pod's token is used with kubectl
  expect: [kubernetes_shell_by_service]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseStarted", "verb": "create", "user": {"username": "system:serviceaccount:shop:web"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "pods", "subresource": "exec", "namespace": "shop"}, "responseStatus": {"code": 200}, "userAgent": "kubectl/v1.34"}}
- name: an operator runs a command
  expect: []
  near: [kubernetes_shell_by_service]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseStarted", "verb": "create", "user": {"username": "system:serviceaccount:shop:web"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "pods", "subresource": "exec", "namespace": "shop"}, "responseStatus": {"code": 200}, "userAgent": "manager/v1"}}
- name: a person enters a pod
  expect: [kubernetes_shell_opened]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseStarted", "verb": "create", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "pods", "subresource": "exec", "namespace": "shop"}, "responseStatus": {"code": 200}}}
- name: a person reads a log
  expect: []
  near: [kubernetes_shell_opened]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseStarted", "verb": "get", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "pods", "subresource": "log", "namespace": "shop"}, "responseStatus": {"code": 200}}}
- name: a webhook is deleted
  expect: [kubernetes_admission_removed]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "delete", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "validatingwebhookconfigurations"}, "responseStatus": {"code": 200}}}
- name: a webhook is read
  expect: []
  near: [kubernetes_admission_removed]
  events:
    - {json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "get", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "validatingwebhookconfigurations"}, "responseStatus": {"code": 200}}}
- name: ten volumes are deleted
  expect: [kubernetes_volumes_destroyed]
  events:
    - {count: 10, json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "delete", "user": {"username": "ann"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "persistentvolumeclaims", "name": "v{n}"}, "responseStatus": {"code": 200}}}
- name: a controller cleans up
  expect: []
  near: [kubernetes_volumes_destroyed]
  events:
    - {count: 20, json: {"auditID": "a{n}", "stage": "ResponseComplete", "verb": "delete", "user": {"username": "system:serviceaccount:kube-system:generic-garbage-collector"}, "sourceIPs": ["203.0.113.9"], "objectRef": {"resource": "persistentvolumeclaims", "name": "v{n}"}, "responseStatus": {"code": 200}}}
