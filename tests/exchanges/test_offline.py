"""Three weeks through `pipeline describe` and `rules backtest`."""
# ruff: noqa: ANN001, ANN201, D103, INP001, S101

import tomllib

import pytest
from bed import holdfast
from calls import PLACES, TENANTS
from judge import attributed, backtest, describe, wrong_alerts, wrong_calls
from records import FORMS, TRUNK, Kamailio


@pytest.fixture(params=[f"{form}-{place}" for form in FORMS for place in PLACES])
def form(request):
    name, place = request.param.split("-")
    return FORMS[name](PLACES[place])


@pytest.fixture(scope="module")
def reference(tmp_path_factory):
    form = Kamailio(PLACES["berlin"])
    return attributed(describe(tmp_path_factory.mktemp("reference"), form, form.lines(form.place.weeks())))


@pytest.mark.parametrize("jitter", [0, 5], ids=["ordered", "shuffled"])
def test_every_form_gives_the_same_calls_and_alerts(tmp_path, reference, form, jitter):
    calls = form.place.weeks()
    events = describe(tmp_path, form, form.lines(calls, jitter))
    alerts = attributed(events)
    assert wrong_alerts(calls, alerts) + wrong_calls(form.place, calls, events) == []
    assert alerts == reference


def test_honest_calls_raise_nothing_above_low(tmp_path, form):
    honest = [call for call in form.place.weeks() if not call.fraud]
    assert not backtest(describe(tmp_path, form, form.lines(honest)))
