"""Thirty migrations, run by Django and Alembic, go through change capture and the sink without a stop or a gap.

After each one, a copy is equal if it has the source's rows, with the source's values in all the source's present
columns. So a renamed column must be filled under its new name, and an added one with its default, in rows that no
change event describes. The copy may have more columns, since the sink drops none, and wider types.
"""

import json
import os
import uuid
from datetime import UTC, date, datetime
from decimal import Decimal
from itertools import count
from pathlib import Path

import pytest
from change_tables import debezium_sink
from changes import capture
from copies import gaps
from database import PASSWORD

from harness.connect import TIMEOUT
from harness.processes import wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

COLUMNS = """SELECT table_name, json_agg(column_name::text) FROM information_schema.columns
    WHERE table_schema = 'public' GROUP BY 1"""


def django_steps(source):
    """Yields the name of each migration after it has run, with writes after it."""
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connection, migrations, models
    from django.db.migrations.state import ProjectState

    login = {"NAME": source.name, "USER": "connect", "PASSWORD": PASSWORD, "HOST": "127.0.0.1", "PORT": source.port}
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **login}},
        INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
    )
    django.setup()
    state, numbers = ProjectState(), count(1)

    def migrate(*operations, **values):
        """Adds two customers with these values, changes one, and deletes the other. Older rows get no event."""
        nonlocal state
        migration = migrations.Migration("step", "shop")
        migration.operations = list(operations)
        with connection.schema_editor() as editor:
            state = migration.apply(state, editor)
        customers = state.apps.get_model("shop", "Customer").objects
        kept, deleted = (customers.create(email=f"{next(numbers)}@example.com", **values) for _ in range(2))
        customers.filter(pk=kept.pk).update(email=f"{next(numbers)}@example.org")
        customers.filter(pk=deleted.pk).delete()
        return migration.operations[0].describe()

    def add(name, field, **options):
        return migrations.AddField("Customer", name, field, **options)

    def alter(name, field):
        return migrations.AlterField("Customer", name, field)

    def fill_tokens(apps, _):
        for customer in apps.get_model("shop", "Customer").objects.all():
            customer.token = uuid.uuid4()
            customer.save(update_fields=["token"])

    call_command("migrate", "auth", "0001", verbosity=0)
    source.sql("INSERT INTO auth_user VALUES (DEFAULT, 'x', now(), false, 'ann', '', '', '', false, true, now())")
    fields = {
        "id": models.AutoField(primary_key=True),
        "email": models.CharField(max_length=30),
        "name": models.CharField(max_length=10, default="Ann"),
        "postcode": models.IntegerField(default=10115),
        "age": models.SmallIntegerField(default=30),
        "fax": models.CharField(max_length=20, default="555"),
        "balance": models.DecimalField(max_digits=6, decimal_places=2, default=Decimal("1.50")),
        "joined": models.DateField(default=date(2026, 1, 2)),
        "note": models.TextField(null=True, default="old"),
    }
    yield migrate(migrations.CreateModel("Customer", list(fields.items())))
    call_command("migrate", verbosity=0)
    source.sql(f"INSERT INTO auth_user VALUES (DEFAULT, 'x', NULL, false, '{'b' * 99}', '', '', '', 'f', 't', now())")
    yield "Upgrade django.contrib.auth"
    yield migrate(add("nickname", models.CharField(max_length=20, null=True)), nickname="annie")
    yield migrate(add("is_active", models.BooleanField(default=True)), is_active=False)
    yield migrate(add("points", models.IntegerField(db_default=7)))
    yield migrate(migrations.RemoveField("Customer", "fax"))
    yield migrate(migrations.RenameField("Customer", "name", "full_name"), full_name="Bob")
    yield migrate(alter("full_name", models.TextField(default="Ann")), full_name="a much longer name")
    yield migrate(alter("age", models.SmallIntegerField(null=True)))
    yield migrate(alter("postcode", models.CharField(max_length=10, default="01067")))
    yield migrate(alter("balance", models.DecimalField(max_digits=12, decimal_places=4, default=Decimal("0.1234"))))
    yield migrate(alter("joined", models.DateTimeField(default=datetime(2026, 1, 2, 3, 4, 5, 6, UTC))))
    yield migrate(add("token", models.UUIDField(null=True)), migrations.RunPython(fill_tokens))
    yield migrate(migrations.RemoveField("Customer", "note"), add("note", models.IntegerField(null=True)))
    name = migrate(alter("id", models.BigAutoField(primary_key=True)))
    state.apps.get_model("shop", "Customer").objects.create(id=3_000_000_000, email="big@example.com")
    connection.close()
    yield name


