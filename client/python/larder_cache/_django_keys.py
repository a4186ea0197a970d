"""The keys of Django's page and fragment caches, as the backend gets them: before KEY_PREFIX and KEY_FUNCTION."""

import re
from typing import Any, Literal, NamedTuple

PAGE_PREFIXES = ("views.decorators.cache.", "template.cache.")
HEADER_PREFIX = "views.decorators.cache.cache_header."
# Both keys have the site's prefix and the URL's hash, and end with the language and time zone.
HEADER = re.compile(r"views\.decorators\.cache\.cache_header\.(.*\.[0-9a-f]{32})(.*)")
PAGE = re.compile(r"views\.decorators\.cache\.cache_page\.(.*)\.(GET|HEAD)\.([0-9a-f]{32})\.[0-9a-f]{32}(.*)")
FRAGMENT = re.compile(r"template\.cache\..*\.[0-9a-f]{32}")


class RenderKey(NamedTuple):
    kind: Literal["header", "page", "fragment"]
    # Equal for the keys of one render. It leaves out the language and time zone, which a view may change.
    subject: str
    # For a page, its request method and the key of its header list.
    method: str = ""
    header: str = ""

    def is_written_by(self, method: str) -> bool:
        """Whether a request with this method may fill the key. HEAD reads the page of GET too, but writes its own."""
        if self.kind == "header":
            return method in ("GET", "HEAD")
        return self.kind == "fragment" or method == self.method


def parse(key: Any) -> RenderKey | None:
    if not (isinstance(key, str) and key.startswith(PAGE_PREFIXES)):
        return None
    if match := HEADER.fullmatch(key):
        return RenderKey("header", HEADER_PREFIX + match[1])
    if match := PAGE.fullmatch(key):
        prefix, method, url, locale = match.groups()
        subject = f"{HEADER_PREFIX}{prefix}.{url}"
        return RenderKey("page", subject, method, subject + locale)
    return RenderKey("fragment", key) if FRAGMENT.fullmatch(key) else None
