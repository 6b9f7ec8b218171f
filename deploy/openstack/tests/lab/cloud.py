"""A client of Cinder's API, for the tests that TestLinuxCinder starts. It sets the environment."""

from __future__ import annotations

import json
import os
import time
import unittest
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from typing import Any

from isergate_cinder.client import Client

PROJECT = "0123456789abcdef0123456789abcdef"
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Refused(Exception):
    pass


def cinder(method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
    headers = {"X-Auth-Token": f"admin:{PROJECT}", "OpenStack-API-Version": "volume 3.60", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    try:
        with OPENER.open(urllib.request.Request(f"{os.environ['CINDER_URL']}/v3/{PROJECT}{path}", data, headers, method=method)) as reply:
            return json.loads(reply.read() or "{}")
    except urllib.error.HTTPError as error:
        raise Refused(f"{method} {path}: {error.read().decode()}") from None


def until(what: str, condition: Callable[[], object], seconds: int = 120) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.3)


def is_ready() -> bool:
    try:
        return bool(cinder("GET", "/scheduler-stats/get_pools")["pools"])
    except OSError:
        return False


def listing(kind: str) -> dict[str, Any]:
    """Return the volumes, snapshots or attachments by their IDs."""
    return {item["id"]: item for item in cinder("GET", f"/{kind}s/detail")[f"{kind}s"]}


def wait(kind: str, item: str, status: str = "available") -> str:
    def reached() -> bool:
        current: str = listing(kind).get(item, {}).get("status", "deleted")
        if current != status and current.startswith("error"):
            raise Refused(f"{kind} {item} has the status {current}")
        return current == status

    until(f"{kind} {item} is {status}", reached)
    return item


def create(kind: str, **fields: object) -> str:
    return wait(kind, cinder("POST", f"/{kind}s", {kind: fields})[kind]["id"])


def delete(kind: str, item: str) -> None:
    cinder("DELETE", f"/{kind}s/{item}")
    wait(kind, item, "deleted")


def act(volume: str, action: str, **fields: object) -> None:
    cinder("POST", f"/volumes/{volume}/action", {action: fields})
    wait("volume", volume)


def reserve(volume: str) -> str:
    """Without an instance, Cinder does not consult Nova."""
    return str(cinder("POST", "/attachments", {"attachment": {"volume_uuid": volume}})["attachment"]["id"])


def connect(attachment: str, connector: Mapping[str, Any]) -> Any:
    """Complete an attachment, and return its connection."""
    reply = cinder("PUT", f"/attachments/{attachment}", {"attachment": {"connector": connector}})
    cinder("POST", f"/attachments/{attachment}/action", {"os-complete": None})
    return reply["attachment"]["connection_info"]


class CloudTest(unittest.TestCase):
    """Ends by deleting everything through Cinder, which must leave the gateway empty."""

    def setUp(self) -> None:
        until("Cinder has the backend", is_ready)
        self.gateway = Client(os.environ["GATEWAY_URL"].split(","), os.environ["GATEWAY_TOKEN"], os.environ["GATEWAY_CA"], 240)

    def tearDown(self) -> None:
        for kind in "attachment", "snapshot", "volume":
            for item in listing(kind):
                delete(kind, item)
        self.assert_no_orphans("at the end")

    def assert_no_orphans(self, when: str) -> None:
        got = (
            {v["name"].removeprefix("cinder-"): v["size_bytes"] >> 30 for v in self.gateway.call("GET", "/volumes")},
            {s["name"].removeprefix("snapshot-") for s in self.gateway.call("GET", "/snapshots") if not s.get("deleted")},
            {a["volume"].removeprefix("cinder-") for a in self.gateway.call("GET", "/attachments")},
        )
        want = (
            {item: volume["size"] for item, volume in listing("volume").items()},
            set(listing("snapshot")),
            {attachment["volume_id"] for attachment in listing("attachment").values()},
        )
        self.assertEqual(got, want, when)
        print(f"no orphans {when}", flush=True)
