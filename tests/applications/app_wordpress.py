"""WordPress from Debian with the Redis Object Cache plugin, on MariaDB and phpredis."""

import io
import json
import os
import shutil
import urllib.request
import zipfile
from pathlib import Path

import install
from application import (
    EDITOR,
    PAGES,
    PASSWORD,
    USERS,
    VISITORS_MAX,
    Application,
    page_text,
)
from children import Children
from databases import MariaDB
from larder_cluster import free_ports
from web import HOST, Session, Web

# Debian replaces its packages with each security update, so only the release is pinned.
PACKAGES = ["wordpress=6.1.*", "wordpress-theme-twentytwentyone=6.1.*"]
PLUGIN = "redis-cache.3.1.2"
PLUGIN_URL = f"https://downloads.wordpress.org/plugin/{PLUGIN}.zip"
# Its own posts and pages have lower ids.
POST_ID_BASE = 100


def unpack(folder: Path) -> None:
    """Installing the packages would start a web server."""
    install.apt_get("update")
    install.run("apt-get", "download", *PACKAGES, folder=folder)
    for package in folder.glob("*.deb"):
        install.run("dpkg-deb", "--extract", package, folder)
    plugins = folder / "usr/share/wordpress/wp-content/plugins"
    if copy := os.environ.get("WORDPRESS_REDIS_PLUGIN"):
        shutil.copytree(copy, plugins / "redis-cache")
    else:
        with urllib.request.urlopen(PLUGIN_URL, timeout=60) as response:
            zipfile.ZipFile(io.BytesIO(response.read())).extractall(plugins)


class WordPress(Application):
    database = MariaDB
    expires = False

    def create(self) -> None:
        install.debian_packages("php-cli", "php-mysql", "php-redis")
        installed = install.once("wordpress", [*PACKAGES, PLUGIN], unpack)
        shutil.copytree(installed / "usr/share/wordpress", self.folder, symlinks=True)
        shutil.copy(install.HERE / "wordpress/wp-config.php", self.folder)
        content = {
            "posts": {POST_ID_BASE + page: page_text(page, 0) for page in PAGES},
            "editor": EDITOR,
            "users": USERS,
            "password": PASSWORD,
        }
        install.run(*self._php(), install.HERE / "wordpress/create.php", json.dumps(content), folder=self.folder)
        # This is what the plugin's button "Enable Object Cache" does.
        shutil.copy(
            self.folder / "wp-content/plugins/redis-cache/includes/object-cache.php", self.folder / "wp-content"
        )
        (self.folder / "opcache").mkdir()

    def start(self, children: Children, cache_port: int, adapter: bool) -> None:
        # Each process serves one request at a time, as in PHP-FPM. They share their compiled code.
        self.web = Web(free_ports(VISITORS_MAX))
        php = [*self._php(f"CACHE_PORT={cache_port}"), "-d", f"opcache.file_cache={self.folder}/opcache"]
        for port in self.web.ports:
            children.start(f"php-{port}", *php, "-q", "-S", f"127.0.0.1:{port}", "-t", self.folder)
        for port in self.web.ports:
            children.wait_for_line(f"php-{port}", "started")

    def _php(self, *variables: str) -> list[str]:
        return ["env", f"SITE_HOST={HOST}", f"DATABASE_PORT={self.database_port}", *variables, "php"]

    def path(self, page: int) -> str:
        return f"/post-{POST_ID_BASE + page}/"

    def log_in(self, user: str) -> Session:
        response = self.web.post_form("/wp-login.php", {"log": user, "pwd": PASSWORD}, {}).expect(302)
        session = {"Cookie": response.cookies}
        nonce = self.web.get("/wp-admin/admin-ajax.php?action=rest-nonce", session).expect(200)
        return session | {"X-WP-Nonce": nonce.text}

    def is_logged_in(self, session: Session) -> bool:
        return self.web.get("/wp-json/wp/v2/users/me", session).expect(200, 401, 403).status == 200

    def save(self, editor: Session, page: int, text: str) -> None:
        path = f"/wp-json/wp/v2/posts/{POST_ID_BASE + page}"
        self.web.send_json("POST", path, {"content": text}, editor).expect(200)
