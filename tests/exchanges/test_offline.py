"""Three weeks through `pipeline describe` and `rules backtest`."""
# ruff: noqa: ANN001, ANN201, D103, INP001, S101

import json
import shutil
import tomllib
from pathlib import Path

import pytest
from bed import holdfast
from calls import FRAUDS, PLACES
from judge import RULES, attributed, backtest, describe, wrong_alerts, wrong_calls
from records import FORMS, TRUNK, FreePbx, Kamailio


@pytest.fixture(params=[f"{form}-{place}" for form in FORMS for place in PLACES])
def form(request):
    name, place = request.param.split("-")
    return FORMS[name](PLACES[place])


@pytest.fixture(scope="module")
def reference(tmp_path_factory):
    form = Kamailio(PLACES["berlin"])
    return attributed(describe(tmp_path_factory.mktemp("reference"), form, form.lines(form.place.weeks())))


@pytest.mark.parametrize("jitter", [0, 5], ids=["ordered", "shuffled"])
def test_all_log_formats_yield_same_calls_and_alerts(tmp_path, reference, form, jitter):
    calls = form.place.weeks()
    events = describe(tmp_path, form, form.lines(calls, jitter))
    alerts = attributed(events)
    assert wrong_alerts(calls, alerts) + wrong_calls(form.place, calls, events) == []
    assert alerts == reference


def test_honest_calls_raise_nothing_above_low(tmp_path, form):
    honest = [call for call in form.place.weeks() if not call.fraud]
    assert not backtest(describe(tmp_path, form, form.lines(honest)))


def test_proposed_description_has_correct_trunk_and_country(tmp_path, form):
    log = tmp_path / "sample.log"
    log.write_text("".join(f"{line}\n" for _, line in form.lines(form.place.weeks())))
    proposal = tomllib.loads(holdfast("pipeline", "describe", log).partition("[transforms.pbx]")[2])
    assert proposal["trunks"] == [TRUNK if isinstance(form, Kamailio) else "voipco"]
    # These records of Asterisk have none of the exchange's own numbers.
    assert proposal["dial_plan"]["country"] == ("YOUR CALLING CODE" if form.in_utc else form.place.plan["country"])


@pytest.mark.parametrize(
    ("right", "wrong", "complaint"),
    [
        ("Australia/Sydney", "UTC", "'start_ms': ("),
        ('"voipco", ', "", ": 0 events"),
        ('"birch"', '"acme"', "'tenant': ("),
    ],
    ids=["zone", "trunk", "tenant"],
)
def test_checker_detects_wrong_description(tmp_path, right, wrong, complaint):
    form = FreePbx(PLACES["sydney"])
    calls, description = form.place.weeks(), form.description()
    form.description = lambda: description.replace(right, wrong)
    assert any(complaint in one for one in wrong_calls(form.place, calls, describe(tmp_path, form, form.lines(calls))))


def test_checker_detects_removed_rule(tmp_path, monkeypatch):
    path = shutil.copytree(RULES, tmp_path / "rules") / "calls.yml"
    kept = [rule for rule in path.read_text().split("\n---\n") if "name: toll_fraud_parallel_calls" not in rule]
    path.write_text("\n---\n".join(kept))
    monkeypatch.setattr("judge.RULES", path.parent)
    form = Kamailio(PLACES["berlin"])
    calls = form.place.weeks()
    alerts = attributed(describe(tmp_path, form, form.lines(calls)))
    assert wrong_alerts(calls, alerts) == [("missing", FRAUDS["parallel"])]


@pytest.mark.parametrize(
    ("name", "alerts"),
    [("named-phone", {"toll_fraud_costly_calls"}), ("queue-rounds", set()), ("local-channels", set())],
)
def test_backtest_joins_calls_without_description(name, alerts):
    log = Path(__file__).parent / "undescribed" / f"{name}.log"
    report = json.loads(holdfast("rules", "backtest", RULES, "--format", "syslog", "--events", log, "--json"))
    assert {rule for rule in report["alerts"] if rule.startswith(("toll_fraud", "one_ring"))} == alerts
