#!/usr/bin/env python3
"""Capture in front of an issue tracker: the hit ratio beside an oracle, and the blocks that the database touches.

benches/capture_tracker.py target/release/larder [--reads N] [--integers] [--list-indexes] [--json]

It needs Linux and PostgreSQL's initdb, postgres and pg_stat_statements, and takes a few minutes. The exit status is
1 if capture serves a stale value or misses a goal. benches/README.md explains each figure and the goals.
"""

import argparse
import bisect
import contextlib
import functools
import itertools
import json
import os
import random
import re
import shlex
import shutil
import signal
import subprocess
import sys
import uuid
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TypeVar

from capture import (
    NOBODY,
    READS_PER_WRITE,
    Figures,
    Postgres,
    origin,
    rule,
    start_postgres,
)
from capture_orm import Row, literal
from servers import ERRORS, WAIT_SECONDS, BenchmarkError, Server, progress, wait_until

# isort: split
from children import Children

ORIGIN = "tracker"
# Each has its own database and node. The second database gets the statements that `larder origins check` prints.
SETUPS = {"default": "Capture, default identity", "remedied": "Capture, after the remedies"}
# The goals: the distance from the oracle in percentage points, and the share of the blocks without a cache.
POINTS_MAX = 5
BLOCK_SHARE_MAX = 0.5

ORGANIZATIONS, PROJECTS, USERS, ISSUES, COMMENTS = 10, 80, 500, 10_000, 30_000
PROJECT_ISSUES_MIN = 100
START = datetime(2024, 1, 1, tzinfo=UTC)
YEAR_SECONDS = 365 * 86400
# Exponents of Zipf distributions. Issues are ranked within their project, the newest first.
PROJECT_SKEW = 2.0
# Within a project, writes are spread over more issues and users than reads.
READ_SKEW, WRITE_SKEW = 2.5, 0.5
STATUSES = ["open", "open", "started", "closed", "closed"]

TIMES = "created_at updated_at deleted_at"
# Parents come before their children.
COLUMNS = {
    "organization": ["id", "name", "slug", "created_at"],
    "user": f"id organization_id email name last_login {TIMES}".split(),
    "project": f"id organization_id name slug {TIMES}".split(),
    "issue": f"id organization_id project_id title description status reporter_id assignee_id {TIMES}".split(),
    "comment": f"id organization_id issue_id author_id body {TIMES}".split(),
}
# The table that a foreign key refers to.
TARGETS = {f"{table}_id": table for table in COLUMNS} | dict.fromkeys(
    ["reporter_id", "assignee_id", "author_id"], "user"
)
TYPES = {
    **dict.fromkeys(["description", "body"], "text"),
    **dict.fromkeys(["last_login", *TIMES.split()], "timestamptz"),
}
NULLABLE = ["assignee_id", "last_login", "deleted_at"]
UNIQUE_INDEXES = [
    "tracker_organization (slug)",
    "tracker_project (organization_id, slug)",
    "tracker_user (email) WHERE deleted_at IS NULL",
]
LIST_INDEXES = [
    "tracker_issue (project_id, created_at DESC, id DESC)",
    "tracker_issue (project_id, status)",
    "tracker_issue (assignee_id, updated_at DESC, id DESC)",
    "tracker_comment (author_id, created_at DESC, id DESC)",
    "tracker_comment (issue_id, created_at, id)",
]

ISSUE_WITH_PEOPLE = """SELECT issue.*, project.*, user.*, T4.* FROM issue
    INNER JOIN project ON (issue.project_id = project.id) INNER JOIN user ON (issue.reporter_id = user.id)
    LEFT OUTER JOIN user T4 ON (issue.assignee_id = T4.id)"""
