# Sigma's field names as OCSF's, by log source. Of several names the first is that of OCSF 1.4; others are read beside it.
# Left alone is what OCSF says in other terms than equal values: Signed, GrantedAccess.
name: ocsf
transformations:
  # `SHA256=2fb6…` is a value and its algorithm, which are two attributes.
  - id: hashes
    type: replace_string
    regex: '^(?i)(MD5|SHA1|SHA256|SHA512|IMPHASH)='
    replacement: ''
    field_name_conditions: [{type: include_fields, fields: [Hashes, Hash]}]
  - id: direction
    type: map_string
    mapping: {'true': [Outbound, 'true'], 'false': [Inbound, 'false']}
    field_name_conditions: [{type: include_fields, fields: [Initiated]}]
  - id: registry-activity
    type: map_string
    mapping:
      CreateKey: [Create, CreateKey]
      DeleteKey: [Delete, DeleteKey]
      DeleteValue: [Delete, DeleteValue]
      RenameKey: [Rename, RenameKey]
      SetValue: [Set, SetValue]
    field_name_conditions: [{type: include_fields, fields: [EventType]}]
  - id: process
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: process_creation}]
    mapping:
      Image: process.file.path
      OriginalFileName: process.file.internal_name
      CommandLine: process.cmd_line
      CurrentDirectory: process.working_directory
      ProcessId: process.pid
      ProcessGuid: process.uid
      ParentImage: [process.parent_process.file.path, actor.process.file.path]
      ParentCommandLine: [process.parent_process.cmd_line, actor.process.cmd_line]
      ParentProcessId: [process.parent_process.pid, actor.process.pid]
      ParentUser: [process.parent_process.user.name, actor.process.user.name]
      User: [process.user.name, actor.user.name]
      LogonId: [process.session.uid, actor.session.uid]
      IntegrityLevel: process.integrity
      Hashes: process.file.hashes.value
      Company: process.file.company_name
      Product: process.file.product.name
      Description: process.file.desc
      FileVersion: process.file.version
  - id: file
    type: field_name_mapping
    rule_conditions:
      - {type: logsource, category: file_event}
      - {type: logsource, category: file_access}
      - {type: logsource, category: file_change}
      - {type: logsource, category: file_delete}
      - {type: logsource, category: file_executable_detected}
    mapping:
      TargetFilename: file.path
      FileName: file.path
      Hashes: file.hashes.value
      Image: [actor.process.file.path, process.file.path]
      CommandLine: [actor.process.cmd_line, process.cmd_line]
      ParentImage: actor.process.parent_process.file.path
      ParentCommandLine: actor.process.parent_process.cmd_line
      User: actor.user.name
  - id: renamed-file
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: file_rename}]
    mapping:
      SourceFilename: file.path
      TargetFilename: file_result.path
      Image: [actor.process.file.path, process.file.path]
      CommandLine: [actor.process.cmd_line, process.cmd_line]
      User: actor.user.name
  - id: module
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: image_load}, {type: logsource, category: driver_load}]
    mapping:
      ImageLoaded: [module.file.path, driver.file.path]
      OriginalFileName: [module.file.internal_name, driver.file.internal_name]
      Hashes: [module.file.hashes.value, driver.file.hashes.value]
      SignatureStatus: [module.file.signature.state, driver.file.signature.state]
      Company: module.file.company_name
      Product: module.file.product.name
      Description: module.file.desc
      FileVersion: module.file.version
      Image: [actor.process.file.path, process.file.path]
      CommandLine: [actor.process.cmd_line, process.cmd_line]
      User: actor.user.name
  - id: registry
    type: field_name_mapping
    rule_conditions:
      - {type: logsource, category: registry_event}
      - {type: logsource, category: registry_add}
      - {type: logsource, category: registry_set}
      - {type: logsource, category: registry_delete}
      - {type: logsource, category: registry_rename}
    mapping:
      TargetObject: [reg_key.path, reg_value.path, unmapped.registry_target]
      Details: reg_value.data
      EventType: [activity_name, EventType]
      Image: [actor.process.file.path, process.file.path]
      CommandLine: [actor.process.cmd_line, process.cmd_line]
      User: actor.user.name
  - id: network
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: network_connection}, {type: logsource, category: firewall}]
    mapping:
      Image: [actor.process.file.path, process.file.path]
      CommandLine: [actor.process.cmd_line, process.cmd_line]
      ParentImage: actor.process.parent_process.file.path
      User: actor.user.name
      DestinationIp: dst_endpoint.ip
      DestinationPort: dst_endpoint.port
      DestinationHostname: dst_endpoint.hostname
      SourceIp: src_endpoint.ip
      SourcePort: src_endpoint.port
      SourceHostname: src_endpoint.hostname
      Initiated: [connection_info.direction, Initiated]
      Protocol: connection_info.protocol_name
      dst_ip: dst_endpoint.ip
      dst_port: dst_endpoint.port
      src_ip: src_endpoint.ip
      src_port: src_endpoint.port
  - id: dns
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: dns_query}, {type: logsource, category: dns}]
    mapping:
      Image: [actor.process.file.path, process.file.path]
      User: actor.user.name
      QueryName: query.hostname
      QueryResults: answers.rdata
      query: query.hostname
      answer: answers.rdata
      record_type: query.type
  - id: web
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: proxy}, {type: logsource, category: webserver}]
    mapping:
      c-uri: http_request.url.url_string
      cs-uri: http_request.url.url_string
      c-uri-query: http_request.url.query_string
      cs-uri-query: http_request.url.query_string
      cs-uri-stem: http_request.url.path
      cs-method: http_request.http_method
      cs-host: http_request.url.hostname
      c-useragent: http_request.user_agent
      cs-user-agent: http_request.user_agent
      cs-referer: http_request.referrer
      cs-referrer: http_request.referrer
      sc-status: http_response.code
      c-ip: src_endpoint.ip
      src_ip: src_endpoint.ip
      dst_ip: dst_endpoint.ip
      cs-username: actor.user.name
  - id: process-access
    type: field_name_mapping
    rule_conditions: [{type: logsource, category: process_access}, {type: logsource, category: create_remote_thread}]
    mapping:
      SourceImage: actor.process.file.path
      SourceCommandLine: actor.process.cmd_line
      SourceParentImage: actor.process.parent_process.file.path
      TargetImage: process.file.path
      SourceUser: actor.user.name
      TargetUser: process.user.name
  - id: authentication
    type: field_name_mapping
    rule_conditions: [{type: logsource, product: windows, service: security}]
    mapping:
      EventID: metadata.event_code
      TargetUserName: user.name
      SubjectUserName: actor.user.name
      IpAddress: src_endpoint.ip
      WorkstationName: src_endpoint.name
      LogonType: logon_type_id
      LogonProcessName: logon_process.name
      AuthenticationPackageName: auth_protocol
      Computer: device.hostname
      ComputerName: device.hostname
