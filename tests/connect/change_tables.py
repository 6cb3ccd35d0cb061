"""Tables with every type that change capture carries, seeded changes to them, and the connectors that copy them."""

import random

from database import PASSWORD, Database

from harness.connect import JSON_CONVERTER

UNWRAP = "io.debezium.transforms.ExtractNewRecordState"
UUID = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"

PRELUDE = """CREATE EXTENSION IF NOT EXISTS hstore; CREATE EXTENSION IF NOT EXISTS ltree;
    CREATE EXTENSION IF NOT EXISTS citext;
    DO $$ BEGIN CREATE TYPE temper AS ENUM ('calm', 'a,b'); EXCEPTION WHEN duplicate_object THEN END $$;"""

#: Values that the records hold without loss.
VALUES = {
    "boolean": ["t", "f"],
    "smallint": ["-32768", "7"],
    "integer DEFAULT 5": ["2147483647", "0"],
    "bigint": ["-9223372036854775808", "1"],
    "real": ["0.1", "NaN", "-Infinity", "3.4e38"],
    "double precision": ["0.1", "1e-300", "Infinity"],
    "numeric(12, 3)": ["-123456789.125", "0"],
    "numeric": ["-0.000000000000000000000000000001", "123456789012345678901234567890", "1.5"],
    "money": ["12.34", "0"],
    "oid": ["4000000000"],
    "text DEFAULT 'none'": ["", 'ž "\\ \n', "NULL"],
    "varchar(5)": ["abc "],
    "char(4)": ["ab"],
    "citext": ["MiXed"],
    "bytea": ["\\x", "\\x00ff"],
    "bit(1)": ["0", "1"],
    "bit(11)": ["00000000000", "00100000101", "11111111111"],
    "varbit": ["1", "1000000001"],
    "date": ["2026-02-28", "1969-12-31", "0044-03-15 BC", "infinity", "-infinity"],
    "time": ["00:00:00", "23:59:59.999999"],
    "time(3)": ["12:34:56.789"],
    "timetz": ["01:02:03.456789+00"],
    "timestamp": ["2026-03-08 02:30:00.123456", "1901-01-01 00:00:00.000001", "infinity", "-infinity"],
    "timestamp(3)": ["1969-12-31 23:59:59.999", "infinity", "-infinity"],
    "timestamptz": ["2026-11-01 05:30:00.123456+02", "0044-03-15 12:00+00 BC", "infinity", "-infinity"],
    "interval": ["3 days 04:05:06.5", "-00:00:01.25", "0"],
    "uuid": [UUID],
    "json": ['{"b": 1,  "a": [null]}'],
    "jsonb": ['{"a": 1.50}', "null", '"x"'],
    "xml": ["<a>b</a>"],
    "inet": ["10.0.0.1/8", "::1"],
    "cidr": ["10.0.0.0/8"],
    "macaddr": ["08:00:2b:01:02:03"],
    "int4range": ["[1,5)", "empty"],
    "daterange": ["[2026-01-01,)"],
    "tsvector": ["a:1 cat:2"],
    "temper": ["calm", "a,b"],
    "ltree": ["a.b"],
    "hstore": ['a=>1, "b \\"c"=>NULL', ""],
    "point": ["(1.5,-2e300)"],
    "line": ["{1,-1,0.5}"],
    "circle": ["<(1,2),3.5>"],
    "box": ["(3,4),(1,2)"],
    "lseg": ["[(1,2),(3,4)]"],
    "path": ["[(1,2),(3,4)]", "((0,0),(1,1),(2,0))"],
    "polygon": ["((0,0),(1,1),(2,0))"],
    "integer[]": ["{}", "{1,NULL}"],
    "text[]": ['{"a,b",NULL,"NULL",""}'],
    "boolean[]": ["{t,f}"],
    "float8[]": ["{0.1,NaN}"],
    "numeric[]": ["{1.5,NULL}"],
    "numeric(5, 2)[]": ["{1.25}"],
    "bytea[]": ['{"\\\\x00ff"}'],
    "uuid[]": [f"{{{UUID}}}"],
    "jsonb[]": ['{"{\\"a\\": 1}"}'],
    "date[]": ["{2026-01-01,NULL}"],
    "timestamp[]": ['{"2026-01-01 01:02:03.456789"}'],
    "timestamptz[]": ['{"2026-01-01 01:02:03.456789+00"}'],
    "temper[]": ["{calm}"],
}

#: For each type that has a placeholder, a value that is stored out of line. It depends on a number.
LARGE = {
    "text NOT NULL": "repeat('{0}', 3000)",
    "varchar": "repeat('v{0}', 3000)",
    "bytea": "repeat('{0}', 3000)::bytea",
    "jsonb": "to_jsonb(repeat('{0}', 3000))",
    "xml": "xmlelement(name a, repeat('{0}', 3000))",
    "hstore": "hstore('k', repeat('{0}', 3000))",
    "text[]": "ARRAY[repeat('{0}', 3000)]",
    "jsonb[]": "ARRAY[to_jsonb(repeat('{0}', 3000))]",
    "bytea[]": "ARRAY[repeat('{0}', 3000)::bytea]",
    "integer[]": "array_fill({0}, ARRAY[600])",
    "bigint[]": "array_fill({0}::bigint, ARRAY[300])",
    "date[]": "array_fill(date '2026-01-01' + {0}, ARRAY[600])",
    "uuid[]": "array_fill(md5('{0}')::uuid, ARRAY[150])",
}


