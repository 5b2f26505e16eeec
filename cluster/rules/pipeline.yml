# The files of a node's event pipeline.
title: A list or the pipeline's topology was refused
name: pipeline_file_refused
references: [runbooks/pipeline_file_refused.md]
description: A node cannot use a list or its topology. It goes on with the last good version, or without any.
tags: [attack.defense-impairment, attack.t1685]
logsource: {product: holdfast, service: audit}
detection:
  selection:
    api.operation: config.update
    resources.name|startswith: pipeline/
    status_id: 2
  condition: selection
level: medium
