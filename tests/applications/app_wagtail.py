"""Wagtail on PostgreSQL and Gunicorn, with a page cache (wagtail-cache) or a query cache (django-cachalot).

The site is the project of `wagtail start`, plus the files in wagtail/.
"""

import json
import shutil
import signal
import sys
import zlib
from pathlib import Path
from typing import ClassVar

import install
from application import (
    EDITOR,
    PAGES,
    PASSWORD,
    TTL_SECONDS,
    USERS,
    VISITORS_MAX,
    Application,
    page_text,
)
from children import Children
from databases import PostgreSQL
from larder_cluster import free_ports
from web import Session, Web

PACKAGES = [
    "wagtail==8.1.1",
    "wagtail-cache==3.1.0",
    "django-cachalot==2.9.1",
    "Django==6.1.4",
    "redis==8.2.1",
    "psycopg[binary]==3.3.11",
    "gunicorn==27.0.1",
]
PROCESSES = 2
# Django accepts any token that a form and a cookie agree on.
CSRF_TOKEN = "t" * 32


def create_venv(folder: Path) -> None:
    install.run(sys.executable, "-m", "venv", folder)
    install.run(folder / "bin/pip", "install", *PACKAGES)


class Wagtail(Application):
    database = PostgreSQL
    has_adapter = True
    # The Django app that does the caching.
    cache_app: ClassVar[str]

    def create(self) -> None:
        self._programs = install.once("wagtail", PACKAGES, create_venv) / "bin"
        self.folder.mkdir()
        install.run(self._programs / "wagtail", "start", "project", self.folder)
        shutil.copytree(install.HERE / "wagtail", self.folder, dirs_exist_ok=True)
        # The migrations take most of a minute, so their result is kept.
        model = zlib.crc32((self.folder / "articles/models.py").read_bytes())
        tables = install.once("wagtail-tables", [*PACKAGES, f"model-{model}"], self._migrate_and_dump) / "dump.sql"
        install.run("psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file", tables, self._database_url())
        content = {
            "pages": {page: page_text(page, 0) for page in PAGES},
            "users": [EDITOR, *USERS],
            "password": PASSWORD,
        }
        command = [*self._environment(), self._programs / "python", "create.py", json.dumps(content)]
        self._page_ids = json.loads(install.run(*command, folder=self.folder))

    def _migrate_and_dump(self, folder: Path) -> None:
        manage = [*self._environment(), self._programs / "python", "manage.py"]
        install.run(*manage, "makemigrations", "articles", folder=self.folder)
        install.run(*manage, "migrate", folder=self.folder)
        install.run("pg_dump", "--clean", "--if-exists", "--file", folder / "dump.sql", self._database_url())

    def _database_url(self) -> str:
        return f"postgresql://postgres@127.0.0.1:{self.database_port}/postgres?sslmode=disable&gssencmode=disable"

    def start(self, children: Children, cache_port: int, adapter: bool) -> None:
        self.web = Web(free_ports(PROCESSES))
        backend = "larder_cache.django.LarderCache" if adapter else "django.core.cache.backends.redis.RedisCache"
        environment = self._environment(
            f"CACHE_APP={self.cache_app}",
            f"CACHE_BACKEND={backend}",
            f"CACHE_PORT={cache_port}",
            f"CACHE_TTL={TTL_SECONDS}",
        )
        gunicorn = [self._programs / "gunicorn", "--chdir", self.folder, "--threads", VISITORS_MAX, "--preload"]
        for port in self.web.ports:
            command = [*environment, *gunicorn, "--bind", f"127.0.0.1:{port}", "project.wsgi"]
            children.start(f"gunicorn-{port}", *command, end_signal=signal.SIGINT)
        for port in self.web.ports:
            children.wait_for_line(f"gunicorn-{port}", "Booting worker")

    def _environment(self, *variables: str) -> list[str]:
        return [
            "env",
            f"PYTHONPATH={install.ROOT}/client/python",
            "DJANGO_SETTINGS_MODULE=site_settings",
            f"DATABASE_PORT={self.database_port}",
            *variables,
        ]

    def path(self, page: int) -> str:
        return f"/page-{page}/"

    def log_in(self, user: str) -> Session:
        csrf = f"csrftoken={CSRF_TOKEN}"
        fields = {"username": user, "password": PASSWORD, "csrfmiddlewaretoken": CSRF_TOKEN}
        response = self.web.post_form("/admin/login/", fields, {"Cookie": csrf}).expect(302)
        # The last cookie of a name counts.
        return {"Cookie": f"{response.cookies}; {csrf}"}

    def is_logged_in(self, session: Session) -> bool:
        return self.web.get("/admin/tag-autocomplete/", session).expect(200, 302).status == 200

    def save(self, editor: Session, page: int, text: str) -> None:
        fields = {
            "title": f"Page {page}",
            "slug": f"page-{page}",
            "body": text,
            "action-publish": "action-publish",
            "csrfmiddlewaretoken": CSRF_TOKEN,
        }
        self.web.post_form(f"/admin/pages/{self._page_ids[str(page)]}/edit/", fields, editor).expect(302)


class WagtailCache(Wagtail):
    cache_app = "wagtailcache"


class WagtailCachalot(Wagtail):
    cache_app = "cachalot"