OF_PROJECT = "WHERE (issue.deleted_at IS NULL AND issue.project_id = {project})"
NEWEST_FIRST = "ORDER BY issue.created_at DESC, issue.id DESC"
# `django_sql` expands and quotes the names. A key has the query's placeholders, in the order of their first use.
QUERIES = {
    "issue": f"{ISSUE_WITH_PEOPLE} WHERE (issue.deleted_at IS NULL AND issue.id = {{issue}}) LIMIT 21",
    "issue_in_tenant": ISSUE_WITH_PEOPLE
    + """ WHERE (issue.deleted_at IS NULL AND issue.organization_id = {tenant} AND project.organization_id = {tenant}
        AND user.organization_id = {tenant} AND (T4.organization_id = {tenant} OR issue.assignee_id IS NULL)
        AND issue.id = {issue}) LIMIT 21""",
    "latest_issues": f"SELECT issue.* FROM issue {OF_PROJECT} {NEWEST_FIRST} LIMIT 10",
    "latest_issues_with_counts": f"""SELECT issue.*,
        COUNT(comment.id) FILTER (WHERE comment.deleted_at IS NULL) AS comment_count
        FROM issue LEFT OUTER JOIN comment ON (issue.id = comment.issue_id)
        {OF_PROJECT} GROUP BY issue.id {NEWEST_FIRST} LIMIT 10""",
    "second_page": f"SELECT issue.* FROM issue {OF_PROJECT} {NEWEST_FIRST} LIMIT 10 OFFSET 10",
    "open_count": """SELECT COUNT(*) AS __count FROM issue
        WHERE (issue.deleted_at IS NULL AND issue.project_id = {project} AND issue.status = 'open')""",
    "user_comments": """SELECT comment.*, issue.* FROM comment INNER JOIN issue ON (comment.issue_id = issue.id)
        WHERE (comment.deleted_at IS NULL AND comment.author_id = {user})
        ORDER BY comment.created_at DESC, comment.id DESC LIMIT 5""",
    "user_by_email": "SELECT user.* FROM user WHERE (user.deleted_at IS NULL AND user.email = {email}) LIMIT 21",
    "issue_comments": """SELECT comment.*, user.* FROM comment INNER JOIN user ON (comment.author_id = user.id)
        WHERE (comment.deleted_at IS NULL AND comment.issue_id = {issue})
        ORDER BY comment.created_at ASC, comment.id ASC""",
    "assigned_issues": """SELECT issue.*, project.* FROM issue INNER JOIN project ON (issue.project_id = project.id)
        WHERE (issue.deleted_at IS NULL AND issue.assignee_id = {user} AND NOT (issue.status = 'closed'))
        ORDER BY issue.updated_at DESC, issue.id DESC LIMIT 10""",
    "tenant_projects": """SELECT project.* FROM project
        WHERE (project.deleted_at IS NULL AND project.organization_id = {tenant})
        ORDER BY project.name ASC, project.id ASC""",
}
PLACEHOLDERS = {name: list(dict.fromkeys(re.findall(r"{(\w+)}", sql))) for name, sql in QUERIES.items()}
# The percentage of each kind of write.
WRITES = {
    "new_comment": 30,
    "new_issue": 10,
    "status": 13,
    "assignee": 7,
    "title": 4,
    "description": 6,
    "edit_comment": 6,
    "soft_delete_comment": 2,
    "soft_delete_issue": 2,
    "delete_comment": 1,
    "delete_issue": 1,
    "move_issue": 2,
    "login": 14,
    "rename_user": 1,
    "rename_project": 1,
}
BLOCK_KINDS = {"queries": "Queries", "read_sets": "Read sets", "catalog": "Catalog and polling", "total": "Total"}

Item = TypeVar("Item")


def django_sql(sql: str) -> str:
    """Lists the columns of each `table.*`, gives tables the application's prefix, and quotes all names."""

    def expand(match: re.Match[str]) -> str:
        alias = match[1]
        table = "user" if alias == "T4" else alias
        return ", ".join(f"{alias}.{name}" for name in COLUMNS[table])

    def quote(match: re.Match[str]) -> str:
        return f'"tracker_{match[0]}"' if match[0] in COLUMNS else f'"{match[0]}"'

    return re.sub(r"(?<![{'])\b[a-z_]\w*", quote, re.sub(r"(\w+)\.\*", expand, " ".join(sql.split())))


@functools.cache
def zipf_weights(count: int, skew: float) -> list[float]:
    """The cumulative weights of the ranks."""
    return list(itertools.accumulate(rank**-skew for rank in range(1, count + 1)))


