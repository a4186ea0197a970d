"""Directus on PostgreSQL, in two processes that share a Redis cache with automatic purging."""

import json
from pathlib import Path
from typing import Any

import install
from application import (
    EDITOR,
    PAGES,
    PASSWORD,
    TTL_SECONDS,
    USERS,
    Application,
    page_text,
)
from children import Children
from databases import PostgreSQL
from larder_cluster import Node, free_ports
from web import HOST, Session, Web

# Without a licence key, version 12 reports to its maker over the internet, whatever TELEMETRY says.
VERSION = "11.17.4"
# The sandbox for extensions and flows, which the site does not use. Unlike Directus's choice, it needs no compiler.
ISOLATED_VM = "7.0.3"
PROCESSES = 2
START_SECONDS_MAX = 180
# The same in every installation.
PUBLIC_POLICY = "abf8a154-5b1c-4a46-ac9c-7300570f4f17"


def install_packages(folder: Path) -> None:
    package = {"private": True, "dependencies": {"directus": VERSION}, "overrides": {"isolated-vm": ISOLATED_VM}}
    (folder / "package.json").write_text(json.dumps(package))
    install.run("npm", "install", "--ignore-scripts", "--no-audit", "--no-fund", folder=folder)


class Directus(Application):
    database = PostgreSQL
    # Directus does not reveal whether an item exists.
    missing_status = 403

    def create(self) -> None:
        self._installed = install.once("directus", [f"directus@{VERSION}", ISOLATED_VM], install_packages)
        for name in ("extensions", "uploads"):
            (self.folder / name).mkdir(parents=True)
        administrator = {"ADMIN_EMAIL": f"{EDITOR}@example.com", "ADMIN_PASSWORD": PASSWORD}
        install.run(*self._command("bootstrap", administrator))
        with Children() as children:
            self._serve(children, 1, {})
            self._add_content(self.log_in(EDITOR))

    def _add_content(self, editor: Session) -> None:
        def post(path: str, value: Any) -> None:
            self.web.send_json("POST", path, value, editor).expect(200, 204)

        fields = [
            {"field": "id", "type": "integer", "schema": {"is_primary_key": True}},
            {"field": "body", "type": "text"},
        ]
        post("/collections", {"collection": "articles", "schema": {}, "meta": {}, "fields": fields})
        post("/permissions", {"collection": "articles", "action": "read", "fields": ["*"], "policy": PUBLIC_POLICY})
        post("/items/articles", [{"id": page, "body": page_text(page, 0)} for page in PAGES])
        post("/users", [{"email": f"{user}@example.com", "password": PASSWORD} for user in USERS])

    def start(self, children: Children, cache_port: int, adapter: bool) -> None:
        settings = {
            "REDIS": f"redis://127.0.0.1:{cache_port}",
            "SYNCHRONIZATION_STORE": "redis",
            "CACHE_ENABLED": "true",
            "CACHE_STORE": "redis",
            "CACHE_AUTO_PURGE": "true",
            "CACHE_TTL": f"{TTL_SECONDS}s",
        }
        self._serve(children, PROCESSES, settings)

    def _serve(self, children: Children, processes: int, settings: dict[str, str]) -> None:
        self.web = Web(free_ports(processes))
        for port in self.web.ports:
            children.start(f"directus-{port}", *self._command("start", settings | {"PORT": str(port)}))
        for port in self.web.ports:
            children.wait_for_line(f"directus-{port}", "Server started", START_SECONDS_MAX)

    def _command(self, verb: str, settings: dict[str, str]) -> list[object]:
        common = {
            "HOST": "127.0.0.1",
            "PUBLIC_URL": f"http://{HOST}",
            "SECRET": PASSWORD * 2,
            "DB_CLIENT": "pg",
            "DB_CONNECTION_STRING": f"postgresql://postgres@127.0.0.1:{self.database_port}/postgres",
            "PACKAGE_FILE_LOCATION": str(self._installed),
            "TELEMETRY": "false",
            "SERVE_APP": "false",
            "LOG_STYLE": "raw",
            # On a busy machine, it would reject requests.
            "PRESSURE_LIMITER_ENABLED": "false",
        }
        variables = [f"{name}={value}" for name, value in (common | settings).items()]
        # The program `directus` runs this file after asking the network for updates.
        program = self._installed / "node_modules/@directus/api/dist/cli/run.js"
        return ["env", f"--chdir={self.folder}", *variables, "node", program, verb]

    def path(self, page: int) -> str:
        return f"/items/articles/{page}"

    def log_in(self, user: str) -> Session:
        credentials = {"email": f"{user}@example.com", "password": PASSWORD, "mode": "session"}
        return {"Cookie": self.web.send_json("POST", "/auth/login", credentials, {}).expect(200).cookies}

    def is_logged_in(self, session: Session) -> bool:
        return self.web.get("/users/me", session).expect(200, 401, 403).status == 200

    def save(self, editor: Session, page: int, text: str) -> None:
        self.web.send_json("PATCH", self.path(page), {"body": text}, editor).expect(200)

    def flush(self, editor: Session, cache: Node) -> None:
        self.web.send_json("POST", "/utils/cache/clear", {}, editor).expect(200)
