"""A node must reach the same server, user, database and schema with a URL as the client that the URL was written for.

Usage: main.py SERVER CLIENTS_FOLDER. `tests/clients/run database-urls` installs the clients and runs this.
Prints a row for each URL of cases.py, and exits with 1 on a difference.
"""

import os
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from cases import CASES, UNKNOWN_OPTIONS, Case
from children import PATIENCE, Children, wait_for
from connection import Connection, ReplyError
from databases import postgres_program, start_mariadb, start_postgres
from larder_cluster import free_ports

HERE = Path(__file__).resolve().parent


def prepare(children: Children, dead_port: int) -> dict[str, str]:
    """Starts the databases and fills a home folder. Returns the values of the URLs' placeholders."""
    home = children.folder
    for name in list(os.environ):
        if name.startswith(("PG", "MYSQL_", "MARIADB_", "LARDER_")):
            del os.environ[name]
    os.environ["HOME"] = str(home)
    # A client that ignores a URL's address must not reach a database of the machine.
    os.environ |= {"PGHOST": "127.0.0.1", "PGPORT": str(dead_port)}
    os.environ |= {"MYSQL_UNIX_PORT": str(home / "no-socket"), "MYSQL_TCP_PORT": str(dead_port)}

    primary, standby, mariadb = free_ports(3)
    sockets = start_postgres(children, primary, standby)
    mariadb_socket = start_mariadb(children, mariadb)
    files = {
        "passfile": f"127.0.0.1:{primary}:shop:filed:pw3\n",
        ".pgpass": f"127.0.0.1:{primary}:home:home:pw4\n{sockets}:{primary}:shop:local:pw5\n",
        ".pg_service.conf": "[stock]\nuser=other\npassword=pw2\ndbname=stock\noptions=-c search_path=eu\n",
    }
    for name, text in files.items():
        (home / name).touch(0o600)
        (home / name).write_text(text)

    places = {"home": str(home)}
    for name, path in {"sockets": sockets, "socket": mariadb_socket}.items():
        places |= {name: str(path), f"{name}_encoded": quote(str(path), safe="")}
    for name, port in {"primary": primary, "standby": standby, "mariadb": mariadb, "dead": dead_port}.items():
        places |= {name: f"127.0.0.1:{port}", f"{name}_port": str(port)}
    return places


def execute(*command: object, text: str = "") -> subprocess.CompletedProcess[str]:
    words = [str(word) for word in command]
    return subprocess.run(words, input=text, text=True, capture_output=True, timeout=2 * PATIENCE, check=False)


def ask_psql(url: str, query: str) -> str:
    done = execute(postgres_program("psql"), "-XAtw", "-c", query, url)
    return done.stdout.strip() if done.returncode == 0 else "ERROR " + " ".join(done.stderr.split())


def ask_client(client: str, work: Path, questions: list[tuple[str, str]]) -> list[str]:
    """Returns the client's answer to each URL and query."""
    if client == "psql":
        return [ask_psql(url, query) for url, query in questions]
    classpath = (work / "classpath").read_text()
    commands: dict[str, list[object]] = {
        "JDBC": ["java", f"-Duser.home={Path.home()}", "-cp", classpath, HERE / "Client.java"],
        "Prisma": ["env", f"NODE_PATH={work}/node_modules", "node", HERE / "prisma.cjs"],
        "Rails": ["ruby", HERE / "rails.rb"],
        "Django": [work / "venv/bin/python", HERE / "django_client.py"],
    }
    done = execute(*commands[client], text="".join(f"{url}\t{query}\n" for url, query in questions))
    answers = done.stdout.splitlines()
    assert done.returncode == 0 and len(answers) == len(questions), f"{client} failed: {done.stdout}{done.stderr}"
    return answers


def write_origins(folder: Path, url: str, query: str) -> Path:
    (folder / "url").write_text(url)
    path = folder / "origins.toml"
    path.write_text(
        '[origin.db]\nurl-file = "url"\ntimeout = "20s"\nretries = 0\n'
        f'[[rule]]\npattern = "who:{{id:int}}"\norigin = "db"\nquery = "{with_placeholder(query)}"\n'
    )
    return path


def with_placeholder(query: str) -> str:
    return f"SELECT * FROM ({query}) AS identity WHERE {{id}} = 1"


def ask_node(server: Path, url: str, query: str) -> str:
    """Starts a node for this URL alone, since an invalid URL prevents the start."""
    (port,) = free_ports(1)
    with Children() as children:
        origins = write_origins(children.folder, url, query)
        node = children.start("node", server, "--port", port, "--bind", "127.0.0.1", "--save", "", "--origins", origins)
        log = children.folder / "node.log"

        def answer() -> str:
            if node.poll() is not None:
                return "ERROR no start: " + log.read_text().strip().rpartition("\n")[2].replace(str(origins), "")
            with closing(Connection(port)) as connection:
                try:
                    return connection.call("GET", "who:1") or "no row"
                except ReplyError as error:
                    return "" if str(error).startswith("LOADING") else f"ERROR {error}"

        return str(wait_for("the node answers", answer, tolerated=(ConnectionError,)))


def verdict(case: Case, expected: str, actual: str) -> str:
    if expected.startswith("ERROR") != case.fails or expected == "no row":
        return "CLIENT FAULT"
    is_same = actual.startswith("ERROR") if case.fails else actual == expected
    return "ok" if is_same else "DIFFERS"


def print_row(*cells: str) -> None:
    print("|", " | ".join(cell.replace("|", "\\|") for cell in cells), "|", flush=True)


def compare(server: Path, work: Path, places: dict[str, str]) -> list[str]:
    """Prints a row for each case, and returns the verdicts."""
    verdicts = []
    for client, cases in CASES.items():
        questions = [(case.url.format_map(places), case.query) for case in cases]
        for case, (url, query), expected in zip(cases, questions, ask_client(client, work, questions), strict=True):
            label = f"{case.url} {query.partition(' WHERE ')[2]}".strip()
            if case.node_scheme:
                url = case.node_scheme + url[url.index("://") :]
                label += f" as {case.node_scheme}://"
            actual = ask_node(server, url, query)
            verdicts.append(verdict(case, expected, actual))
            print_row(verdicts[-1], client, label, expected[:200], actual[:200])
    return verdicts


def check_refusals(server: Path, folder: Path, places: dict[str, str]) -> list[str]:
    verdicts = []
    for url, option in UNKNOWN_OPTIONS:
        done = execute(server, "origins", "check", write_origins(folder, url.format_map(places), Case(url).query))
        message = " ".join((done.stdout + done.stderr).split())
        verdicts.append("ok" if done.returncode == 1 and option in message else "DIFFERS")
        print_row(verdicts[-1], "origins check", url, f"refuses {option}", message[:200])
    return verdicts


def main() -> None:
    server, work = (Path(argument).resolve() for argument in sys.argv[1:])
    with Children() as children, socket.socket() as dead:
        # A bound port without a listener refuses connections, and no other process can take it.
        dead.bind(("127.0.0.1", 0))
        places = prepare(children, dead.getsockname()[1])
        print_row("Result", "Client", "URL", "The client reaches", "The node reaches")
        print_row(*["---"] * 5)
        verdicts = compare(server, work, places) + check_refusals(server, children.folder, places)
    passed = verdicts.count("ok")
    print(f"{passed} passed, {len(verdicts) - passed} failed")
    sys.exit(passed < len(verdicts))


if __name__ == "__main__":
    main()
