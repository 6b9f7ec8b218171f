"""A client of the gateway's API that fails over between nodes."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

import requests

CONNECT_SECONDS = 5
READ_SECONDS = 15  # for a GET; a node without quorum takes up to 4 s to answer


class GatewayError(Exception):
    """A failed request. gateway/api/README.md lists the reasons."""

    def __init__(self, message: str, code: str = "invalid", reason: str = "") -> None:
        super().__init__(message)
        self.code = code
        self.reason = reason or code


class Client:
    """Safe for concurrent use. Every request must be repeatable."""

    def __init__(self, urls: Sequence[str], token: str, verify: bool | str, timeout: float) -> None:
        """`verify` may name a CA file. A request is retried for `timeout` seconds."""
        if not urls or not all(url.startswith("https://") for url in urls):
            raise GatewayError(f"invalid API addresses {list(urls)}: use https://HOST:PORT")
        self._urls = [url.rstrip("/") for url in urls]
        self._preferred = self._urls[0]
        self._timeout = timeout
        self._session = requests.Session()
        self._session.trust_env = False  # no proxy or .netrc
        self._session.verify = verify
        self._session.headers["Authorization"] = f"Bearer {token}"

    def call(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        """Return the decoded reply, or raise GatewayError."""
        deadline, pause = time.monotonic() + self._timeout, 0.1
        while True:
            failures: dict[str, GatewayError] = {}
            for url in sorted(self._urls, key=lambda url: url != self._preferred):
                try:
                    reply = self._attempt(url, method, path, body, deadline)
                except GatewayError as error:
                    # A node that has had no quorum since it started denies valid tokens.
                    if not _is_temporary(error) and error.code not in ("denied", "untrusted"):
                        self._preferred = url
                        raise
                    failures[url] = error
                else:
                    self._preferred = url
                    return reply
            if not any(map(_is_temporary, failures.values())) or time.monotonic() + pause > deadline:
                raise GatewayError("; ".join(f"{url}: {error}" for url, error in failures.items()), "unavailable")
            time.sleep(pause)
            pause = min(2 * pause, 2)

    def if_exists(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        """Like `call`, but return None if the volume or snapshot does not exist."""
        try:
            return self.call(method, path, body)
        except GatewayError as error:
            if error.reason in ("volume_not_found", "snapshot_not_found"):
                return None
            raise

    def _attempt(self, url: str, method: str, path: str, body: Mapping[str, Any] | None, deadline: float) -> Any:
        reads = method == "GET"
        try:
            response = self._session.request(
                method,
                f"{url}/v1{path}",
                params=None if reads else {"idempotent": "true"},
                json=body,
                timeout=(CONNECT_SECONDS, READ_SECONDS if reads else max(READ_SECONDS, deadline - time.monotonic())),
                allow_redirects=False,
            )
        except OSError as error:  # includes the exceptions of requests
            untrusted = "certificate" in str(error).lower()
            raise GatewayError(str(error), "untrusted" if untrusted else "unavailable") from error
        if response.headers.get("Isergate-Stale"):
            raise GatewayError("no quorum", "unavailable")
        try:
            if 200 <= response.status_code < 300:
                return response.json() if response.content else {}
            failure = response.json()["error"]
            raise GatewayError(failure["message"], failure["code"], failure.get("reason", ""))
        except (ValueError, KeyError, TypeError) as error:
            raise GatewayError(f"unexpected reply with HTTP status {response.status_code}", "unavailable") from error


def _is_temporary(error: GatewayError) -> bool:
    return error.code == "unavailable" or error.reason == "in_progress"
