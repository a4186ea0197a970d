#!/usr/bin/env python3
"""The hit ratio of capture for an ORM's queries, beside an oracle and a TTL, and the memory of dependencies.

benches/capture_orm.py target/release/larder [--reads N] [--json]

The tables and their sizes are those of Chinook, Luis Rocha's sample database of a music shop
(https://github.com/lerocha/chinook-database). The rows are generated. It needs Linux and PostgreSQL's initdb and
postgres, and takes about three minutes. The exit status is 1 if capture serves a stale value.
benches/README.md explains each figure.
"""

import argparse
import contextlib
import itertools
import json
import os
import random
import re
import shutil
import sys
from collections import Counter
from collections.abc import Iterator
from datetime import date, timedelta
from pathlib import Path
from typing import Any

from capture import (
    READS_PER_WRITE,
    WRITES_PER_SECOND,
    Figures,
    Postgres,
    origin,
    rule,
    start_postgres,
)
from servers import ERRORS, BenchmarkError, Server, progress, wait_until

# isort: split
from children import Children
from connection import ReplyError

ORIGIN = "chinook"
IDENTITIES = ["default", "full"]
TTL_SECONDS = 60
# Smaller tables get as many writes as a table of this size.
WRITE_WEIGHT_MIN = 300
# The figures of each replica identity. Those that `INFO origins` has are taken from there.
TOTALS = {
    "stale_reads": "Stale reads",
    "capture_gaps": "Gaps",
    "requests": "Requests to the database",
    "read_set_queries": "Queries for read sets",
    "dependency_bytes_per_key": "Bytes per key for dependencies",
}

ADDRESS = "address city state country postal_code"
# Each table's size and columns. Parents come before their children.
TABLES = {
    "artist": (275, "artist_id name"),
    "album": (347, "album_id title artist_id"),
    "genre": (25, "genre_id name"),
    "media_type": (5, "media_type_id name"),
    "track": (3503, "track_id name album_id media_type_id genre_id composer milliseconds bytes unit_price"),
    "playlist": (18, "playlist_id name"),
    "playlist_track": (8715, "playlist_id track_id"),
    "employee": (
        8,
        f"employee_id last_name first_name title reports_to birth_date hire_date {ADDRESS} phone fax email",
    ),
    "customer": (59, f"customer_id first_name last_name company {ADDRESS} phone fax email support_rep_id"),
    "invoice": (412, f"invoice_id customer_id invoice_date billing_{ADDRESS.replace(' ', ' billing_')} total"),
    "invoice_line": (2240, "invoice_line_id invoice_id track_id unit_price quantity"),
}
COLUMNS = {table: columns.split() for table, (_, columns) in TABLES.items()}
# The table that a column identifies a row of.
TARGETS = {f"{table}_id": table for table in TABLES} | {"reports_to": "employee", "support_rep_id": "employee"}
TYPES = {
    **dict.fromkeys([*TARGETS, "milliseconds", "bytes", "quantity"], "integer"),
    **dict.fromkeys(["unit_price", "total"], "numeric(10, 2)"),
    **dict.fromkeys(["birth_date", "hire_date", "invoice_date"], "timestamp"),
}

