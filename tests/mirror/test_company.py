"""After every move, the applications of a whole company see the same values and rights, and skip nothing."""

import random
from contextlib import closing

import pytest
from company import Company

pytestmark = pytest.mark.long


@pytest.fixture
def company(tmp_path):
    with closing(Company(tmp_path)) as company:
        company.open()
        yield company


@pytest.fixture
def company_on_kafka(tmp_path):
    with closing(Company(tmp_path, on_kafka=True)) as company:
        company.open()
        yield company


def test_promotion_and_failback(company):
    company.promote()
    company.fail_back()


def test_total_loss_and_restore(company):
    company.lose_and_restore()


def make_moves(company, seed):
    """Every kind of move among Vltava clusters, in a seeded order. A seed repeats the moves, not the timing."""
    moves = [company.promote, company.fail_over, company.fail_back, company.lose_and_restore]
    order = random.Random(seed)
    while moves:
        move = order.choice([move for move in moves if company.former or move != company.fail_back])
        moves.remove(move)
        print(move.__name__)
        move()


@pytest.mark.parametrize("seed", [1, 2])
def test_seeded_moves(company, seed):
    make_moves(company, seed)


def test_migration_from_kafka_and_back(company_on_kafka):
    company_on_kafka.migrate()
    company_on_kafka.return_to_kafka()


def test_seeded_moves_between_migration_and_way_back(company_on_kafka):
    """This seed fails back to the cluster of the migration, and returns to Kafka from a restored one."""
    company_on_kafka.migrate()
    make_moves(company_on_kafka, seed=4)
    company_on_kafka.return_to_kafka()


@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_killed", [False, True], ids=["stopped", "killed"])
@pytest.mark.parametrize("release", ["3.9.0", "4.4"])
def test_import_and_revert_on_three_nodes(tmp_path, release, is_killed):
    with closing(Company(tmp_path, on_kafka=True)) as company:
        company.drop_queue()
        company.open(release, brokers=3)
        company.import_and_revert(is_killed)
