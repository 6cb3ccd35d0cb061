"""The error counters agree with the responses of every advertised API. Only Vltava runs."""

import re
from collections import Counter

import pytest

from boundaries import boundaries
from compare import errors
from examples import EXAMPLES
from test_limits import DEFAULT_LIMIT, running


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("error-counts"), DEFAULT_LIMIT) as broker:
        yield broker


def counted(broker, api):
    text = broker.node.get("/metrics", 60)[1]
    series = re.findall(rf'vltava_request_errors_total{{api="{api}",error="(\w+)"}} (\d+)', text)
    return Counter({error: int(count) for error, count in series})


def errors_in(value):
    """Each error code, as often as it occurs."""
    if isinstance(value, list):
        return sum(map(errors_in, value), Counter())
    if not isinstance(value, dict):
        return Counter()
    codes = [{name: code} for name, code in value.items() if name.endswith("ErrorCode")]
    return Counter(error for code in codes for error in errors(code)) + errors_in(list(value.values()))


@pytest.mark.long
def test_each_error_code_in_a_response_is_counted_once(broker):
    failing = set()
    for api, versions in broker.versions.items():
        scope = broker.scope()
        for version in {versions[0], versions[-1]}:
            for boundary in [None, *(each for each in boundaries(api, version) if each.name == "unknown")]:
                request = EXAMPLES[api](scope)
                request = boundary.apply(request, scope.name()) if boundary else request
                before = counted(broker, api)
                expected = errors_in(broker.call(api, version, **request))
                assert counted(broker, api) - before == expected, f"{api} v{version} {boundary}"
                failing |= {api} if expected else set()
    assert len(failing) > len(broker.versions) // 2