def alembic_steps(source):
    """As `django_steps`."""
    import sqlalchemy as sa
    from alembic.migration import MigrationContext
    from alembic.operations import Operations
    from sqlalchemy.dialects import postgresql

    url = sa.URL.create("postgresql+psycopg", "connect", PASSWORD, "127.0.0.1", source.port, source.name)
    connection, numbers = sa.create_engine(url).connect(), count(1)
    context = MigrationContext.configure(connection)
    op, row = Operations(context), {"code": "'7'", "quantity": "1", "weight": "0.1", "paid": "true", "legacy": "1"}

    def done(name, **values):
        """Commits, and writes as in `django_steps`. The values stay for later rows, and `None` removes one."""
        connection.commit()
        row.update(values)
        given = {column: value for column, value in row.items() if value is not None}
        insert = f"INSERT INTO orders ({', '.join(given)}) VALUES ({', '.join(given.values())});"
        newest = "WHERE id = (SELECT max(id) FROM orders);"
        source.sql(f"{insert * 2} DELETE FROM orders {newest} UPDATE orders SET revision = {next(numbers)} {newest}")
        return name

    op.create_table(
        "orders",
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("revision", sa.Integer),
        sa.Column("code", sa.String(5), nullable=False),
        sa.Column("quantity", sa.SmallInteger, nullable=False),
        sa.Column("weight", sa.REAL, nullable=False),
        sa.Column("paid", sa.Boolean, nullable=False),
        sa.Column("legacy", sa.Integer, nullable=False),
        sa.Column("status", sa.Enum("new", "sent", name="status"), server_default="new"),
        sa.Column("details", sa.JSON, server_default='{"b": 1,  "a": 2}'),
        sa.Column("created", sa.DateTime, server_default=sa.func.now()),
    )
    yield done("create a table")
    op.add_column("orders", sa.Column("currency", sa.String(3), nullable=False, server_default="EUR"))
    yield done("add a column with a default")
    op.add_column("orders", sa.Column("token", sa.Uuid, nullable=False, server_default=sa.func.gen_random_uuid()))
    yield done("add a column with a volatile default")
    op.add_column("orders", sa.Column("channel", sa.Text))
    op.execute("UPDATE orders SET channel = 'web'")
    op.alter_column("orders", "channel", nullable=False)
    yield done("add, fill and require a column", channel="'app'")
    op.drop_column("orders", "legacy")
    yield done("drop a column", legacy=None)
    op.alter_column("orders", "quantity", new_column_name="amount")
    yield done("rename a column", quantity=None, amount="2")
    op.alter_column("orders", "code", nullable=True)
    yield done("make a column optional", code="NULL")
    op.alter_column("orders", "amount", type_=sa.Numeric(12, 2))
    yield done("smallint to numeric", amount="100000.25")
    op.alter_column("orders", "weight", type_=sa.Double)
    yield done("real to double", weight="0.123456789012")
    op.alter_column("orders", "paid", type_=sa.String(10))
    yield done("boolean to text", paid="'no'")
    op.alter_column("orders", "code", type_=sa.Integer, postgresql_using="code::integer")
    yield done("text to integer", code="42")
    op.alter_column("orders", "created", type_=sa.DateTime(timezone=True))
    op.alter_column("orders", "details", type_=postgresql.JSONB, server_default=None)
    yield done("timestamp to timestamptz, and json to jsonb", details="'[1]'")
    op.execute("ALTER TYPE status ADD VALUE 'lost'")
    yield done("add a label to an enum", status="'lost'")
    items = op.create_table(
        "items",
        sa.Column("order_id", sa.Integer, sa.ForeignKey("orders.id"), primary_key=True),
        sa.Column("position", sa.Integer, primary_key=True),
        sa.Column("tags", postgresql.ARRAY(sa.Text)),
    )
    op.bulk_insert(items, [{"order_id": 1, "position": 1, "tags": ["a,b"]}, {"order_id": 1, "position": 2, "tags": []}])
    op.create_index("by_channel", "orders", ["channel"])
    op.create_unique_constraint("one_token", "orders", ["token"])
    yield done("add a related table, an index and a constraint")
    op.alter_column("orders", "id", type_=sa.BigInteger)
    op.alter_column("items", "order_id", type_=sa.BigInteger)
    op.execute("ALTER SEQUENCE orders_id_seq AS bigint RESTART 3000000000")
    name = done("widen the keys")
    connection.close()
    yield name