# Each query's table, whose rows provide the argument, and its SQL. `orm_sql` expands and quotes the names.
QUERIES = {
    "track": ("track", "SELECT track.* FROM track WHERE track.track_id = {track_id} LIMIT 21"),
    "customer_by_email": ("customer", "SELECT customer.* FROM customer WHERE customer.email = {email} LIMIT 1"),
    "customer_by_upper_email": (
        "customer",
        "SELECT customer.* FROM customer WHERE UPPER(customer.email::text) = UPPER({email}) LIMIT 21",
    ),
    "track_with_album": (
        "track",
        """SELECT track.*, album.* FROM track INNER JOIN album ON (track.album_id = album.album_id)
        WHERE track.track_id = {track_id} LIMIT 21""",
    ),
    "track_with_details": (
        "track",
        """SELECT track.*, album.*, artist.*, genre.*, media_type.* FROM track
        LEFT OUTER JOIN album ON (track.album_id = album.album_id)
        LEFT OUTER JOIN artist ON (album.artist_id = artist.artist_id)
        LEFT OUTER JOIN genre ON (track.genre_id = genre.genre_id)
        INNER JOIN media_type ON (track.media_type_id = media_type.media_type_id)
        WHERE track.track_id = {track_id} LIMIT 21""",
    ),
    "album_tracks": (
        "album",
        """SELECT track.*, genre.* FROM track LEFT OUTER JOIN genre ON (track.genre_id = genre.genre_id)
        WHERE track.album_id = {album_id} ORDER BY track.track_id ASC""",
    ),
    "artist_albums_with_counts": (
        "artist",
        """SELECT album.*, COUNT(track.track_id) AS track_count FROM album
        LEFT OUTER JOIN track ON (album.album_id = track.album_id)
        WHERE album.artist_id = {artist_id} GROUP BY album.album_id ORDER BY album.title ASC, album.album_id ASC""",
    ),
    "invoice_lines": (
        "invoice",
        """SELECT invoice_line.*, track.* FROM invoice_line INNER JOIN track ON (invoice_line.track_id = track.track_id)
        WHERE invoice_line.invoice_id = {invoice_id} ORDER BY invoice_line.invoice_line_id ASC""",
    ),
    "customer_with_rep": (
        "customer",
        """SELECT customer.*, employee.*, employee_1.* FROM customer
        LEFT OUTER JOIN employee ON employee.employee_id = customer.support_rep_id
        LEFT OUTER JOIN employee AS employee_1 ON employee_1.employee_id = employee.reports_to
        WHERE customer.customer_id = {customer_id}""",
    ),
    "track_playlists": (
        "track",
        """SELECT playlist.* FROM playlist
        INNER JOIN playlist_track ON playlist.playlist_id = playlist_track.playlist_id
        WHERE playlist_track.track_id = {track_id} ORDER BY playlist.playlist_id ASC""",
    ),
    "latest_invoices": (
        "customer",
        """SELECT invoice.* FROM invoice WHERE invoice.customer_id = {customer_id}
        ORDER BY invoice.invoice_date DESC, invoice.invoice_id DESC LIMIT 5""",
    ),
    "sold_album_tracks": (
        "album",
        """SELECT track.* FROM track WHERE track.album_id = {album_id}
        AND (EXISTS (SELECT 1 FROM invoice_line WHERE track.track_id = invoice_line.track_id))
        ORDER BY track.track_id ASC""",
    ),
}
ARGUMENTS = {name: re.findall(r"{(\w+)}", sql)[0] for name, (_, sql) in QUERIES.items()}

Row = dict[str, int | str | None]


def orm_sql(sql: str) -> str:
    """Lists the columns of each `table.*` with SQLAlchemy's labels, and quotes all names."""

    def expand(match: re.Match[str]) -> str:
        alias = match[1]
        return ", ".join(f"{alias}.{column} AS {alias}_{column}" for column in COLUMNS[alias.removesuffix("_1")])

    return re.sub(r"(?<![{:])\b[a-z]\w*", r'"\g<0>"', re.sub(r"(\w+)\.\*", expand, " ".join(sql.split())))


def literal(value: int | str | None) -> str:
    return "NULL" if value is None else repr(value)


def key_columns(table: str) -> list[str]:
    return COLUMNS[table] if table == "playlist_track" else COLUMNS[table][:1]


