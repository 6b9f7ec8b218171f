"""The backend against a gateway, without Cinder. TestCinderBackend sets the environment.

The token has the prefix "cinder-" and a quota of 10 GiB.
"""

from __future__ import annotations

import http.server
import itertools
import os
import random
import socket
import ssl
import threading
import unittest
import uuid
from collections.abc import Callable, Mapping
from typing import Any
from unittest import mock

from isergate_cinder import specs
from isergate_cinder.backend import GIB, Backend
from isergate_cinder.client import Client, GatewayError

URL, CA, KEY, TOKEN = (os.environ[f"GATEWAY_{name}"] for name in ("URL", "CA", "KEY", "TOKEN"))
HOST, OTHER_HOST = "iqn.1993-08.org.debian:01:a", "iqn.1993-08.org.debian:01:b/c"
VOLUME, CLONE, SNAPSHOT, LATER = (str(uuid.UUID(int=n)) for n in range(1, 5))
GOLD = {"isergate:ack": "object", "isergate:max_iops": "500", "isergate:history_seconds": "3600", "isergate:labels": "tier=gold"}


class Killed(BaseException):
    pass


class MortalClient(Client):
    """Ends its caller after a number of requests. The backend has no state and no cleanup, so that equals a kill."""

    remaining = -1

    def call(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        try:
            return super().call(method, path, body)
        finally:
            self.remaining -= 1
            if self.remaining == 0:
                raise Killed


class BackendTest(unittest.TestCase):
    def setUp(self) -> None:
        self.api = MortalClient([URL], TOKEN, CA, 60)
        self.backend = Backend(self.api, "cinder-", 0)
        self.addCleanup(self.clear)

    def clear(self) -> None:
        for snapshot in self.snapshots():
            self.api.call("DELETE", f"/volumes/{snapshot['volume_uuid']}/snapshots/{snapshot['uuid']}")
        for volume in self.api.call("GET", "/volumes"):
            self.backend.delete(volume["name"].removeprefix("cinder-"))
        for volume in self.trash():
            self.api.call("DELETE", f"/volumes/{volume['uuid']}", {"purge": True})

    def trash(self) -> Any:
        return self.api.call("GET", "/volumes?deleted=only")

    def volume(self, volume: str) -> Any:
        return self.api.call("GET", f"/volumes/cinder-{volume}")

    def snapshots(self) -> list[Any]:
        return [s for s in self.api.call("GET", "/snapshots") if not s.get("deleted")]

    def state(self) -> dict[str, Any]:
        return {
            "sizes": [v["size_bytes"] // GIB for v in self.api.call("GET", "/volumes")],
            "snapshots": len(self.snapshots()),
            "hosts": [a["host"] for a in self.api.call("GET", "/attachments")],
        }

    def test_extra_specs(self) -> None:
        given = {"ack": "object", "on_unmet": "error", "recovery_point_seconds": "30", "encrypt": "<is> True", "max_iops": "500"}
        extra = {"multiattach": "<is> True", **{f"isergate:{key}": value for key, value in given.items()}}
        self.backend.create(VOLUME, 1, extra)
        self.backend.clone(CLONE, 2, extra, VOLUME)
        for volume in map(self.volume, (VOLUME, CLONE)):
            self.assertEqual(volume["policy"], {"ack": "object", "flush": "object", "on_unmet": "error", "recovery_point_seconds": 30})
            self.assertEqual((volume["limits"]["max_iops"], volume["encoding"]["encrypted"]), (500, True))
        self.assertEqual(
            self.backend.capacity(),
            {"total_capacity_gb": 10, "free_capacity_gb": 7, "provisioned_capacity_gb": 3, "total_volumes": 2},
        )

    def test_refusals_change_nothing(self) -> None:
        self.backend.create(VOLUME, 1, {})
        self.backend.attach(VOLUME, HOST, False)
        refusals: dict[str, Callable[[], object]] = {
            "unknown extra spec": lambda: self.backend.create(CLONE, 1, {"isergate:encrpyt": "true"}),
            "use true or false": lambda: self.backend.create(CLONE, 1, {"isergate:encrypt": "yes"}),
            "whole number": lambda: self.backend.create(CLONE, 1, {"isergate:max_iops": "-1"}),
            "fast": lambda: self.backend.create(CLONE, 1, {"isergate:ack": "fast"}),
            "quota": lambda: self.backend.create(CLONE, 10, {}),
            "already exists": lambda: self.backend.create(VOLUME, 2, {}),
            "unencrypted": lambda: self.backend.clone(CLONE, 1, {"isergate:encrypt": "true"}, VOLUME),
            "snapshot": lambda: self.backend.revert(VOLUME, SNAPSHOT),
            "scope": Backend(self.api, "other-", 0).check,
        }
        for message, call in refusals.items():
            with self.subTest(message), self.assertRaisesRegex(GatewayError, message):
                call()
        self.assertEqual(self.state(), {"sizes": [1], "snapshots": 0, "hosts": [HOST]})

    def test_random_specs_fail_cleanly(self) -> None:
        rng = random.Random(1)
        for _ in range(2000):
            key = "isergate:" + rng.choice(["encrypt", "max_iops", "recovery_point_seconds", "limits", "labels", ""])
            text = "".join(rng.choices(["<is>", " ", "True", "7", "-", "²", "٣", ".", "=", ",", "\0"], k=rng.randrange(4)))
            try:
                self.assertEqual(len(specs.parse({key: text})), 1)
            except GatewayError as error:
                self.assertIn(key, str(error))

    def test_connection(self) -> None:
        self.backend.create(VOLUME, 1, {})
        first, second = self.backend.attach(VOLUME, HOST, False), self.backend.attach(VOLUME, OTHER_HOST, True)
        self.assertEqual([first["driver_volume_type"], second["driver_volume_type"]], ["iscsi", "iser"])
        self.assertEqual(first, self.backend.attach(VOLUME, HOST, False))
        self.assertEqual(first["data"]["target_portals"], [first["data"]["target_portal"]])
        for field in ("target_iqn", "auth_password"):
            self.assertNotEqual(first["data"][field], second["data"][field])

    def test_iser_needs_a_shared_fabric(self) -> None:
        self.backend.create(VOLUME, 1, {})
        for fabric, want in {"iwarp": "iser", "roce": "iscsi", "infiniband": "iscsi"}.items():
            self.assertEqual(self.backend.attach(VOLUME, HOST, True, fabric)["driver_volume_type"], want)

    def test_stated_transport(self) -> None:
        self.backend.create(VOLUME, 1, {})
        with mock.patch.object(self.api, "call", wraps=self.api.call) as call:
            self.backend.attach(VOLUME, HOST, True, "roce")  # it falls back to TCP
            self.backend.attach(VOLUME, OTHER_HOST, False)
        self.assertEqual([c.args[2] for c in call.call_args_list if c.args[0] == "PUT"], [{"transport": "iser"}, {"transport": "tcp"}])

    def test_gateway_without_transports(self) -> None:
        def call(method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
            return Client.call(self.api, method, path, {"unknown": "tcp"} if body and "transport" in body else body)

        self.backend.create(VOLUME, 1, {})
        with mock.patch.object(self.api, "call", call):
            self.assertEqual(self.backend.attach(VOLUME, HOST, True)["driver_volume_type"], "iser")

    def settings(self, volume: str) -> list[Any]:
        found = self.volume(volume)
        return [found["policy"]["flush"], found.get("limits", {}).get("max_iops"), found.get("history", {}).get("seconds"), found["labels"]]

    def test_retype(self) -> None:
        self.backend.create(VOLUME, 1, GOLD)
        self.backend.create_snapshot(VOLUME, SNAPSHOT)
        self.api.call("PATCH", f"/volumes/cinder-{VOLUME}/labels", {"set": {"by": "operator"}})
        self.api.call("PATCH", f"/volumes/cinder-{VOLUME}", {"on_unmet": "error"})
        gold = ["object", 500, 3600, {"tier": "gold", "by": "operator"}]
        self.assertFalse(self.backend.retype(VOLUME, GOLD, {"isergate:encrypt": "true"}))
        for refused in {"isergate:ack": "fast"}, {"isergate:labels": "cinder.temporary=true"}:
            self.assertRaises(GatewayError, self.backend.retype, VOLUME, GOLD, refused)
        self.assertEqual(self.settings(VOLUME), gold)
        for _ in range(2):
            self.assertTrue(self.backend.retype(VOLUME, GOLD, {}))
            self.assertEqual(self.settings(VOLUME), ["local", None, None, {"by": "operator"}])
        self.assertTrue(self.backend.retype(VOLUME, {}, GOLD))
        self.assertEqual((self.settings(VOLUME), self.volume(VOLUME)["policy"]["on_unmet"]), (gold, "error"))

    def test_pinning(self) -> None:
        pinned = {"isergate:cache": "pinned"}
        with self.assertRaises(GatewayError) as refusal:
            self.backend.create(VOLUME, 9, pinned)
        self.assertEqual(refusal.exception.reason, "no_cache_space")
        self.api.call("POST", "/volumes", {"name": f"cinder-{VOLUME}", "size_bytes": 1 << 20})
        self.backend.retype(VOLUME, {}, pinned)
        self.assertEqual(self.volume(VOLUME)["cache"]["mode"], "pinned")
        self.backend.retype(VOLUME, pinned, {})
        self.assertEqual(self.volume(VOLUME)["cache"]["mode"], "auto")

    def test_lower_limit_applies(self) -> None:
        for qos, want in {"100": 100, "900": 500, "0": 500}.items():
            self.assertEqual(specs.parse(specs.with_qos(GOLD, {"total_iops_sec": qos}))["limits"], {"max_iops": want})
        self.assertRaisesRegex(GatewayError, "total_bytes_sec", specs.with_qos, {}, {"total_bytes_sec": "1M"})

    def test_only_temporary_volumes_are_purged(self) -> None:
        backend = Backend(self.api, "cinder-", 7)
        backend.create(VOLUME, 1, {})
        for created, deleted, kept in (True, True, 0), (False, True, 1), (True, False, 2):
            backend.clone(CLONE, 1, GOLD, VOLUME, temporary=created)
            self.assertEqual(self.settings(CLONE)[2:], [None, {"cinder.temporary": "true"}] if created else [3600, {"tier": "gold"}])
            backend.delete(CLONE, temporary=deleted)
            self.assertEqual(len(self.trash()), kept)

    def test_purge_is_left_to_the_gateway_in_an_outage(self) -> None:
        self.backend.create(VOLUME, 1, {})
        found = self.volume(VOLUME)
        known, new = [{**found, "bucket_down_since": "now"}, {}, {}], [found, {}, GatewayError("store", "unavailable"), {}]
        for replies in known, new:
            with mock.patch.object(self.api, "call", side_effect=replies) as call:
                self.backend.delete(VOLUME)
            call.assert_called_with("DELETE", f"/volumes/{found['uuid']}", {"purge_after_seconds": 1})

    def test_manage(self) -> None:
        found = self.api.call("POST", "/volumes", {"name": "cinder-old", "size_bytes": GIB + 512, "history_seconds": 7200})
        old = {"source-name": "cinder-old"}
        self.backend.attach("old", HOST, False)
        self.assertRaisesRegex(GatewayError, "in use", self.backend.manage, VOLUME, old, {})
        self.backend.detach("old", HOST)
        self.assertRaisesRegex(GatewayError, "set source-name", self.backend.manage, VOLUME, {}, {})
        self.assertRaisesRegex(GatewayError, "sees no volume", self.backend.manage, VOLUME, {"source-name": "other"}, {})
        self.assertRaisesRegex(GatewayError, "not encrypted", self.backend.manage, VOLUME, old, {"isergate:encrypt": "true"})
        self.assertEqual(self.backend.manageable_size(old), 2)
        self.assertRaisesRegex(GatewayError, "fast", self.backend.manage, VOLUME, old, {"isergate:ack": "fast"})
        self.backend.delete(VOLUME)  # as an operator does after a failure

        self.backend.manage(VOLUME, old, GOLD)
        self.assertEqual((self.state()["sizes"], self.settings(VOLUME)), ([2], ["object", 500, 7200, {"tier": "gold"}]))
        self.assertRaisesRegex(GatewayError, "unmanage it", self.backend.manage, CLONE, {"source-id": found["uuid"]}, {})
        self.backend.unmanage(VOLUME)
        (entry,) = self.backend.manageable()
        self.backend.manage(CLONE, entry["reference"], {})
        self.assertEqual(self.volume(CLONE)["uuid"], found["uuid"])

    def test_interrupted_recovery_of_a_deleted_volume(self) -> None:
        reference = {"source-name": f"cinder-{VOLUME}"}
        for requests in range(1, 7):
            self.backend.create(VOLUME, 1, {})
            identity = self.volume(VOLUME)["uuid"]
            Backend(self.api, "cinder-", 7).delete(VOLUME)
            self.api.remaining = requests
            self.assertRaises(Killed, self.backend.manage, CLONE, reference, GOLD)
            self.backend.manage(CLONE, reference, GOLD)
            self.assertEqual((self.volume(CLONE)["uuid"], self.settings(CLONE)), (identity, ["object", 500, 3600, {"tier": "gold"}]))
            self.clear()

    def test_cycles_leave_no_attachment(self) -> None:
        self.backend.create(VOLUME, 1, {})
        for _ in range(200):
            self.backend.attach(VOLUME, HOST, False)
            self.backend.detach(VOLUME, HOST)
        self.assertEqual(self.volume(VOLUME)["mappings"], [])

    def test_deleted_volume_is_kept_with_its_snapshots(self) -> None:
        self.backend.create(VOLUME, 1, {})
        self.backend.create_snapshot(VOLUME, SNAPSHOT)
        Backend(self.api, "cinder-", 7).delete(VOLUME)
        (deleted,) = self.trash()
        self.assertEqual(deleted["trash"]["name"], f"cinder-{VOLUME}")
        self.assertEqual([s["retain"] for s in self.snapshots()], [True])
        for _ in range(2):
            self.backend.delete_snapshot(VOLUME, SNAPSHOT)
            self.backend.detach(VOLUME, HOST)
        self.assertEqual(self.snapshots(), [])

    def test_interrupted_calls(self) -> None:
        """Each call is killed after each of its requests, and repeated twice."""
        b = self.backend
        cases: dict[str, tuple[Callable[[], object], dict[str, Any]]] = {
            "create": (lambda: b.create(CLONE, 2, {}), {"sizes": [1, 2]}),
            "clone": (lambda: b.clone(CLONE, 2, {}, VOLUME), {"sizes": [1, 2]}),
            "from snapshot": (lambda: b.clone(CLONE, 2, {}, VOLUME, SNAPSHOT), {"sizes": [1, 2]}),
            "extend": (lambda: b.extend(VOLUME, 3), {"sizes": [3]}),
            "snapshot": (lambda: b.create_snapshot(VOLUME, LATER), {"snapshots": 2}),
            "delete snapshot": (lambda: b.delete_snapshot(VOLUME, SNAPSHOT), {"snapshots": 0}),
            "revert": (lambda: b.revert(VOLUME, SNAPSHOT), {"hosts": []}),
            "attach": (lambda: b.attach(VOLUME, OTHER_HOST, False), {"hosts": [HOST, OTHER_HOST]}),
            "detach": (lambda: b.detach(VOLUME, HOST), {"hosts": []}),
            "detach another": (lambda: b.detach(VOLUME, OTHER_HOST), {}),
            "detach all": (lambda: b.detach(VOLUME, None), {"hosts": []}),
            "delete": (lambda: b.delete(VOLUME), {"sizes": [], "snapshots": 0, "hosts": []}),
        }
        for name, (call, changes) in cases.items():
            for requests in itertools.count(1):
                b.create(VOLUME, 1, {})
                b.attach(VOLUME, HOST, False)
                if name != "delete":
                    b.create_snapshot(VOLUME, SNAPSHOT)
                self.api.remaining = requests
                try:
                    call()
                except Killed:
                    pass
                killed, self.api.remaining = self.api.remaining == 0, -1
                call()
                call()
                want = {"sizes": [1], "snapshots": 1, "hosts": [HOST], **changes}
                self.assertEqual(self.state(), want, f"{name}, killed after request {requests}")
                self.clear()
                if not killed:
                    break


class FailoverTest(unittest.TestCase):
    def node(self, *replies: tuple[int, dict[str, str], str]) -> str:
        """Serve a node that gives these replies in turn."""
        remaining = iter(replies)

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, headers, body = next(remaining)
                self.send_response_only(status)
                for item in {**headers, "Content-Length": str(len(body))}.items():
                    self.send_header(*item)
                self.end_headers()
                self.wfile.write(body.encode())

        server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(CA, KEY)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"https://127.0.0.1:{server.server_port}"

    def test_bad_nodes_are_skipped(self) -> None:
        closed = socket.socket()
        self.addCleanup(closed.close)
        closed.bind(("127.0.0.1", 0))
        stale = self.node((200, {"Isergate-Stale": "true"}, "{}"))
        proxy = self.node((502, {}, "<html>"))
        starting = self.node((401, {}, '{"error": {"code": "denied", "message": "unknown token"}}'))
        client = Client([f"https://127.0.0.1:{closed.getsockname()[1]}", stale, proxy, starting, URL], TOKEN, CA, 60)
        for _ in range(2):  # the second call starts at the node that answered
            self.assertEqual(client.call("GET", "/capacity")["quota_bytes"], 10 * GIB)

    def test_stale_absence_is_not_believed(self) -> None:
        missing = '{"error": {"code": "not_found", "reason": "volume_not_found", "message": "no volume"}}'
        stale = (404, {"Isergate-Stale": "true"}, missing)
        with self.assertRaisesRegex(GatewayError, "no quorum"):
            Backend(Client([self.node(stale)], TOKEN, CA, 0), "cinder-", 0).delete(VOLUME)
        self.assertEqual(Client([self.node(stale, (200, {}, "[1]"))], TOKEN, CA, 60).if_exists("GET", "/volumes/v"), [1])

    def test_wrong_settings_fail_at_once(self) -> None:
        for message, client in {"token": Client([URL], "x" * 32, CA, 3600), "certificate": Client([URL], TOKEN, True, 3600)}.items():
            with self.assertRaisesRegex(GatewayError, message):
                client.call("GET", "/capacity")
        with self.assertRaisesRegex(GatewayError, "use https"):
            Client(["http://127.0.0.1"], TOKEN, CA, 1)
