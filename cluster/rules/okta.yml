# Okta, from its system log.
title: Identity provider added in Okta
name: okta_identity_provider_added
references: [runbooks/okta_identity_provider_added.md]
description: Another system can now log in as any user whose name it claims.
tags: [attack.persistence, attack.t1484.002, holdfast.shared]
logsource: {product: okta}
detection:
  selection:
    eventType: [system.idp.lifecycle.create, system.idp.lifecycle.activate]
    status_id: 1
  condition: selection
level: high
---
title: Log stream or threat detection stopped in Okta
name: okta_logging_stopped
references: [runbooks/okta_logging_stopped.md]
description: Okta no longer sends its log somewhere, or no longer looks for a kind of unusual login.
tags: [attack.defense-impairment, attack.t1685.002, holdfast.shared]
logsource: {product: okta}
detection:
  selection:
    eventType: [system.log_stream.lifecycle.deactivate, system.log_stream.lifecycle.delete, security.behavior.settings.delete]
    status_id: 1
  condition: selection
level: high
---
title: Super administrator appointed in Okta
name: okta_super_administrator_granted
references: [runbooks/okta_super_administrator_granted.md]
description: An account can now take over every other.
tags: [attack.privilege-escalation, attack.t1098.003, holdfast.shared]
logsource: {product: okta}
detection:
  selection:
    eventType: [user.account.privilege.grant, group.privilege.grant]
    status_id: 1
  top:
    debugContext.debugData.privilegeGranted|contains: Super
  condition: selection and top
level: high
---
title: All second factors of an account reset in Okta
name: okta_factors_reset
references: [runbooks/okta_factors_reset.md]
description: Whoever knows the password can now enrol a factor.
tags: [attack.persistence, attack.t1556.006, holdfast.shared]
logsource: {product: okta}
detection:
  selection:
    eventType: [user.mfa.factor.reset_all]
    status_id: 1
  condition: selection
level: low
---
title: Token made or secret read in Okta
name: okta_secret_obtained
references: [runbooks/okta_secret_obtained.md]
description: Somebody got a secret that works without a second factor.
tags: [attack.credential-access, attack.t1528, holdfast.shared]
logsource: {product: okta}
detection:
  selection:
    eventType: [system.api_token.create, app.oauth2.client.read_client_secret]
    status_id: 1
  condition: selection
level: low
---
title: Okta session used
name: okta_session_used
logsource: {product: okta}
detection:
  selection:
    eventType: [user.authentication.sso, user.session.access_admin_app]
    status_id: 1
  nameless:
    authenticationContext.externalSessionId: unknown
  condition: selection and not nameless
level: informational
---
title: One Okta session used in two countries
name: okta_session_moved
references: [runbooks/okta_session_moved.md]
description: One session opened applications from two countries within an hour.
tags: [attack.credential-access, attack.t1539, attack.lateral-movement, attack.t1550.004, holdfast.shared]
correlation:
  type: value_count
  rules: [okta_session_used]
  group-by: [metadata.tenant_uid, authenticationContext.externalSessionId]
  defaults: {metadata.tenant_uid: platform}
  timespan: 1h
  condition: {field: src_endpoint.location.country, gte: 2}
level: high