def constant(text: str | None) -> str:
    return "NULL" if text is None else "'" + text.replace("'", "''") + "'"


class Table:
    """Has the columns id, n, c0, c1 and so on."""

    def __init__(self, database: Database, name: str, values: dict, is_large: bool = False) -> None:
        self.database, self.name, self.values, self.is_large = database, name, values, is_large
        self.rng, self.ids, self.count = random.Random(name), set[int](), 0
        self.columns = {f"c{index}": kind for index, kind in enumerate(values)}
        definitions = ", ".join(f"{column} {kind}" for column, kind in self.columns.items())
        database.sql(f"{PRELUDE} CREATE TABLE {name} (id integer PRIMARY KEY, n integer, {definitions})")
        if is_large:
            database.sql(f"ALTER TABLE {name} " + ", ".join(f"ALTER {it} SET STORAGE EXTERNAL" for it in self.columns))

    def value(self, column: str, turn: int) -> str:
        given = self.values[self.columns[column]]
        return given.format(turn) if self.is_large else constant([*given, None][turn % (len(given) + 1)])

    def fill(self, first_id: int) -> None:
        """Adds rows that hold every value, and that never change."""
        self.database.sql("".join(self.insert(first_id + turn, turn) for turn in range(6)))

    def insert(self, key: int, turn: int) -> str:
        return f"INSERT INTO {self.name} VALUES ({key}, 0, {', '.join(self.value(it, turn) for it in self.columns)});"

    def change(self, count: int) -> None:
        """There are few keys, so that they are used again."""
        self.database.sql("".join(self.next_change() for _ in range(count)))

    def next_change(self) -> str:
        self.count += 1
        key, other = self.rng.sample(range(1, 6), 2)
        if key not in self.ids:
            self.ids.add(key)
            return self.insert(key, self.count)
        update, where, choice = f"UPDATE {self.name} SET n = {self.count}", f"WHERE id = {key};", self.rng.random()
        if choice < 0.15:
            self.ids.remove(key)
            return f"DELETE FROM {self.name} {where}"
        if choice < 0.35 and other in self.ids:
            swap = [(key, 0), (other, key), (0, other)]
            return "".join(f"{update}, id = {new} WHERE id = {old};" for old, new in swap)
        if choice < 0.6 and other not in self.ids:
            self.ids ^= {key, other}
            return f"{update}, id = {other} {where}"
        column = self.rng.choice(list(self.columns))
        return f"{update}, {column} = {self.value(column, self.count)} {where}"

    def differences(self, copy: str, is_created: bool = False) -> str:
        """A line for each value that differs. A created column is compared as the source's type."""
        comparisons = []
        for column, declared in {"id": "integer", "n": "integer", **self.columns}.items():
            kind = declared.split(" DEFAULT")[0].removesuffix(" NOT NULL")
            own, copied = f"s.{column}::text", f"c.{column}::text"
            if is_created and kind == "hstore":
                own, copied = f"hstore_to_jsonb(s.{column})::text", f"c.{column}::jsonb::text"
            elif is_created and kind == "bit(1)":
                copied = f"c.{column}::integer::text"
            elif is_created:
                copied += f"::{kind}::text"
            comparisons.append(f"({constant(kind)}, {own}, {copied})")
        done = self.database.psql(f"""SELECT s.id, kind, left(own, 60), left(copied, 60)
            FROM {self.name} s FULL JOIN {copy} c ON s.id = c.id, LATERAL (VALUES {", ".join(comparisons)})
            v(kind, own, copied) WHERE own IS DISTINCT FROM copied""")
        return done.stdout + done.stderr


def capture(database: Database, name: str, tables: str, prefix: str | None = None) -> dict[str, object]:
    return {
        "name": name,
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "connect",
        "database.password": PASSWORD,
        "database.dbname": "postgres",
        "plugin.name": "pgoutput",
        "topic.prefix": prefix or name,
        "slot.name": name,
        "publication.name": name,
        "publication.autocreate.mode": "filtered",
        "table.include.list": f"public.{tables}",
        "topic.creation.default.partitions": 1,
        "topic.creation.default.replication.factor": 1,
    }


#: Kafka's converter would write a column's default for null.
KEEP_NULLS = {"value.converter": JSON_CONVERTER, "value.converter.replace.null.with.default": "false"}


def debezium_sink(database: Database, topic: str, table: str) -> dict[str, object]:
    return {
        "name": table,
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "connection.url": database.url,
        "connection.username": "connect",
        "connection.password": PASSWORD,
        "topics": topic,
        "collection.name.format": table,
        "insert.mode": "upsert",
        "primary.key.mode": "record_key",
        "delete.enabled": "true",
    }


def confluent_sink(database: Database, topic: str, table: str) -> dict[str, object]:
    return {
        "name": table,
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        **database.login,
        "topics": topic,
        "table.name.format": table,
        "insert.mode": "upsert",
        "pk.mode": "record_key",
        "pk.fields": "id",
        "delete.enabled": "true",
    }


def unwrap(**settings: str) -> dict[str, object]:
    own = {f"transforms.unwrap.{name.replace('_', '.')}": value for name, value in settings.items()}
    return {"transforms": "unwrap", "transforms.unwrap.type": UNWRAP, **own}
