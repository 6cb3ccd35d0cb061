"""Seeded sequences of requests. Both clusters restart in between, and continue on the state that they recover.

This file sorts last, so the restart also recovers whatever the other tests have stored.
"""

from random import Random

from intended import assert_all_intended, is_intended
from workloads import WORKLOADS


def test_random_sequences_with_restarts(scope, pytestconfig):
    pair, seed = scope.pair, pytestconfig.getoption("seed")
    workloads = {kind: kind(scope, Random(f"{seed} {kind.__name__}")) for kind in WORKLOADS}

    def run_each(moment, action):
        """A workload ends at its first difference; the others continue."""
        for kind, workload in list(workloads.items()):
            found = len(pair.mismatches)
            with pair.case(f"{kind.__name__} seed {seed} {moment}"):
                action(workload)
            if not all(map(is_intended, pair.mismatches[found:])):
                del workloads[kind]

    for sequence in range(pytestconfig.getoption("sequences")):
        if sequence > 0:
            pair.restart()
            run_each(f"sequence {sequence} start", lambda workload: workload.compare())
        for step in range(pytestconfig.getoption("steps")):
            run_each(f"sequence {sequence} step {step}", lambda workload: workload.step())
        run_each(f"sequence {sequence} end", lambda workload: workload.compare())
    assert_all_intended(pair.mismatches)