class Shop:
    """Keeps the same rows in a database for each replica identity. They are mirrored here, the most popular first."""

    def __init__(self, ports: dict[str, int]) -> None:
        self.databases = {identity: Postgres(port) for identity, port in ports.items()}
        self.rng = random.Random(1)
        self.ids = {table: itertools.count(1) for table in TABLES}
        self.rows: dict[str, list[Row]] = {table: [] for table in TABLES}
        self.writes: dict[str, Counter[str]] = {table: Counter() for table in TABLES}
        for table in TABLES:
            self.create(table)
        self.execute("CREATE UNIQUE INDEX ON customer (email); ANALYZE")
        self.execute(f"CREATE PUBLICATION {ORIGIN} FOR TABLE {', '.join(TABLES)}")
        for name, (_, sql) in QUERIES.items():
            query = re.sub(r"{\w+}", "$1", orm_sql(sql))
            self.execute(f"PREPARE {name} AS SELECT coalesce(json_agg(result), '[]') FROM ({query}) result")

    def execute(self, sql: str) -> None:
        for database in self.databases.values():
            database.execute(sql)

    def create(self, table: str) -> None:
        columns = ", ".join(f"{column} {TYPES.get(column, 'varchar(200)')}" for column in COLUMNS[table])
        self.execute(f"CREATE TABLE {table} ({columns}, PRIMARY KEY ({', '.join(key_columns(table))}))")
        rows = self.rows[table]
        conditions = set()
        while len(rows) < TABLES[table][0]:
            row = self.new_row(table)
            if (condition := self.condition(table, row)) not in conditions:
                conditions.add(condition)
                rows.append(row)
        self.insert(table, rows)
        self.rng.shuffle(rows)
        self.databases["full"].execute(f"ALTER TABLE {table} REPLICA IDENTITY FULL")
        for column in COLUMNS[table]:
            if column in TARGETS and column != f"{table}_id":
                self.execute(f"ALTER TABLE {table} ADD FOREIGN KEY ({column}) REFERENCES {TARGETS[column]}")
                self.execute(f"CREATE INDEX ON {table} ({column})")

    def new_value(self, column: str) -> int | str | None:
        if target := TARGETS.get(column):
            return self.rng.choice(self.rows[target])[f"{target}_id"] if self.rows[target] else None
        number = self.rng.randrange(10**9)
        match TYPES.get(column):
            case "integer":
                return number
            case "timestamp":
                return str(date(2020, 1, 1) + timedelta(days=number % 2000))
            case "numeric(10, 2)":
                return f"{number % 10000 / 100:.2f}"
        return f"user{number}@example.com" if column == "email" else f"{column} {number}"

    def new_row(self, table: str) -> Row:
        own_id = f"{table}_id"
        return {name: next(self.ids[table]) if name == own_id else self.new_value(name) for name in COLUMNS[table]}

    def condition(self, table: str, row: Row) -> str:
        return " AND ".join(f"{column} = {row[column]}" for column in key_columns(table))

    def insert(self, table: str, rows: list[Row]) -> None:
        values = ", ".join(f"({', '.join(map(literal, row.values()))})" for row in rows)
        self.execute(f"INSERT INTO {table} VALUES {values}")

    def try_write(self, table: str, kind: str) -> bool:
        """Returns whether a row has changed."""
        rows = self.rows[table]
        index = self.rng.randrange(len(rows))
        condition = self.condition(table, rows[index])
        try:
            if kind == "insert":
                row = self.new_row(table)
                self.insert(table, [row])
                rows.append(row)
            elif kind == "delete":
                self.execute(f"DELETE FROM {table} WHERE {condition}")
                del rows[index]
            else:
                column = self.rng.choice([column for column in COLUMNS[table] if column != f"{table}_id"])
                if (value := self.new_value(column)) == rows[index][column]:
                    return False
                self.execute(f"UPDATE {table} SET {column} = {literal(value)} WHERE {condition}")
                rows[index][column] = value
        except ReplyError as error:
            # The SQLSTATEs of a violated foreign key and of a duplicate key.
            if not re.search(r"\bC2350[35]\b", str(error)):
                raise
            return False
        return True

    def write(self) -> None:
        """Changes one row. If a constraint refuses that, the same table gets another write."""
        [table] = self.rng.choices(list(TABLES), [max(size, WRITE_WEIGHT_MIN) for size, _ in TABLES.values()])
        # ORMs add and remove the links of a many-to-many relation, but do not update them.
        weights = [0 if table == "playlist_track" else 8, 1, 1]
        while True:
            [kind] = self.rng.choices(["update", "insert", "delete"], weights)
            if self.try_write(table, kind):
                self.writes[table][kind] += 1
                return

    def read(self) -> tuple[str, str, object]:
        """Chooses a query and a row, more often a popular one. Returns the query, the key and its right value."""
        name = self.rng.choice(list(QUERIES))
        rows = self.rows[QUERIES[name][0]]
        argument = rows[int((len(rows) + 1) ** self.rng.random()) - 1][ARGUMENTS[name]]
        [result] = self.databases["default"].execute(f"EXECUTE {name}({literal(argument)})")
        return name, f"{name}:{argument}", json.loads(result)


