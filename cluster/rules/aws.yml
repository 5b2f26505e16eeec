# AWS, from CloudTrail.
title: Secret read in AWS
name: aws_secret_read
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: GetSecretValue
    status_id: 1
  by_aws:
    userIdentity.invokedBy|exists: true
  condition: selection and not by_aws
level: informational
---
title: Many secrets read in AWS
name: aws_secrets_harvested
references: [runbooks/aws_secrets_harvested.md]
description: One identity read 20 different secrets within ten minutes.
tags: [attack.credential-access, attack.t1555.006, holdfast.shared]
correlation:
  type: value_count
  rules: [aws_secret_read]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: requestParameters.secretId, gte: 20}
level: high
---
title: A machine's AWS key used on the internet
name: aws_machine_key_used
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    userIdentity.arn|contains: /i-0
    src_endpoint.ip|exists: true
  private:
    vpcEndpointId|exists: true
  condition: selection and not private
level: informational
---
title: A machine's AWS key used from two addresses
name: aws_machine_key_moved
references: [runbooks/aws_machine_key_moved.md]
description: The temporary key of one EC2 instance was used from two addresses.
tags: [attack.credential-access, attack.t1552.005, holdfast.shared]
correlation:
  type: value_count
  rules: [aws_machine_key_used]
  group-by: [metadata.tenant_uid, userIdentity.accessKeyId]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1h
  condition: {field: src_endpoint.ip, gte: 2}
