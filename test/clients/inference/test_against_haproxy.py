# SPDX-License-Identifier: Apache-2.0
"""Compares Ringpost with HAProxy in front of uvicorn, gunicorn and llama.cpp, with the stock openai client."""
import pprint
import statistics

import pytest

from clients.programs import DOWNLOADS
from harness import http_proxy
from harness.real_servers import trial
from harness.real_servers.scenarios import SCENARIOS

pytestmark = DOWNLOADS

# The outcomes besides "ok" that Ringpost's clients may see. In the other scenarios, every call must succeed.
FAILURES = {"timeout": {"timeout"}, "hang": {"timeout", "429"}, "broken": {"500"},
            **dict.fromkeys(("mixed-hasty", "overload", "overload-retries", "overload-stopping"), {"timeout", "429"})}


def checked_run(names, **options):
    """Runs scenarios, checks all that is independent of the machine's speed, and returns the results."""
    results = trial.compare(http_proxy.program(), names, **options)
    pprint.pprint(results, width=200)
    for name in names:
        outcomes, most = results[name, "ringpost"]
        assert 1 <= most <= SCENARIOS[name].slots, name
        assert set(outcomes) - {"ok"} <= FAILURES.get(name, set()), name
        assert outcomes["500"] <= 0.1 * outcomes.total(), name
    return results


@pytest.mark.parametrize("names", [
    pytest.param({"audio", "timeout", "early-stop"}, id="short"),
    pytest.param(SCENARIOS.keys() - {"llama", "overload-stopping"}, id="all", marks=pytest.mark.long)])
def test_slots_hold_and_sound_servers_give_no_errors(names):
    results = checked_run([name for name in SCENARIOS if name in names], proxies=("ringpost", "haproxy"))

    for name in names & {"audio", "slow-link", "timeout", "early-stop"}:
        assert results[name, "ringpost"].outcomes == results[name, "haproxy"].outcomes, name


@pytest.mark.long
def test_llama_cpp():
    checked_run(["llama"], proxies=("ringpost", "haproxy"))


@pytest.mark.long
def test_successes_against_both_settings_of_haproxy():
    def successes(name, proxy):
        return [results[name, proxy].outcomes["ok"] for results in runs]

    faults, overloads = ("timeout", "hang", "broken"), ("overload", "overload-stopping")
    runs = [checked_run(faults + overloads, seed=seed) for seed in range(3)]

    for peer in ("haproxy", "abortonclose"):
        for name in faults:
            leads = [ours - theirs for ours, theirs in zip(successes(name, "ringpost"), successes(name, peer))]
            noise = max(leads) - min(leads)
            assert statistics.median(leads) >= -noise, (name, peer)
        for name in overloads:
            assert sum(successes(name, "ringpost")) >= 1.5 * sum(successes(name, peer)), (name, peer)