class Models:
    """The oracle and the cache with a TTL."""

    def __init__(self) -> None:
        self.last_values: dict[str, object] = {}
        # Each key's value, and the step at which it expires.
        self.ttl_entries: dict[str, tuple[object, int]] = {}

    def read(self, key: str, value: object, step: int) -> dict[str, int]:
        """Returns what to add to the counters, given the key's right value."""
        is_new = key not in self.last_values
        is_oracle_hit = self.last_values.get(key) == value
        self.last_values[key] = value
        cached, expiry = self.ttl_entries.get(key, (None, 0))
        is_ttl_hit = step < expiry
        if not is_ttl_hit:
            self.ttl_entries[key] = (value, step + TTL_SECONDS * WRITES_PER_SECOND)
        return {
            "reads": 1,
            "keys": int(is_new),
            "oracle_hits": int(is_oracle_hit),
            "ttl_hits": int(is_ttl_hit),
            "ttl_stale": int(is_ttl_hit and cached != value),
        }


def origin_counters(node: Server) -> dict[str, int]:
    line = node.info("origins")[f"larder_origin_{ORIGIN}"]
    return {field: int(value) for field, value in re.findall(r"(\w+)=(\d+)", line)}


@contextlib.contextmanager
def run_node(larder: Path, port: int, captures: bool) -> Iterator[Server]:
    text = origin(ORIGIN, port, ORIGIN if captures else None)
    for name, (_, sql) in QUERIES.items():
        placeholder = ARGUMENTS[name] + (":int" if ARGUMENTS[name] in TARGETS else "")
        text += rule(f"{name}:{{{placeholder}}}", ORIGIN, orm_sql(sql), "as = 'rows'\nttl = '1h'\nnegative-ttl = '1h'")
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(Children()).folder / "origins.toml"
        file.write_text(text)
        node = Server(stack, [str(larder), "--workers", "1", "--origins", str(file)], core=None)
        if captures:
            wait_until("the node captures", lambda: origin_counters(node)["capturing"])
            wait_until("CACHE.SYNC succeeds", lambda: node.call("CACHE.SYNC", ORIGIN))
        yield node


def measure_memory(larder: Path, port: int, keys: list[str], captures: bool) -> tuple[float, dict[str, int]]:
    """Loads the keys into a new node. Returns its growth in bytes per key, and each key's number of tags."""
    # One key of each query is loaded beforehand, which opens the connection and prepares the statements.
    first_keys = {key.partition(":")[0]: key for key in keys}.values()
    with run_node(larder, port, captures) as node:
        for key in first_keys:
            node.call("GET", key)
        before = node.used_bytes()
        for key in keys:
            node.call("GET", key)
        growth = node.used_bytes() - before
        if (cached := node.call("DBSIZE")) != len(keys):
            raise BenchmarkError(f"only {cached} of {len(keys)} keys are cached")
        return growth / (len(keys) - len(first_keys)), {key: len(node.call("CACHE.TAGS", key)) for key in keys}


