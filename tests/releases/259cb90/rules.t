# Rules of a user's own, a copy of a file of the release's pack, and the release's examples of pipelines.
$ holdfast rules check sigma --json | jq -c 'del(.program)'
  {"rules":2,"correlations":2,"filters":0,"errors":[],"findings":[]}
$ holdfast rules backtest sigma --events events.ndjson --json
  {"events":5,"rejected":{},"span_ms":2700000,"rules":[{"rule":"shop_failed","title":"A step in the shop failed","hits":3,"first_ms":1797555900000,"last_ms":1797556920000,"alerts":false},{"rule":"shop_slow","title":"A slow step","hits":1,"first_ms":1797558000000,"last_ms":1797558000000,"alerts":true}],"alerts":{"shop_addresses":{"alerts":1,"per_day":24.0,"at_most_per_day":159.64241034597805},"shop_failures":{"alerts":1,"per_day":24.0,"at_most_per_day":159.64241034597805},"shop_slow":{"alerts":1,"per_day":24.0,"at_most_per_day":159.64241034597805}}}
$ holdfast rules explain sigma --rule shop_slow --events <(sed -n 4p events.ndjson) --json
  {"events":[{"event":1,"rejected":null,"rules":[{"rule":"shop_slow","title":"A slow step","matches":true,"wanted_source":{"product":"shop","category":null,"service":null},"source":{"product":"shop","category":null,"services":[]},"source_fits":true,"conditions":[{"condition":"slow and not login","holds":true,"holds_alone":true}],"selections":[{"name":"slow","holds":true,"part":{"kind":"all","holds":true,"parts":[{"kind":"field","holds":true,"field":"millis","written":[],"all":false,"met":["≥ 1500"],"unmet":[],"values":["2000"],"shortened":false}]}},{"name":"login","holds":false,"part":{"kind":"all","holds":false,"parts":[{"kind":"field","holds":false,"field":"message","written":[],"all":false,"met":[],"unmet":["matches /^log(in|out)/"],"values":["disk is slow"],"shortened":false}]}}],"added":[]}]}],"correlations":[]}
$ holdfast rules coverage sigma --json
  {"rules":4,"without_technique":3,"tactics":{"impact":{"rules":1,"alerting":1,"levels":{"medium":1},"sources":["shop/*/*"]}},"techniques":{"T1499":{"rules":1,"alerting":1,"levels":{"medium":1},"sources":["shop/*/*"]}},"sources":{"shop/*/*":2},"renamed":{}}
$ holdfast rules test pack --json | jq -c '{passed, failed}'
  {"passed":5,"failed":0}

$ for file in pipelines/*.toml; do holdfast pipeline check $file --without-secrets >&2 && holdfast pipeline test $file --json | jq -c .; done
  [{"file":"pipelines/outbound.toml","report":{"passed":2,"failed":0,"failures":[]}}]
  [{"file":"pipelines/syslog.toml","report":{"passed":3,"failed":0,"failures":[]}}]
$ for file in pipelines/*.toml; do holdfast pipeline graph $file --format mermaid; done
  flowchart LR
    n_audit(["audit<br/>own"])
    n_alerts(["alerts<br/>own"])
    n_incidents(["incidents<br/>own"])
    n_grave["grave<br/>filter"]
    n_clean["clean<br/>redact"]
    n_audit-ocsf["audit-ocsf<br/>normalise"]
    n_on-call[/"on-call<br/>directory"/]
    n_desk[/"desk<br/>directory"/]
    n_auditors[/"auditors<br/>directory"/]
    n_alerts --> n_grave
    n_grave --> n_clean
    n_audit --> n_audit-ocsf
    n_clean --> n_on-call
    n_incidents --> n_desk
    n_audit-ocsf --> n_auditors
  flowchart LR
    n_servers(["servers<br/>syslog"])
    n_firewall(["firewall<br/>syslog"])
    n_firewall-fields["firewall-fields<br/>parse"]
    n_firewall-ocsf["firewall-ocsf<br/>normalise"]
    n_firewall-sample["firewall-sample<br/>sample"]
    n_detector[/"detector<br/>own"/]
    n_copy[/"copy<br/>directory"/]
    n_firewall --> n_firewall-fields
    n_firewall-fields --> n_firewall-ocsf
    n_firewall-ocsf --> n_firewall-sample
    n_servers --> n_detector
    n_firewall-sample --> n_detector
    n_servers --> n_copy