def contents(database, tables):
    """A number equals its text. The result ends before the first table that is missing or lacks a column."""

    def text(number):
        return f"{Decimal(number).normalize():f}"

    def rows(line):
        return {json.dumps(row) for row in json.loads(line or "[]", parse_int=text, parse_float=text)}

    selects = [f"SELECT {', '.join(map(json.dumps, columns))} FROM {table}" for table, columns in tables.items()]
    done = database.psql("".join(f"SELECT jsonb_agg(t) FROM ({select}) t;" for select in selects))
    return dict(zip(tables, map(rows, done.stdout.splitlines()), strict=False))


def differences(source, copy):
    """The rows that only one side has, by table."""
    tables = {name: json.loads(names) for name, names in (line.split("|") for line in source.sql(COLUMNS).splitlines())}
    wanted = {table: rows for table, rows in contents(source, tables).items() if rows}
    # The sink creates a table for its first row.
    copied = contents(copy, {table: tables[table] for table in wanted})
    return {table: rows ^ copied.get(table, set()) for table, rows in wanted.items() if rows != copied.get(table)}


def test_copies_follow_thirty_migrations(make_worker, database, monkeypatch):
    monkeypatch.syspath_prepend(next(Path(os.environ["MIGRATION_PYTHON"]).parents[1].glob("lib/*/site-packages")))
    worker, pairs = make_worker({"consumer.metadata.max.age.ms": 1000}).start(), {}
    for tool in ("django", "alembic"):
        source, copy = pairs[tool] = database.create(tool), database.create(f"{tool}_copy")
        source.sql(f"ALTER DATABASE {tool} SET datestyle = ISO")
        source.sql("CREATE TABLE survey (id int PRIMARY KEY); INSERT INTO survey VALUES (1)")
        worker.create(capture(source, tool))
        settings = {"topics": "", "topics.regex": f"{tool}[.].*", "collection.name.format": "${source.table}"}
        worker.create(debezium_sink(copy, "", f"{tool}_copy") | settings | {"schema.evolution": "basic"})

    def unequal():
        for name in [*pairs, *(f"{tool}_copy" for tool in pairs)]:
            task = worker.task(name)
            assert task.get("state") != "FAILED" and not task.get("gaps"), (names, task, gaps(worker, name))
        return {table: rows for pair in pairs.values() for table, rows in differences(*pair).items()}

    steps = zip(django_steps(pairs["django"][0]), alembic_steps(pairs["alembic"][0]), strict=True)
    for number, names in enumerate(steps, 1):
        # Only the connector's next look at the catalog fills this column, so each migration is judged on its own.
        for source, _ in pairs.values():
            source.sql(f"ALTER TABLE survey ADD c{number} int DEFAULT 1")
        try:
            wait_for("equal tables", lambda: not unequal(), TIMEOUT, interval=2)
        except AssertionError as error:
            raise AssertionError(f"after {names}: {error}: {unequal()}") from None
    assert (2 * number, unequal()) == (30, {})