def run_workload(shop: Shop, nodes: dict[str, Server], reads: int) -> tuple[dict[str, Counter[str]], list[str]]:
    """Returns the counters of each query, and all keys that were read."""

    def call_nodes(*words: str) -> dict[str, Any]:
        for node in nodes.values():
            node.send([words])
        return {identity: node.receive() for identity, node in nodes.items()}

    queries: dict[str, Counter[str]] = {name: Counter() for name in QUERIES}
    models = Models()
    for number in range(reads):
        if number % 10_000 == 0:
            progress(f"{number:,} of {reads:,} reads")
        if number % READS_PER_WRITE == 0:
            shop.write()
            call_nodes("CACHE.SYNC", ORIGIN)
        name, key, value = shop.read()
        queries[name].update(models.read(key, value, number // READS_PER_WRITE))
        for identity, reply in call_nodes("GET", key).items():
            queries[name][f"{identity}_stale"] += json.loads(reply) != value
    for name, counts in queries.items():
        for identity, (_, stats) in call_nodes("CACHE.STATS", f"{name}:").items():
            counts[f"{identity}_hits"] = counts["reads"] - stats[stats.index("origin_loads") + 1]
    return queries, list(models.last_values)


def measure(larder: Path, reads: int) -> Figures:
    with contextlib.ExitStack() as stack:
        ports = {identity: start_postgres(stack.enter_context(Children())) for identity in IDENTITIES}
        shop = Shop(ports)
        nodes = {identity: stack.enter_context(run_node(larder, ports[identity], captures=True)) for identity in ports}
        queries, keys = run_workload(shop, nodes, reads)
        origins = {identity: origin_counters(node) for identity, node in nodes.items()}
        progress("measuring memory")
        plain_bytes, _ = measure_memory(larder, ports["default"], keys, captures=False)
        results: Figures = {"writes": shop.writes, "plain_bytes_per_key": round(plain_bytes), "queries": queries}
        for identity, port in ports.items():
            capture_bytes, tags = measure_memory(larder, port, keys, captures=True)
            results[identity] = {field: origins[identity][field] for field in TOTALS if field in origins[identity]}
            results[identity]["dependency_bytes_per_key"] = round(capture_bytes - plain_bytes)
            for key, count in tags.items():
                queries[key.partition(":")[0]][f"{identity}_tags"] += count
    total = {field: sum(counts[field] for counts in queries.values()) for field in queries["track"]}
    for identity in IDENTITIES:
        results[identity]["stale_reads"] = total[f"{identity}_stale"]
    return results | {"total": total}


def print_tables(results: Figures) -> None:
    total = results["total"]
    print(
        f"| {total['reads']:,} reads, 5 % writes | Oracle | Capture, default identity | Capture, `FULL` "
        f"| TTL of {TTL_SECONDS} s | Stale reads with the TTL | Tags per key, default / `FULL` |\n|---|{'---:|' * 6}"
    )
    for title, counts in [*((f"`{name}`", counts) for name, counts in results["queries"].items()), ("Total", total)]:
        hits = [f"{100 * counts[f'{name}_hits'] / counts['reads']:.1f} %" for name in ["oracle", *IDENTITIES, "ttl"]]
        tags = " / ".join(f"{counts[f'{identity}_tags'] / counts['keys']:.1f}" for identity in IDENTITIES)
        print(f"| {title}", *hits, f"{counts['ttl_stale']:,}", f"{tags} |", sep=" | ")
    print("\n| Capture | Default identity | `FULL` |\n|---|---:|---:|")
    for field, title in TOTALS.items():
        if field in results["default"]:
            print(f"| {title} | {results['default'][field]:,} | {results['full'][field]:,} |")
    print(f"\nWithout capture, each of the {total['keys']:,} keys takes {results['plain_bytes_per_key']:,} bytes.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=lambda text: Path(shutil.which(text) or text).absolute())
    parser.add_argument("--reads", type=int, default=114_000, help="should be above the TTL, which lasts 57,000 reads")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.reads < 1000:
        parser.error("--reads must be at least 1000")
    if not os.access(options.larder, os.X_OK):
        parser.error(f"{options.larder} is no program: build it with `cargo build --release`")
    try:
        results = measure(options.larder, options.reads)
    except ERRORS as error:
        sys.exit(f"error: {error}")
    if options.json:
        print(json.dumps(results))
    else:
        print_tables(results)
    if stale := sum(results[identity]["stale_reads"] for identity in IDENTITIES):
        sys.exit(f"error: capture has served {stale:,} stale values")


if __name__ == "__main__":
    main()
