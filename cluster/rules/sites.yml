# Sites: the findings from reconciling badge events with the grants, and from watching readers, sensors and badges.
title: Entry to a site without a grant
name: site_entry_without_grant
references: [runbooks/site_entry_without_grant.md]
description: A door opened for somebody who had no grant for the site at that time.
tags: [attack.initial-access, attack.t1200]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: site.mismatch
    status_id: 2
  condition: selection
level: high
---
title: Badge of a leaver used
name: site_leaver_badge
references: [runbooks/site_leaver_badge.md]
description: The badge of somebody whose account is disabled or closed was shown to a reader.
tags: [attack.initial-access, attack.t1078]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: site.leaver
    status_id: 2
  condition: selection
level: critical
---
title: Unregistered site, badge or sensor
name: site_sender_unknown
references: [runbooks/site_sender_unknown.md]
description: An event names a site, a badge or a sensor that is in no register.
tags: [attack.initial-access, attack.t1200]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: site.unknown
    status_id: 2
  condition: selection
level: medium
---
title: Badge has to be disabled
name: badge_to_disable
references: [runbooks/badge_to_disable.md]
description: The holder of an open badge has left, or has lost the last grant for its site.
tags: [attack.persistence, attack.t1078]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: badge.due
    status_id: 2
  condition: selection
level: low
---
title: Badge still open after its deadline
name: badge_still_open
references: [runbooks/badge_still_open.md]
description: A badge is open an hour after its holder's authorisation has ended.
tags: [attack.persistence, attack.t1078]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: badge.overdue
    status_id: 2
  condition: selection
level: high
---
title: Badge reader or sensor silent
name: site_device_silent
references: [runbooks/site_device_silent.md]
description: A reader or a sensor has sent nothing for longer than its site allows.
tags: [attack.defense-impairment, attack.t1685]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: site.silence
    status_id: 2
  condition: selection
level: high
---
title: Sensor out of range
name: site_sensor_out_of_range
references: [runbooks/site_sensor_out_of_range.md]
description: A reading is outside the range that is registered for its sensor.
tags: [attack.impact, attack.t1499]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: site.range
    status_id: 2
  condition: selection
level: high
---
title: Objection in the review of a site
name: site_review_finding
references: [runbooks/site_review_finding.md]
description: A reviewer has objected to the visits of a site.
tags: [attack.initial-access, attack.t1078]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: site.review
    status_id: 2
  condition: selection
level: high