level: high
---
title: AWS key or password created for another user
name: aws_key_created_for_other
references: [runbooks/aws_key_created_for_other.md]
description: Somebody made a way to log in as another IAM user.
tags: [attack.persistence, attack.t1098.001, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [CreateAccessKey, CreateLoginProfile, UpdateLoginProfile]
    requestParameters.userName|exists: true
    status_id: 1
  own:
    requestParameters.userName|fieldref: user.name
  condition: selection and not own
level: low
---
title: AWS role opened to everybody
name: aws_role_opened
references: [runbooks/aws_role_opened.md]
description: Any AWS account may now assume a role.
tags: [attack.persistence, attack.t1098.003, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [CreateRole, UpdateAssumeRolePolicy]
    status_id: 1
  everybody:
    - requestParameters.policyDocument|re: &any '"(AWS|Principal)"\s*:\s*\[?\s*"\*"'
    - requestParameters.assumeRolePolicyDocument|re: *any
  limited:
    - requestParameters.policyDocument|contains: '"Condition"'
    - requestParameters.assumeRolePolicyDocument|contains: '"Condition"'
  condition: selection and everybody and not limited
level: high
---
title: Identity provider added or changed in AWS
name: aws_identity_provider_changed
references: [runbooks/aws_identity_provider_changed.md]
description: Another system can now vouch for logins to the account.
tags: [attack.persistence, attack.t1484.002, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [CreateSAMLProvider, UpdateSAMLProvider, CreateOpenIDConnectProvider]
    status_id: 1
  condition: selection
level: medium
---
title: Logging or monitoring stopped in AWS
name: aws_logging_stopped
references: [runbooks/aws_logging_stopped.md]
description: A trail, a detector or the link to the organisation was ended.
tags: [attack.defense-impairment, attack.t1685.002, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [
      StopLogging, DeleteTrail, DeleteEventDataStore, StopEventDataStoreIngestion, DeleteDetector, DisableSecurityHub,
      StopConfigurationRecorder, DeleteResolverQueryLogConfig, DeleteAnalyzer, LeaveOrganization]
    status_id: 1
  condition: selection
level: high
---
title: Snapshot or image made public in AWS
name: aws_data_made_public
references: [runbooks/aws_data_made_public.md]
description: Every AWS account can now copy a disk or a database.
tags: [attack.exfiltration, attack.t1537, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [ModifySnapshotAttribute, ModifyImageAttribute, ModifyDBSnapshotAttribute, ModifyDBClusterSnapshotAttribute]
    status_id: 1
  public:
    - requestParameters.createVolumePermission.add.items.group: all
    - requestParameters.launchPermission.add.items.group: all
    - requestParameters.valuesToAdd: all
  condition: selection and public
level: high
---
title: Data shared with another AWS account
name: aws_data_shared
references: [runbooks/aws_data_shared.md]
description: A snapshot, an image or a bucket's content goes to another account.
tags: [attack.exfiltration, attack.t1537, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    status_id: 1
  shared:
    - requestParameters.createVolumePermission.add.items.userId|exists: true
    - requestParameters.launchPermission.add.items.userId|exists: true
    - requestParameters.valuesToAdd|re: '^[0-9]{12}$'
    - eventName: PutBucketReplication
  condition: selection and shared
level: low
---
title: Backup deleted in AWS
name: aws_backup_deleted
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [DeleteRecoveryPoint, DeleteBackupVault, DeleteSnapshot, DeleteDBSnapshot, DeleteDBClusterSnapshot]
    status_id: 1
  by_aws:
    userIdentity.invokedBy|exists: true
  condition: selection and not by_aws
level: informational
---
title: Many backups deleted in AWS
name: aws_backups_destroyed
references: [runbooks/aws_backups_destroyed.md]
description: One identity deleted 20 backups within ten minutes.
tags: [attack.impact, attack.t1490, holdfast.shared]
correlation:
  type: event_count
  rules: [aws_backup_deleted]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {gte: 20}
level: high
---
title: Deletion of an AWS encryption key scheduled
name: aws_key_deletion_scheduled
references: [runbooks/aws_key_deletion_scheduled.md]
description: All data under this key will become unreadable.
tags: [attack.impact, attack.t1485, holdfast.shared]
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [ScheduleKeyDeletion, DeleteImportedKeyMaterial]
    status_id: 1
  condition: selection
level: medium
---
title: S3 object encrypted with a caller's key
name: aws_object_encrypted
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: CopyObject
    requestParameters.x-amz-server-side-encryption-customer-algorithm|exists: true
    status_id: 1
  condition: selection
level: informational
---
title: S3 objects encrypted with a caller's key
name: aws_objects_encrypted
references: [runbooks/aws_objects_encrypted.md]
description: Objects were copied under a key that only the caller has. The trail needs data events for this.
tags: [attack.impact, attack.t1486, holdfast.shared]
correlation:
  type: event_count
  rules: [aws_object_encrypted]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {gte: 20}
level: high
---
title: Call refused in AWS
name: aws_call_refused
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    errorCode|contains: [AccessDenied, UnauthorizedOperation]
  console:
    sessionCredentialFromConsole|exists: true
  by_aws:
    userIdentity.invokedBy|exists: true
  condition: selection and not console and not by_aws
level: informational
---
title: Many different calls refused in AWS
name: aws_permissions_probed
references: [runbooks/aws_permissions_probed.md]
description: One identity was refused 20 different calls within ten minutes.
tags: [attack.discovery, attack.t1580, holdfast.shared]
correlation:
  type: value_count
  rules: [aws_call_refused]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {field: eventName, gte: 20}
level: medium
---
title: Session on an AWS machine
name: aws_machine_entered
logsource: {product: aws, service: cloudtrail}
detection:
  selection:
    eventName: [StartSession, SendSSHPublicKey, SendSerialConsoleSSHPublicKey]
    status_id: 1
  condition: selection
level: informational
---
title: Sessions on many AWS machines
name: aws_many_machines_entered
references: [runbooks/aws_many_machines_entered.md]
description: One identity opened 20 sessions on machines within ten minutes.
tags: [attack.lateral-movement, attack.t1021.008, holdfast.shared]
correlation:
  type: event_count
  rules: [aws_machine_entered]
  group-by: [metadata.tenant_uid, user.name]
  defaults: {metadata.tenant_uid: platform}
  timespan: 10m
  condition: {gte: 20}
level: medium
