"""Database servers in a temporary folder, and how to find the statements in what their clients send."""

import os
import pwd
import signal
from abc import ABC, abstractmethod
from pathlib import Path

import install
from children import Children
from larder_cluster import free_ports


class Database(ABC):
    """A running server on loopback. Its administrator needs no password."""

    def __init__(self, children: Children) -> None:
        [self.port] = free_ports(1)
        self.folder = children.folder / "database"
        self.folder.mkdir()
        self._start(children)

    @abstractmethod
    def _start(self, children: Children) -> None: ...

    @abstractmethod
    def take_statements(self, sent: bytearray) -> list[bytes]:
        """Removes the complete messages from a client's bytes, and returns the SQL in them."""


class PostgreSQL(Database):
    """The user and the database are both called `postgres`. Clients must not ask for TLS."""

    def _start(self, children: Children) -> None:
        if not any(Path("/usr/lib/postgresql").glob("*/bin/initdb")):
            install.debian_packages("postgresql")
        programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        user = None
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            user = pwd.getpwnam("postgres").pw_uid
            children.folder.chmod(0o711)
            os.chown(self.folder, user, -1)
        options = ["--username=postgres", "--auth=trust", "--encoding=UTF8", "--locale=C", "--no-sync"]
        children.start("initdb", programs / "initdb", "-D", self.folder, *options, user=user)
        children.wait_for_end("initdb")
        settings = ["--listen_addresses=127.0.0.1", "--unix_socket_directories=", "--fsync=off", "--timezone=UTC"]
        command = [programs / "postgres", "-D", self.folder, "-p", self.port, *settings]
        children.start("postgres", *command, end_signal=signal.SIGINT, user=user)
        children.wait_for_line("postgres", "ready to accept connections")

    def take_statements(self, sent: bytearray) -> list[bytes]:
        statements = []
        while len(sent) >= 5:
            # Only the startup message has no type. It begins with its length, whose first byte is 0.
            start = 1 if sent[0] else 0
            end = start + int.from_bytes(sent[start : start + 4], "big")
            if len(sent) < end:
                break
            if sent.startswith(b"Q"):
                statements.append(bytes(sent[5:end]))
            elif sent.startswith(b"P"):
                name, statement, _ = bytes(sent[5:end]).split(b"\0", 2)
                assert not name, "a named statement can run again without being counted"
                statements.append(statement)
            del sent[:end]
        return statements


class MariaDB(Database):
    """Any user is accepted, and there is no database yet."""

    COM_QUERY = b"\x03"

    def _start(self, children: Children) -> None:
        install.debian_packages("mariadb-server-core", "mariadb-client-core")
        options = ["--no-defaults", f"--datadir={self.folder}", f"--user={pwd.getpwuid(os.geteuid()).pw_name}"]
        install.run("mariadb-install-db", *options)
        address = ["--bind-address=127.0.0.1", f"--port={self.port}", f"--socket={self.folder}/socket"]
        settings = ["--skip-grant-tables", "--skip-name-resolve", "--innodb-flush-log-at-trx-commit=0"]
        children.start("mariadb", "/usr/sbin/mariadbd", *options, *address, *settings)
        children.wait_for_line("mariadb", "ready for connections")

    def take_statements(self, sent: bytearray) -> list[bytes]:
        statements = []
        while len(sent) >= 4:
            end = 4 + int.from_bytes(sent[:3], "little")
            if len(sent) < end:
                break
            is_command = sent[3] == 0
            if is_command and sent[4:5] == self.COM_QUERY:
                statements.append(bytes(sent[5:end]))
            del sent[:end]
        return statements
