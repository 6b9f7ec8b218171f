"""Cinder's operations in terms of the gateway's API. Each can be repeated after an interruption."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from isergate_cinder import specs
from isergate_cinder.client import Client, GatewayError

GIB = 1 << 30
SNAPSHOT_LABEL = "cinder.snapshot"


class Backend:
    """Volumes are given by Cinder's name_id, snapshots by their ID, and hosts by initiator name."""

    def __init__(self, client: Client, prefix: str, purge_after_days: int) -> None:
        self._api = client
        self._prefix = prefix
        self._purge_after_days = purge_after_days

    def _path(self, volume: str) -> str:
        return "/volumes/" + quote(self._prefix + volume, safe="")

    def _find(self, volume: str) -> Any:
        # Reading first also moves the client off a node that hangs, before a request with a long timeout.
        return self._api.call("GET", self._path(volume))

    def check(self) -> None:
        """Raise GatewayError unless the token is valid and covers the prefix."""
        self._api.if_exists("GET", self._path("0"))

    def capacity(self) -> dict[str, Any]:
        """Return the fields of Cinder's statistics that come from the gateway."""
        reply = self._api.call("GET", "/capacity")
        limited = "quota_bytes" in reply
        return {
            "total_capacity_gb": reply["quota_bytes"] / GIB if limited else "infinite",
            "free_capacity_gb": reply["available_bytes"] / GIB if limited else "infinite",
            "provisioned_capacity_gb": reply["provisioned_bytes"] / GIB,
            "total_volumes": reply["volumes"],
        }

    def create(self, volume: str, size_gib: int, extra_specs: Mapping[str, str]) -> None:
        fields = specs.parse(extra_specs)
        self.check()
        self._api.call("POST", "/volumes", {**fields, "name": self._prefix + volume, "size_bytes": size_gib * GIB})

    def clone(self, volume: str, size_gib: int, extra_specs: Mapping[str, str], source: str, snapshot: str = "") -> None:
        """Clone a snapshot of the source, or else its current content."""
        fields, parent = specs.parse(extra_specs), self._find(source)
        if fields.pop("encrypt", False) and not parent["encoding"]["encrypted"]:
            raise GatewayError(f"cannot make an encrypted clone of the unencrypted volume {source}: retype it first")
        fields.update(name=self._prefix + volume, size_bytes=size_gib * GIB, snapshot=snapshot and _snapshot_name(snapshot))
        self._api.call("POST", f"/volumes/{parent['uuid']}/clone", fields)

    def extend(self, volume: str, size_gib: int) -> None:
        found = self._find(volume)
        if found["size_bytes"] < size_gib * GIB:
            self._api.call("PATCH", f"/volumes/{found['uuid']}", {"size_bytes": size_gib * GIB})

    def delete(self, volume: str) -> None:
        found = self._api.if_exists("GET", self._path(volume))
        if found is None:
            return
        days = self._purge_after_days
        path = self._release(found)
        self._api.if_exists("DELETE", path, {"purge_after_seconds": days * 86400} if days else {"purge": True})

    def _release(self, found: Mapping[str, Any]) -> str:
        """Remove the attachments that Cinder has lost track of, and return the volume's path."""
        if found.get("protected"):
            raise GatewayError(f"volume {found['name']} is protected on the gateway", "conflict", "volume_protected")
        path = f"/volumes/{found['uuid']}"
        self._api.if_exists("POST", path + "/detach-all")
        return path

    def create_snapshot(self, volume: str, snapshot: str) -> None:
        request = {"name": _snapshot_name(snapshot), "labels": {SNAPSHOT_LABEL: snapshot}, "retain": True}
        self._api.call("POST", f"/volumes/{self._find(volume)['uuid']}/snapshots", request)

    def delete_snapshot(self, volume: str, snapshot: str) -> None:
        if found := self._api.if_exists("GET", self._path(volume)):
            owners = [found["uuid"]]
        else:  # an operator has deleted the volume, whose purge now waits for this snapshot
            owners = [s["volume_uuid"] for s in self._api.call("GET", f"/snapshots?label={SNAPSHOT_LABEL}%3D{quote(snapshot)}")]
        for owner in owners:
            self._api.if_exists("DELETE", f"/volumes/{owner}/snapshots/{_snapshot_name(snapshot)}")

    def revert(self, volume: str, snapshot: str) -> None:
        name = _snapshot_name(snapshot)
        self._api.call("GET", f"{self._path(volume)}/snapshots/{name}")  # detach nothing if it is missing
        self._api.call("POST", self._release(self._find(volume)) + "/rollback", {"snapshot": name})

    def attach(self, volume: str, initiator: str, iser: bool) -> dict[str, Any]:
        """Return the connection for os-brick. It is not exclusive, because of live migration."""
        reply = self._api.call("PUT", f"/volumes/{self._find(volume)['uuid']}/attachments/{quote(initiator, safe='')}", {})
        iser = iser and any("iser" in portal["transports"] for portal in reply["portals"])
        usable = [portal for portal in reply["portals"] if ("iser" if iser else "tcp") in portal["transports"]]
        if not usable:
            raise GatewayError(f"no portal accepts TCP from {initiator}: add its host to isergate_iser_hosts")
        portals = [portal["address"] for portal in sorted(usable, key=lambda portal: not portal["online"])]
        data = {
            "target_discovered": False,
            "target_portal": portals[0],
            "target_iqn": reply["target"],
            "target_lun": reply["lun"],
            "target_portals": portals,
            "target_iqns": [reply["target"]] * len(portals),
            "target_luns": [reply["lun"]] * len(portals),
            "discard": True,
        }
        if chap := reply.get("chap"):
            data.update(auth_method="CHAP", auth_username=chap["user"], auth_password=chap["secret"])
        return {"driver_volume_type": "iser" if iser else "iscsi", "data": data}

    def detach(self, volume: str, initiator: str | None) -> None:
        """Detach one host, or all. On return they can no longer write."""
        found = self._api.if_exists("GET", self._path(volume))
        if found is None:
            return
        if initiator is None:
            self._api.if_exists("POST", f"/volumes/{found['uuid']}/detach-all")
        else:
            self._api.if_exists("DELETE", f"/volumes/{found['uuid']}/attachments/{quote(initiator, safe='')}")


def _snapshot_name(snapshot: str) -> str:
    return f"snapshot-{snapshot}"  # the gateway refuses a bare UUID
