"""An HTTP client for an application's processes, which it uses in turn as a load balancer would."""

import http.client
import itertools
import json
from contextlib import closing
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

# All processes serve this name, so that they use the same cache keys. It is never resolved.
HOST = "site.test"
TIMEOUT_SECONDS = 20

# The headers that identify a user.
Session = dict[str, str]


class RequestError(Exception):
    """A request got no response, or not the expected one."""


@dataclass
class Response:
    path: str
    status: int
    text: str
    # As the value of a `Cookie` header.
    cookies: str

    def expect(self, *statuses: int) -> "Response":
        if self.status not in statuses:
            raise RequestError(f"{self.path}: status {self.status}: {self.text[:200]!r}")
        return self


class Web:
    def __init__(self, ports: list[int]) -> None:
        self.ports = ports
        self._turns = itertools.count()

    def get(self, path: str, session: Session | None = None) -> Response:
        return self._request("GET", path, None, session or {})

    def post_form(self, path: str, fields: dict[str, str], session: Session) -> Response:
        headers = session | {"Content-Type": "application/x-www-form-urlencoded"}
        return self._request("POST", path, urlencode(fields), headers)

    def send_json(self, method: str, path: str, value: Any, session: Session) -> Response:
        return self._request(method, path, json.dumps(value), session | {"Content-Type": "application/json"})

    def _request(self, method: str, path: str, body: str | None, headers: dict[str, str]) -> Response:
        port = self.ports[next(self._turns) % len(self.ports)]
        try:
            with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as connection:
                connection.request(method, path, body, headers | {"Host": HOST})
                response = connection.getresponse()
                text = response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            raise RequestError(f"{path}: {error!r}") from error
        cookies = "; ".join(cookie.split(";")[0] for cookie in response.headers.get_all("Set-Cookie", []))
        return Response(path, response.status, text, cookies)