def insert_sql(table: str, rows: Sequence[Row]) -> str:
    values = ", ".join(f"({', '.join(literal(row.get(column)) for column in COLUMNS[table])})" for row in rows)
    return f"INSERT INTO tracker_{table} VALUES {values}"


@dataclass
class Issue:
    id: int | str
    created_second: int
    comment_ids: list[int | str] = field(default_factory=list)
    is_deleted: bool = False


@dataclass
class Project:
    id: int | str
    tenant: int | str
    # The tenant's users, the most active first.
    users: list[Row]
    # The newest first. Deleted issues stay, since links to them are still followed.
    issues: list[Issue] = field(default_factory=list)


class Tracker:
    """Generates the rows, reads and writes from a seed. It knows of the rows only what it needs to choose among them."""

    def __init__(self, has_integers: bool) -> None:
        self.has_integers = has_integers
        self.rng = random.Random(1)
        self.ids = {table: itertools.count(1) for table in COLUMNS}
        # The simulated clock, in seconds since `START`.
        self.second = 0
        # The most popular first.
        self.projects: list[Project] = []
        self.writes: Counter[str] = Counter()

    def choose(self, items: Sequence[Item], skew: float) -> Item:
        return self.rng.choices(items, cum_weights=zipf_weights(len(items), skew))[0]

    def now(self) -> str:
        return str(START + timedelta(seconds=self.second))

    def text(self, words: int) -> str:
        return " ".join(f"w{self.rng.getrandbits(16):x}" for _ in range(words))

    def new_id(self, table: str) -> int | str:
        return next(self.ids[table]) if self.has_integers else str(uuid.UUID(int=self.rng.getrandbits(128), version=4))

    def new_row(self, id: int | str, tenant: int | str, **values: int | str | None) -> Row:
        return {"id": id, "organization_id": tenant, "created_at": self.now(), "updated_at": self.now(), **values}

    def new_issue(self, project: Project, reporter: Row, status: str) -> Row:
        issue = Issue(self.new_id("issue"), self.second)
        project.issues.insert(0, issue)
        return self.new_row(
            issue.id,
            project.tenant,
            project_id=project.id,
            title=self.text(6),
            description=self.text(30),
            status=status,
            reporter_id=reporter["id"],
            assignee_id=self.rng.choice(project.users)["id"] if self.rng.random() < 0.8 else None,
        )

    def new_comment(self, project: Project, issue: Issue, author: Row) -> Row:
        id = self.new_id("comment")
        issue.comment_ids.append(id)
        return self.new_row(id, project.tenant, issue_id=issue.id, author_id=author["id"], body=self.text(20))

    def first_rows(self) -> dict[str, list[Row]]:
        """A year's rows in the order of their creation, so that those of a project are scattered over the table."""
        rows: dict[str, list[Row]] = {table: [] for table in COLUMNS}
        for number in range(ORGANIZATIONS):
            tenant = self.new_id("organization")
            rows["organization"].append(self.new_row(tenant, tenant, name=self.text(2), slug=f"tenant{number}"))
            users = [
                self.new_row(self.new_id("user"), tenant, email=f"user{n}@tenant{number}.example", name=self.text(2))
                for n in range(USERS // ORGANIZATIONS)
            ]
            rows["user"] += users
            for n in range(PROJECTS // ORGANIZATIONS):
                project = Project(self.new_id("project"), tenant, users)
                self.projects.append(project)
                rows["project"].append(self.new_row(project.id, tenant, name=self.text(2), slug=f"project{n}"))
        self.rng.shuffle(self.projects)
        owners = self.projects * PROJECT_ISSUES_MIN
        owners += [self.choose(self.projects, 0.5) for _ in range(ISSUES - len(owners))]
        self.rng.shuffle(owners)
        for number, project in enumerate(owners):
            self.second = number * YEAR_SECONDS // ISSUES
            rows["issue"].append(self.new_issue(project, self.rng.choice(project.users), self.rng.choice(STATUSES)))
            for _ in range(COMMENTS // ISSUES):
                self.second += 60
                discussed = owners[self.rng.randint(0, number)]
                issue = self.choose(discussed.issues, 1)
                rows["comment"].append(self.new_comment(discussed, issue, self.rng.choice(discussed.users)))
        for row in self.rng.sample(rows["comment"], COMMENTS // 50):
            row["deleted_at"] = self.now()
        issues = [issue for project in self.projects for issue in reversed(project.issues)]
        issue_rows = {row["id"]: row for row in rows["issue"]}
        for issue in self.rng.sample(issues, ISSUES // 50):
            issue.is_deleted = True
            issue_rows[issue.id]["deleted_at"] = self.now()
        return rows

    def setup_sql(self, has_list_indexes: bool) -> str:
        key_type = "bigint" if self.has_integers else "uuid"
        types = TYPES | dict.fromkeys(["id", *TARGETS], key_type)
        statements = []
        for table, rows in self.first_rows().items():
            columns = [
                f"{name} {types.get(name, 'varchar(200)')} {'NULL' if name in NULLABLE else 'NOT NULL'}"
                for name in COLUMNS[table]
            ]
            statements.append(f"CREATE TABLE tracker_{table} ({', '.join(columns)}, PRIMARY KEY (id))")
            statements.append(insert_sql(table, rows))
            for name in COLUMNS[table]:
                if name in TARGETS:
                    target = f"tracker_{TARGETS[name]} DEFERRABLE INITIALLY DEFERRED"
                    statements.append(f"ALTER TABLE tracker_{table} ADD FOREIGN KEY ({name}) REFERENCES {target}")
                    statements.append(f"CREATE INDEX ON tracker_{table} ({name})")
        statements += [f"CREATE UNIQUE INDEX ON {index}" for index in UNIQUE_INDEXES]
        if has_list_indexes:
            statements += [f"CREATE INDEX ON {index}" for index in LIST_INDEXES]
        statements.append(f"CREATE PUBLICATION {ORIGIN} FOR TABLE {', '.join(f'tracker_{name}' for name in COLUMNS)}")
        return "; ".join(statements)

    def update_sql(self, table: str, id: int | str | None, column: str, value: int | str | None) -> str:
        changes = f"{column} = {literal(value)}, updated_at = {literal(self.now())}"
        return f"UPDATE tracker_{table} SET {changes} WHERE id = {literal(id)}"

    def write_sql(self) -> str:
        """Chooses the next write, which is one transaction."""
        self.second += 60
        [kind] = self.rng.choices(list(WRITES), list(WRITES.values()))
        self.writes[kind] += 1
        needs_comment = kind in ("edit_comment", "soft_delete_comment", "delete_comment")
        while True:
            project = self.choose(self.projects, PROJECT_SKEW)
            issue = self.choose(project.issues, WRITE_SKEW)
            if not issue.is_deleted and (issue.comment_ids or not needs_comment):
                break
        user = self.choose(project.users, WRITE_SKEW)
        match kind:
            case "new_issue":
                return insert_sql("issue", [self.new_issue(project, user, "open")])
            case "new_comment":
                return insert_sql("comment", [self.new_comment(project, issue, user)])
            case "status":
                return self.update_sql("issue", issue.id, "status", self.rng.choice(STATUSES))
            case "assignee":
                return self.update_sql("issue", issue.id, "assignee_id", self.rng.choice(project.users)["id"])
            case "title" | "description":
                return self.update_sql("issue", issue.id, kind, self.text(6 if kind == "title" else 30))
            case "edit_comment":
                return self.update_sql("comment", issue.comment_ids[-1], "body", self.text(20))
            case "soft_delete_comment":
                return self.update_sql("comment", issue.comment_ids.pop(), "deleted_at", self.now())
            case "soft_delete_issue":
                issue.is_deleted = True
                return self.update_sql("issue", issue.id, "deleted_at", self.now())
            case "delete_comment":
                return f"DELETE FROM tracker_comment WHERE id = {literal(issue.comment_ids.pop())}"
            case "delete_issue":
                issue.is_deleted = True
                id = literal(issue.id)
                return f"DELETE FROM tracker_comment WHERE issue_id = {id}; DELETE FROM tracker_issue WHERE id = {id}"
            case "move_issue":
                siblings = [other for other in self.projects if other.tenant == project.tenant and other is not project]
                target = self.rng.choice(siblings)
                # A project keeps an issue to choose.
                if len(project.issues) > 1:
                    project.issues.remove(issue)
                    bisect.insort(target.issues, issue, key=lambda other: -other.created_second)
                return self.update_sql("issue", issue.id, "project_id", target.id)
            case "login":
                return f"UPDATE tracker_user SET last_login = {literal(self.now())} WHERE id = {literal(user['id'])}"
            case "rename_user":
                return self.update_sql("user", user["id"], "name", self.text(2))
            case _:
                return self.update_sql("project", project.id, "name", self.text(2))

    def read(self) -> tuple[str, str, str]:
        """Chooses the next read. Returns the query's name, the key, and the statement that selects its value."""
        name = self.rng.choice(list(QUERIES))
        project = self.choose(self.projects, PROJECT_SKEW)
        user = self.choose(project.users, READ_SKEW)
        values = {
            "tenant": project.tenant,
            "project": project.id,
            "issue": self.choose(project.issues, READ_SKEW).id,
            "user": user["id"],
            "email": user["email"],
        }
        arguments = [values[placeholder] for placeholder in PLACEHOLDERS[name]]
        key = ":".join([name, *map(str, arguments)])
        return name, key, f"EXECUTE {name}({', '.join(map(literal, arguments))})"


class Database(Postgres):
    """A PostgreSQL with pg_stat_statements. The node's role is `shop`, and this connection's is `application`."""

    def __init__(self, children: Children, setup_sql: str, has_integers: bool) -> None:
        self.port = start_postgres(children)
        # The extension can only be loaded at the start.
        command = shlex.split((children.folder / "data/postmaster.opts").read_text())
        command += ["-c", "shared_preload_libraries=pg_stat_statements"]
        children.stop("postgres")
        children.start("postgres", *command, end_signal=signal.SIGQUIT, user=NOBODY if os.getuid() == 0 else None)
        children.wait_for_line("postgres", "ready to accept connections")
        super().__init__(self.port)
        self.execute("CREATE EXTENSION pg_stat_statements; CREATE ROLE uncached SUPERUSER")
        self.execute("CREATE ROLE application SUPERUSER; SET ROLE application")
        self.execute(setup_sql)
        self.execute("VACUUM ANALYZE")
        self.origins_file = children.folder / "origins.toml"
        self.origins_file.write_text(origins_toml(self.port, has_integers))

    def connect_uncached(self) -> Postgres:
        """A connection with the role `uncached`, on which each query is prepared and returns its rows as JSON."""
        reader = Postgres(self.port)
        # Django sends its arguments as literals, so each of its queries gets its own plan.
        reader.execute("SET ROLE uncached; SET timezone = 'UTC'; SET plan_cache_mode = force_custom_plan")
        for name, sql in QUERIES.items():
            query = django_sql(sql).format(**{part: f"${at}" for at, part in enumerate(PLACEHOLDERS[name], 1)})
            reader.execute(f"PREPARE {name} AS SELECT coalesce(json_agg(result), '[]') FROM ({query}) result")
        return reader

    def blocks(self, role: str) -> dict[str, int]:
        """The shared blocks that a role's statements have hit or read, by `BLOCK_KINDS`."""
        rows = self.execute(
            "SELECT json_build_array(query, shared_blks_hit + shared_blks_read) "
            f"FROM pg_stat_statements WHERE userid = '{role}'::regrole"
        )
        # The view replaces constants, so a query is recognized by its text before the first table.
        starts = tuple(django_sql(sql).partition(" FROM ")[0] for sql in QUERIES.values())
        blocks = dict.fromkeys(BLOCK_KINDS, 0)
        for statement, count in map(json.loads, rows):
            load = re.search(r"PREPARE larder_load\S* AS (.*)", statement, re.DOTALL)
            if role == "uncached" or (load and load[1].startswith(starts)):
                blocks["queries"] += count
            else:
                blocks["read_sets" if load else "catalog"] += count
            blocks["total"] += count
        if not blocks["queries"]:
            raise BenchmarkError(f"pg_stat_statements shows none of the queries for the role {role}")
        return blocks


def origins_toml(port: int, has_integers: bool) -> str:
    text = origin(ORIGIN, port, ORIGIN)
    key_type = "int" if has_integers else "uuid"
    for name, sql in QUERIES.items():
        parts = ["{email}" if part == "email" else f"{{{part}:{key_type}}}" for part in PLACEHOLDERS[name]]
        # Two more quotes make a multi-line string of TOML, which may contain SQL's quotes.
        query = f"''{django_sql(sql)}''"
        text += rule(":".join([name, *parts]), ORIGIN, query, "as = 'rows'\nttl = '1h'\nnegative-ttl = '1h'")
    return text


def check_origins(larder: Path, file: Path) -> tuple[set[str], list[str]]:
    """Returns the queries for which `larder origins check` has advice, and the remedies that it prints."""
    command = [str(larder), "origins", "check", "--json", str(file)]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
    if ran.returncode != 0:
        raise BenchmarkError(f"larder origins check has failed: {ran.stdout}{ran.stderr}")
    advised = set()
    remedies = set()
    for check in json.loads(ran.stdout)["checks"]:
        for note in check["notes"]:
            remedies.update(re.findall(r"ALTER TABLE \S+ REPLICA IDENTITY FULL", note))
            if note.startswith("advice:") and (subject := re.match(r"rule (\w+):", check["subject"])):
                advised.add(subject[1])
    return advised, sorted(remedies)


def start_node(stack: contextlib.ExitStack, larder: Path, file: Path) -> Server:
    node = Server(stack, [str(larder), "--workers", "1", "--origins", str(file)], core=None)
    wait_until("the node captures", lambda: "capturing=1" in node.info("origins")[f"larder_origin_{ORIGIN}"])
    wait_until("CACHE.SYNC succeeds", lambda: node.call("CACHE.SYNC", ORIGIN))
    return node


@functools.lru_cache(maxsize=4096)
def is_same_result(cached: str, selected: str) -> bool:
    """Compares two JSON texts, whichever way they write UTC. Objects stay lists, since joined columns share names."""
    ours, theirs = (json.loads(text.replace('+00:00"', 'Z"'), object_pairs_hook=list) for text in (cached, selected))
    return bool(ours == theirs)


def run_workload(
    tracker: Tracker, databases: dict[str, Database], reader: Postgres, nodes: dict[str, Server], reads: int
) -> dict[str, Counter[str]]:
    """Returns the counters of each query. The reads between two writes are one pipeline."""
    queries: dict[str, Counter[str]] = {name: Counter() for name in QUERIES}
    last_values: dict[str, str] = {}
    for done in range(0, reads, READS_PER_WRITE):
        if done % 10_000 < READS_PER_WRITE:
            progress(f"{done:,} of {reads:,} reads")
        write = tracker.write_sql()
        for setup, node in nodes.items():
            databases[setup].execute(write)
            node.send([f"CACHE.SYNC {ORIGIN}"])
        names, keys, statements = zip(*(tracker.read() for _ in range(min(READS_PER_WRITE, reads - done))))
        reader.send("; ".join(statements))
        for node in nodes.values():
            node.receive()
            node.send([("GET", key) for key in keys])
        for name, key, value in zip(names, keys, reader.finish(), strict=True):
            queries[name].update(reads=1, oracle_hits=int(last_values.get(key) == value))
            last_values[key] = value
            for setup, node in nodes.items():
                queries[name][f"{setup}_stale"] += not is_same_result(node.receive() or "null", value)
    for name, counts in queries.items():
        for setup, node in nodes.items():
            _, stats = node.call("CACHE.STATS", f"{name}:")
            counts[f"{setup}_hits"] = counts["reads"] - stats[stats.index("origin_loads") + 1]
    return queries


def measure(options: argparse.Namespace) -> Figures:
    progress(f"creating {ISSUES:,} issues and {COMMENTS:,} comments")
    tracker = Tracker(options.integers)
    setup_sql = tracker.setup_sql(options.list_indexes)
    with contextlib.ExitStack() as stack:
        databases = {setup: Database(stack.enter_context(Children()), setup_sql, options.integers) for setup in SETUPS}
        advised, remedies = check_origins(options.larder, databases["default"].origins_file)
        for remedy in remedies:
            databases["remedied"].execute(remedy)
        reader = databases["default"].connect_uncached()
        nodes = {setup: start_node(stack, options.larder, databases[setup].origins_file) for setup in SETUPS}
        for database in databases.values():
            database.execute("SELECT pg_stat_statements_reset()")
        queries = run_workload(tracker, databases, reader, nodes, options.reads)
        blocks = {"uncached": databases["default"].blocks("uncached")}
        blocks |= {setup: database.blocks("shop") for setup, database in databases.items()}
    return {
        "writes": tracker.writes,
        "remedies": remedies,
        "queries": {name: {**counts, "has_advice": name in advised} for name, counts in queries.items()},
        "total": {figure: sum(counts[figure] for counts in queries.values()) for figure in queries["issue"]},
        "blocks": blocks,
    }


def hit_percent(counts: Figures, method: str) -> float:
    return float(100 * counts[f"{method}_hits"] / counts["reads"])


def missed_goals(results: Figures) -> list[str]:
    missed = []
    for setup, title in SETUPS.items():
        if stale := results["total"][f"{setup}_stale"]:
            missed.append(f"{title}: {stale:,} reads were stale")
    for name, counts in results["queries"].items():
        points = {setup: hit_percent(counts, "oracle") - hit_percent(counts, setup) for setup in SETUPS}
        if points["default"] <= POINTS_MAX:
            continue
        if not counts["has_advice"]:
            missed.append(f"{name} is {points['default']:.1f} points below the oracle, and the check has no advice")
        elif points["remedied"] > POINTS_MAX:
            missed.append(f"{name} is {points['remedied']:.1f} points below the oracle after the remedies")
    share = results["blocks"]["default"]["total"] / results["blocks"]["uncached"]["total"]
    if share > BLOCK_SHARE_MAX:
        missed.append(f"the database touches {share:.2f} times the blocks without a cache, above {BLOCK_SHARE_MAX}")
    return missed


def print_tables(results: Figures) -> None:
    total = results["total"]
    print(f"| {total['reads']:,} reads, 5 % writes | Oracle", *SETUPS.values(), "Advice | Stale reads |", sep=" | ")
    print("|---|---:|---:|---:|---|---:|")
    for title, counts in [*((f"`{name}`", counts) for name, counts in results["queries"].items()), ("Total", total)]:
        hits = [f"{hit_percent(counts, method):.1f} %" for method in ["oracle", *SETUPS]]
        advice = {True: "yes", False: "no", None: ""}[counts.get("has_advice")]
        print(f"| {title}", *hits, advice, f"{sum(counts[f'{setup}_stale'] for setup in SETUPS):,} |", sep=" | ")
    print("\n| Blocks touched", *BLOCK_KINDS.values(), f"Ratio |\n|---|{'---:|' * 5}", sep=" | ")
    for setup, title in ({"uncached": "No cache"} | SETUPS).items():
        blocks = results["blocks"][setup]
        ratio = blocks["total"] / results["blocks"]["uncached"]["total"]
        print(f"| {title}", *(f"{blocks[kind]:,}" for kind in BLOCK_KINDS), f"{ratio:.2f} |", sep=" | ")
    print(f"\nRemedies: {', '.join(f'`{remedy}`' for remedy in results['remedies']) or 'none'}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=lambda text: Path(shutil.which(text) or text).absolute())
    parser.add_argument("--reads", type=int, default=32_000, help="in a short run, first reads of keys dominate")
    parser.add_argument("--integers", action="store_true", help="use bigint keys instead of UUIDs")
    parser.add_argument("--list-indexes", action="store_true", help="add composite indexes for the lists")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not 1000 <= options.reads <= 1_000_000:
        parser.error("--reads must be from 1000 to 1000000")
    if not os.access(options.larder, os.X_OK):
        parser.error(f"{options.larder} is no program: build it with `cargo build --release`")
    try:
        results = measure(options)
    except ERRORS as error:
        sys.exit(f"error: {error}")
    missed = missed_goals(results)
    if options.json:
        print(json.dumps(results | {"missed_goals": missed}))
    else:
        print_tables(results)
    if missed:
        sys.exit("\n".join(f"error: {goal}" for goal in missed))


if __name__ == "__main__":
    main()
