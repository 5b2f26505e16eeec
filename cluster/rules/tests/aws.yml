- name: twenty secrets
  expect: [aws_secrets_harvested]
  events:
    - {count: 20, json: {"eventSource": "secretsmanager.amazonaws.com", "eventName": "GetSecretValue", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"secretId": "s{n}"}}}
- name: one secret, again and again
  expect: []
  near: [aws_secrets_harvested]
  events:
    - {count: 30, json: {"eventSource": "secretsmanager.amazonaws.com", "eventName": "GetSecretValue", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"secretId": "db"}}}
- name: an instance's key is used elsewhere
  expect: [aws_machine_key_moved]
  events:
    - {json: {"eventSource": "sts.amazonaws.com", "eventName": "GetCallerIdentity", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "AssumedRole", "arn": "arn:aws:sts::1:assumed-role/web/i-0abc", "accessKeyId": "ASIA1"}}}
    - {json: {"eventSource": "sts.amazonaws.com", "eventName": "GetCallerIdentity", "sourceIPAddress": "198.51.100.7", "userIdentity": {"type": "AssumedRole", "arn": "arn:aws:sts::1:assumed-role/web/i-0abc", "accessKeyId": "ASIA1"}}}
- name: an instance calls through an endpoint too
  expect: []
  near: [aws_machine_key_moved]
  events:
    - {json: {"eventSource": "sts.amazonaws.com", "eventName": "GetCallerIdentity", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "AssumedRole", "arn": "arn:aws:sts::1:assumed-role/web/i-0abc", "accessKeyId": "ASIA1"}}}
    - {json: {"eventSource": "s3.amazonaws.com", "eventName": "ListBuckets", "sourceIPAddress": "10.0.0.5", "userIdentity": {"type": "AssumedRole", "arn": "arn:aws:sts::1:assumed-role/web/i-0abc", "accessKeyId": "ASIA1"}, "vpcEndpointId": "vpce-1"}}
- name: a key for bob
  expect: [aws_key_created_for_other]
  events:
    - {json: {"eventSource": "iam.amazonaws.com", "eventName": "CreateAccessKey", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"userName": "bob"}}}
- name: ann replaces her own key
  expect: []
  near: [aws_key_created_for_other]
  events:
    - {json: {"eventSource": "iam.amazonaws.com", "eventName": "CreateAccessKey", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"userName": "ann"}}}
- name: any account may assume a role
  expect: [aws_role_opened]
  events:
    - {json: {"eventSource": "iam.amazonaws.com", "eventName": "UpdateAssumeRolePolicy", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"policyDocument": "{\"Statement\":[{\"Principal\":{\"AWS\": \"*\"}}]}"}}}
- name: one account may assume a role
  expect: []
  near: [aws_role_opened]
  events:
    - {json: {"eventSource": "iam.amazonaws.com", "eventName": "UpdateAssumeRolePolicy", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"policyDocument": "{\"Statement\":[{\"Principal\":{\"AWS\": \"1234\"}}]}"}}}
- name: a new SAML provider
  expect: [aws_identity_provider_changed]
  events:
    - {json: {"eventSource": "iam.amazonaws.com", "eventName": "CreateSAMLProvider", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: a look at a SAML provider
  expect: []
  near: [aws_identity_provider_changed]
  events:
    - {json: {"eventSource": "iam.amazonaws.com", "eventName": "GetSAMLProvider", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: a trail is stopped
  expect: [aws_logging_stopped]
  events:
    - {json: {"eventSource": "cloudtrail.amazonaws.com", "eventName": "StopLogging", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: a trail is started
  expect: []
  near: [aws_logging_stopped]
  events:
    - {json: {"eventSource": "cloudtrail.amazonaws.com", "eventName": "StartLogging", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: a public snapshot
  expect: [aws_data_made_public]
  events:
    - {json: {"eventSource": "rds.amazonaws.com", "eventName": "ModifyDBSnapshotAttribute", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"valuesToAdd": ["all"]}}}
- name: a snapshot is made private
  expect: []
  near: [aws_data_made_public]
  events:
    - {json: {"eventSource": "rds.amazonaws.com", "eventName": "ModifyDBSnapshotAttribute", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"valuesToRemove": ["all"]}}}
- name: a snapshot for another account
  expect: [aws_data_shared]
  events:
    - {json: {"eventSource": "ec2.amazonaws.com", "eventName": "ModifySnapshotAttribute", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"createVolumePermission": {"add": {"items": [{"userId": "123456789012"}]}}}}}
- name: a snapshot is no longer shared
  expect: []
  near: [aws_data_shared]
  events:
    - {json: {"eventSource": "ec2.amazonaws.com", "eventName": "ModifySnapshotAttribute", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"createVolumePermission": {"remove": {"items": [{"userId": "123456789012"}]}}}}}
- name: twenty recovery points are deleted
  expect: [aws_backups_destroyed]
  events:
    - {count: 20, json: {"eventSource": "backup.amazonaws.com", "eventName": "DeleteRecoveryPoint", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: old snapshots expire
  expect: []
  near: [aws_backups_destroyed]
  events:
    - {count: 30, json: {"eventSource": "ec2.amazonaws.com", "eventName": "DeleteSnapshot", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "AssumedRole", "userName": "job", "invokedBy": "backup.amazonaws.com"}}}
- name: a key is to be deleted
  expect: [aws_key_deletion_scheduled]
  events:
    - {json: {"eventSource": "kms.amazonaws.com", "eventName": "ScheduleKeyDeletion", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: a key is rotated
  expect: []
  near: [aws_key_deletion_scheduled]
  events:
    - {json: {"eventSource": "kms.amazonaws.com", "eventName": "RotateKeyOnDemand", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: objects are copied under a foreign key
  expect: [aws_objects_encrypted]
  events:
    - {count: 20, json: {"eventSource": "s3.amazonaws.com", "eventName": "CopyObject", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"x-amz-server-side-encryption-customer-algorithm": "AES256"}}}
- name: objects are copied
  expect: []
  near: [aws_objects_encrypted]
  events:
    - {count: 30, json: {"eventSource": "s3.amazonaws.com", "eventName": "CopyObject", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "requestParameters": {"x-amz-server-side-encryption": "aws:kms"}}}
- name: twenty calls are tried
  expect: [aws_permissions_probed]
  events:
    - {count: 20, json: {"eventSource": "ec2.amazonaws.com", "eventName": "Describe{n}", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "errorCode": "AccessDenied"}}
- name: a program lacks one right
  expect: []
  near: [aws_permissions_probed]
  events:
    - {count: 30, json: {"eventSource": "s3.amazonaws.com", "eventName": "GetObject", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}, "errorCode": "AccessDenied"}}
- name: twenty sessions
  expect: [aws_many_machines_entered]
  events:
    - {count: 20, json: {"eventSource": "ssm.amazonaws.com", "eventName": "StartSession", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
- name: three sessions
  expect: []
  near: [aws_many_machines_entered]
  events:
    - {count: 3, json: {"eventSource": "ssm.amazonaws.com", "eventName": "StartSession", "sourceIPAddress": "203.0.113.9", "userIdentity": {"type": "IAMUser", "userName": "ann"}}}
