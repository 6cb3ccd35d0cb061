"""The check of a producer's history finds each acknowledged record, with or without its offset."""

import pytest

from harness.history import locate

LOG = {(0, 0): b"1:0", (0, 1): b"1:1", (1, 0): b"2:0"}


def test_an_acknowledgement_without_an_offset_gets_that_of_its_record():
    assert locate({(1, 0): (0, None), (1, 1): (0, 1)}, LOG) == {(0, 0): b"1:0", (0, 1): b"1:1"}


@pytest.mark.parametrize("acknowledged", [
    {(1, 2): (0, None)},
    {(2, 0): (0, None)},
    {(1, 0): (0, 1)},
    {(1, 0): (0, 0), (1, 1): (0, 0)},
], ids=["missing", "other-partition", "other-offset", "same-offset"])
def test_a_record_that_is_not_where_it_was_acknowledged_is_lost(acknowledged):
    with pytest.raises(AssertionError, match="1 acknowledged records are lost"):
        locate(acknowledged, LOG)
