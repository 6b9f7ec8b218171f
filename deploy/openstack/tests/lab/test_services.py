"""The driver under Cinder's services, without a host."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from cloud import CloudTest, Refused, act, cinder, connect, create, delete, is_ready, listing, reserve, until, wait

CONNECTOR = {"host": "compute", "initiator": "iqn.1993-08.org.debian:01:compute"}


def kill_during(method: str, path: str, body: dict[str, object] | None = None) -> None:
    """Kill the services once this request has changed the gateway, and wait for their return."""
    trigger = Path(os.environ["CINDER_STATE"], "kill")
    trigger.touch()
    with contextlib.suppress(ConnectionError):
        cinder(method, path, body)
    until("the services are killed", lambda: not trigger.exists())
    until("the services are back", is_ready)


def volume_type(name: str, **specs: str) -> str:
    return str(cinder("POST", "/types", {"volume_type": {"name": name, "extra_specs": specs}})["volume_type"]["id"])


class ServicesTest(CloudTest):
    def test_killed_calls(self) -> None:
        """After each kill, the test does what an operator would: delete or reset the item, and try again."""
        volume = create("volume", size=1)
        snapshot = create("snapshot", volume_id=volume)
        creations: list[tuple[str, dict[str, object]]] = [
            ("volume", {"size": 1}),
            ("volume", {"size": 2, "snapshot_id": snapshot}),
            ("volume", {"size": 2, "source_volid": volume}),
            ("snapshot", {"volume_id": volume}),
        ]
        for kind, fields in creations:
            before = set(listing(kind))
            kill_during("POST", f"/{kind}s", {kind: fields})
            (failed,) = set(listing(kind)) - before
            delete(kind, wait(kind, failed, "error"))
            created = create(kind, **fields)
            self.assert_no_orphans(f"after a killed creation of a {kind} with {list(fields)}")
            if "size" not in fields or len(fields) == 1:
                kill_during("DELETE", f"/{kind}s/{created}")
                if kind == "snapshot":  # Cinder resumes only the deletion of a volume
                    cinder("POST", f"/snapshots/{created}/action", {"os-reset_status": {"status": "error"}})
                    cinder("DELETE", f"/snapshots/{created}")
                wait(kind, created, "deleted")
                self.assert_no_orphans(f"after a killed deletion of a {kind}")

        actions: dict[str, dict[str, object]] = {"revert": {"snapshot_id": snapshot}, "os-extend": {"new_size": 3}}
        for action, fields in actions.items():
            kill_during("POST", f"/volumes/{volume}/action", {action: fields})
            cinder("POST", f"/snapshots/{snapshot}/action", {"os-reset_status": {"status": "available"}})
            act(volume, "os-reset_status", status="available")
            act(volume, action, **fields)
            self.assert_no_orphans(f"after a killed {action}")

        attachment = reserve(volume)
        kill_during("PUT", f"/attachments/{attachment}", {"attachment": {"connector": CONNECTOR}})
        connect(attachment, CONNECTOR)
        self.assert_no_orphans("after a killed attach")
        kill_during("DELETE", f"/attachments/{attachment}")
        delete("attachment", attachment)
        self.assert_no_orphans("after a killed detach")

    def test_volume_types(self) -> None:
        volume = create("volume", size=1, volume_type=volume_type("safe", **{"isergate:ack": "object", "isergate:encrypt": "true"}))
        found = self.gateway.call("GET", f"/volumes/cinder-{volume}")
        self.assertEqual((found["policy"]["ack"], found["encoding"]["encrypted"]), ("object", True))
        with self.assertRaisesRegex(Refused, "status error"):
            create("volume", size=1, volume_type=volume_type("misspelled", **{"isergate:encrpyt": "true"}))

    def test_retype(self) -> None:
        """Cinder cannot copy a volume that has a snapshot, so these changes happen in place."""
        gold = volume_type("gold", **{"isergate:ack": "object", "isergate:labels": "tier=gold", "isergate:history_seconds": "3600"})
        plain = volume_type("plain")
        for target, consumer in (gold, "back-end"), (plain, "front-end"):
            qos = cinder("POST", "/qos-specs", {"qos_specs": {"name": consumer, "consumer": consumer, "total_iops_sec": "700"}})
            cinder("GET", f"/qos-specs/{qos['qos_specs']['id']}/associate?vol_type_id={target}")
        volume = create("volume", size=1, volume_type=gold)
        create("snapshot", volume_id=volume)
        for target, want in (plain, ("quorum", None, None, False)), (gold, ("object", 700, {"tier": "gold"}, True)):
            act(volume, "os-retype", new_type=target, migration_policy="never")
            v = self.gateway.call("GET", f"/volumes/cinder-{volume}")
            self.assertEqual((v["policy"]["flush"], v.get("limits", {}).get("max_iops"), v.get("labels"), "history" in v), want)

    def test_manage(self) -> None:
        host = cinder("GET", "/scheduler-stats/get_pools")["pools"][0]["name"]

        def manage(name: str) -> str:
            request = {"volume": {"host": host, "ref": {"source-name": name}}}
            return wait("volume", cinder("POST", "/manageable_volumes", request)["volume"]["id"])

        identity = self.gateway.call("POST", "/volumes", {"name": "cinder-old", "size_bytes": 1 << 20})["uuid"]
        volume = manage("cinder-old")
        self.assert_no_orphans("after managing a volume")
        entries = cinder("GET", "/manageable_volumes/detail?host=lab@isergate")["manageable-volumes"]
        self.assertEqual([entry["cinder_id"] for entry in entries if not entry["safe_to_manage"]], [volume])
        self.assertRaisesRegex(Refused, "status error", manage, f"cinder-{volume}")
        cinder("POST", f"/volumes/{volume}/action", {"os-unmanage": None})
        volume = manage("cinder-unmanaged-" + wait("volume", volume, "deleted"))
        delete("volume", volume)
        volume = manage(f"cinder-{volume}")
        self.assertEqual(self.gateway.call("GET", f"/volumes/cinder-{volume}")["uuid"], identity)

    def test_multiattach(self) -> None:
        cinder("POST", "/types", {"volume_type": {"name": "shared", "extra_specs": {"multiattach": "<is> True"}}})
        volume = create("volume", size=1, volume_type="shared")
        attachments = []
        for connector in CONNECTOR, CONNECTOR, {"host": "other", "initiator": "iqn.1993-08.org.debian:01:other"}:
            attachments.append(reserve(volume))
            connect(attachments[-1], connector)
        for attachment, hosts in zip(attachments, (2, 1, 0)):
            delete("attachment", attachment)
            self.assertEqual(len(self.gateway.call("GET", "/attachments")), hosts)

    def test_cycles(self) -> None:
        volume = create("volume", size=1)
        for _ in range(200):
            attachment = reserve(volume)
            lun = connect(attachment, CONNECTOR)["target_lun"]
            self.assertEqual([a["lun"] for a in self.gateway.call("GET", "/attachments")], [lun])
            cinder("DELETE", f"/attachments/{attachment}")
            self.assertEqual(self.gateway.call("GET", "/attachments"), [])
        self.assert_no_orphans("after 200 cycles")
