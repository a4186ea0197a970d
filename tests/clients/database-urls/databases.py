"""The servers that the URLs lead to. Each schema has a view `whoami`, or in MariaDB a table `place`, that names it."""

import base64
import hashlib
import hmac
import os
import pwd
import signal
import subprocess
from pathlib import Path

from children import Children

PASSWORDS = {"app": "pw", "other": "pw2", "hash": "a#b", "question": "a?b", "plus": "a+b", "space": "a b"}
# These roles have their passwords only in files.
FILE_PASSWORDS = {"filed": "pw3", "home": "pw4", "local": "pw5"}
SCHEMAS = ["public", "eu", "EU", "my schema"]


def run(*command: object, script: str = "", user: int | None = None) -> None:
    words = [str(word) for word in command]
    done = subprocess.run(words, input=script, text=True, capture_output=True, user=user, cwd="/", check=False)
    assert done.returncode == 0, f"{words[0]} failed: {done.stdout}{done.stderr}"


def postgres_program(name: str) -> Path:
    return max(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"), key=lambda path: float(path.parts[-3]))


def scram_verifier(password: str, iterations: int) -> str:
    """A stored password as in RFC 5803. Before version 16, PostgreSQL itself always uses 4,096 iterations."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    parts = [base64.b64encode(part).decode() for part in (salt, stored_key, server_key)]
    return f"SCRAM-SHA-256${iterations}:{parts[0]}${parts[1]}:{parts[2]}"


def postgres_script() -> str:
    lines = [f"CREATE USER {name} PASSWORD '{word}';" for name, word in (PASSWORDS | FILE_PASSWORDS).items()]
    lines.append(f"CREATE USER slow PASSWORD '{scram_verifier('pw', 600_000)}';")
    for database in ("shop", "stock", "home"):
        lines += [f"CREATE DATABASE {database};", f"\\connect {database}"]
        for schema in SCHEMAS:
            lines.append(f"""
                CREATE SCHEMA IF NOT EXISTS "{schema}";
                CREATE VIEW "{schema}".whoami AS SELECT concat_ws(' ',
                    CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE 'primary' END,
                    CASE WHEN inet_server_port() IS NULL THEN 'socket' ELSE 'tcp' END,
                    current_user, current_database(), '{schema}') AS answer;
                GRANT USAGE ON SCHEMA "{schema}" TO PUBLIC;
                GRANT SELECT ON "{schema}".whoami TO PUBLIC;""")
    return "\n".join(lines)


def start_postgres(children: Children, primary_port: int, standby_port: int) -> Path:
    """Starts a primary and its standby. Returns the folder of their sockets."""
    folder = children.folder / "postgres"
    folder.mkdir()
    # PostgreSQL refuses to run as root.
    user = pwd.getpwnam("postgres").pw_uid if os.geteuid() == 0 else None
    if user is not None:
        children.folder.chmod(0o711)
        os.chown(folder, user, -1)

    def start(name: str, port: int) -> None:
        options = ["-D", folder / name, "-p", port, "-k", folder, "-h", "127.0.0.1", "-c", "fsync=off"]
        children.start(name, postgres_program("postgres"), *options, end_signal=signal.SIGINT, user=user)
        children.wait_for_line(name, "ready to accept")

    run(postgres_program("initdb"), "-D", folder / "primary", "-U", "admin", "-E", "UTF8", "--no-sync", user=user)
    access = ["local all admin trust", "local replication admin trust"]
    access += ["local all all scram-sha-256", "host all all 127.0.0.1/32 scram-sha-256"]
    (folder / "primary/pg_hba.conf").write_text("\n".join(access) + "\n")
    start("primary", primary_port)
    admin = ["-h", folder, "-p", primary_port, "-U", "admin"]
    run(postgres_program("psql"), *admin, "-X", "-v", "ON_ERROR_STOP=1", "postgres", script=postgres_script())
    backup = ["-D", folder / "standby", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"]
    run(postgres_program("pg_basebackup"), *admin, *backup, user=user)
    start("standby", standby_port)
    return folder


def mariadb_script() -> str:
    lines = []
    for database in ("shop", "stock"):
        lines.append(f"""
            CREATE DATABASE {database};
            CREATE TABLE {database}.place (name TEXT, a INT, b INT);
            INSERT INTO {database}.place VALUES ('{database}', 1, 0);""")
    for name, password in PASSWORDS.items():
        for host in ("localhost", "127.0.0.1"):
            lines.append(f"GRANT SELECT ON *.* TO '{name}'@'{host}' IDENTIFIED BY '{password}';")
    return "\n".join(lines)


def start_mariadb(children: Children, port: int) -> Path:
    """Returns its socket. Root has no password, so that a client which ignores the URL's user shows up as root."""
    folder = children.folder / "mariadb"
    socket = folder / "socket"
    options = ["--no-defaults", f"--datadir={folder}", f"--user={pwd.getpwuid(os.geteuid()).pw_name}"]
    options += ["--skip-name-resolve", "--innodb-log-file-size=4M"]
    run("mariadb-install-db", *options, "--auth-root-authentication-method=normal", "--skip-test-db")
    address = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={socket}"]
    children.start("mariadb", "/usr/sbin/mariadbd", *options, *address)
    children.wait_for_line("mariadb", "ready for connections")
    run("mariadb", "--no-defaults", f"--socket={socket}", "--user=root", script=mariadb_script())
    return socket
