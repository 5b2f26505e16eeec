# Filebeat fetches the logs of Microsoft 365, Okta and Google Workspace, and sends them to the source `filebeat` of
# clouds.toml. Delete the inputs that you do not need, and add each secret with `filebeat keystore add NAME`.
# Polls may overlap, because rules count an event once by its id.

filebeat.inputs:
  # An application in Entra with the permission ActivityFeed.Read of the Office 365 Management APIs.
  # Filebeat 9 still has this input, and logs that it is deprecated.
  - type: o365audit
    tenant_id: ${M365_TENANT}
    application_id: ${M365_APPLICATION}
    client_secret: ${M365_SECRET}
    content_type: [Audit.AzureActiveDirectory, Audit.Exchange, Audit.SharePoint, Audit.General]
    # Without this, all events would name Filebeat's machine, and their alerts would form one incident.
    publisher_pipeline.disable_host: true

  # An API token of a read-only administrator.
  - type: httpjson
    interval: 1m
    request.url: https://${OKTA_DOMAIN}/api/v1/logs
    request.rate_limit:
      limit: '[[.last_response.header.Get "X-Rate-Limit-Limit"]]'
      remaining: '[[.last_response.header.Get "X-Rate-Limit-Remaining"]]'
      reset: '[[.last_response.header.Get "X-Rate-Limit-Reset"]]'
    request.transforms:
      - set: {target: header.Authorization, value: "SSWS ${OKTA_TOKEN}"}
      - set:
          target: url.params.since
          value: "[[.cursor.published]]"
          default: '[[formatDate (now (parseDuration "-1h"))]]'
    response.pagination:
      - set:
          target: url.value
          value: '[[getRFC5988Link "next" .last_response.header.Link]]'
          fail_on_template_error: true
    cursor.published.value: "[[.last_event.published]]"
    publisher_pipeline.disable_host: true

  # A service account with domain-wide delegation. Copy the input for the application `admin`.
  - type: httpjson
    interval: 2m
    auth.oauth2:
      provider: google
      google.jwt_file: /etc/filebeat/google.json
      google.delegated_account: ${GOOGLE_ADMINISTRATOR}
      scopes: [https://www.googleapis.com/auth/admin.reports.audit.readonly]
    request.url: https://www.googleapis.com/admin/reports/v1/activity/users/all/applications/login
    request.transforms:
      - set:
          target: url.params.startTime
          value: "[[.cursor.start]]"
          default: '[[formatDate (now (parseDuration "-1h"))]]'
    response.split: {target: body.items, ignore_empty_value: true}
    response.pagination:
      - set:
          target: url.params.pageToken
          value: "[[.last_response.body.nextPageToken]]"
          fail_on_template_error: true
    # All pages of a poll need the same beginning, which therefore moves only on the last one. Google lists an event
    # some minutes after it has happened, so the next poll begins before this one has ended.
    cursor.start.value: >-
      [[- if index .last_response.body "nextPageToken" -]]
        [[- .last_response.url.params.Get "startTime" -]]
      [[- else -]]
        [[- formatDate (now (parseDuration "-8m")) -]]
      [[- end -]]
    publisher_pipeline.disable_host: true

# Beyond this machine, give the source `tls` and a `token`, and set the token as `password` with any `username`.
output.elasticsearch.hosts: [http://127.0.0.1:9200]
setup.ilm.enabled: false
setup.template.enabled: false
