"""Cinder's operations in terms of the gateway's API. Each can be repeated after an interruption."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from isergate_cinder import specs
from isergate_cinder.client import Client, GatewayError

GIB = 1 << 30
SNAPSHOT_LABEL = "cinder.snapshot"
TEMPORARY_LABEL = "cinder.temporary"

# The name of a volume of any Cinder backend: a prefix and an ID.
_MANAGED_NAME = re.compile(r".+(?<!unmanaged-)([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})")
_MAX_NAME = 64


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

    def clone(
        self, volume: str, size_gib: int, extra_specs: Mapping[str, str], source: str, snapshot: str = "", temporary: bool = False
    ) -> None:
        """Clone a snapshot of the source, or else its current content."""
        fields, parent = specs.parse(extra_specs), self._find(source)
        if fields.pop("encrypt", False) and not parent["encoding"]["encrypted"]:
            raise GatewayError(f"cannot make an encrypted clone of the unencrypted volume {source}: retype it first")
        if temporary:
            fields.pop("history_seconds", None)
            fields.pop("cache", None)
            fields["labels"] = {TEMPORARY_LABEL: "true"}
        fields.update(name=self._prefix + volume, size_bytes=size_gib * GIB, snapshot=snapshot and _snapshot_name(snapshot))
        self._api.call("POST", f"/volumes/{parent['uuid']}/clone", fields)

    def extend(self, volume: str, size_gib: int) -> None:
        found = self._find(volume)
        if found["size_bytes"] < size_gib * GIB:
            self._api.call("PATCH", f"/volumes/{found['uuid']}", {"size_bytes": size_gib * GIB})

    def retype(self, volume: str, old_specs: Mapping[str, str], new_specs: Mapping[str, str]) -> bool:
        """Change a volume in place. Return False if it must be copied, to add or remove encryption."""
        old, new, found = specs.parse(old_specs), specs.parse(new_specs), self._find(volume)
        if "encrypt" in {*old, *new} and new.get("encrypt", False) != found["encoding"]["encrypted"]:
            return False
        self._change(found, old, new)
        return True

    def _change(self, found: Mapping[str, Any], old: Mapping[str, Any], new: Mapping[str, Any]) -> None:
        path = f"/volumes/{found['uuid']}"
        if request := specs.changes(old, new, clustered=bool(found.get("replicas") or found.get("owner"))):
            self._api.call("PATCH", path, request)
        if "labels" in {*old, *new}:
            self._api.call("PATCH", path + "/labels", {"remove": list(old.get("labels", {})), "set": new.get("labels", {})})

    def manageable(self) -> list[dict[str, Any]]:
        """Return the entries of Cinder's list of manageable volumes, including deleted ones."""
        return [
            {
                "reference": {"source-id": found["uuid"]} if "trash" in found else {"source-name": found["name"]},
                "size": _size_gib(found),
                "safe_to_manage": not _obstacle(found),
                "reason_not_safe": _obstacle(found),
                "cinder_id": _cinder_id(found),
                "extra_info": {"deleted": _given_name(found)} if "trash" in found else None,
            }
            for found in self._api.call("GET", "/volumes?deleted=include")
        ]

    def _unmanaged_name(self, name: str) -> str:
        match = _MANAGED_NAME.fullmatch(name)
        return f"{self._prefix}unmanaged-{match[1]}"[:_MAX_NAME] if match else name

    def _resolve(self, reference: Mapping[str, str]) -> Any:
        """Return the volume to manage. A live volume takes precedence over deleted ones of its name."""
        key = reference.get("source-id") or reference.get("source-name")
        if not isinstance(key, str):
            raise GatewayError("no volume is given: set source-name or source-id", reason="invalid_reference")
        names = {key, self._unmanaged_name(key)}
        matches = [v for v in self._api.call("GET", "/volumes?deleted=include") if names & {v["uuid"], v["name"], _given_name(v)}]
        matches = [v for v in matches if "trash" not in v] or matches
        if not matches:
            raise GatewayError(f"the token sees no volume {key}: its name must have the token's prefix", reason="invalid_reference")
        if len(matches) > 1:
            raise GatewayError(f"several volumes match {key}: give a UUID as source-id", reason="invalid_reference")
        if obstacle := _obstacle(matches[0]):
            raise GatewayError(f"cannot manage volume {key}: {obstacle}", reason="invalid_reference")
        return matches[0]

    def manageable_size(self, reference: Mapping[str, str]) -> int:
        return _size_gib(self._resolve(reference))

    def manage(self, volume: str, reference: Mapping[str, str], extra_specs: Mapping[str, str]) -> None:
        """Adopt a gateway volume. It is renamed last, so that deleting a failed attempt in Cinder spares it."""
        if self._api.if_exists("GET", self._path(volume)):
            return
        fields, found = specs.parse(extra_specs), self._resolve(reference)
        if fields.get("encrypt") and not found["encoding"]["encrypted"]:
            raise GatewayError(f"volume {found['name']} is not encrypted: use another type, and retype it", reason="type_mismatch")
        path = f"/volumes/{found['uuid']}"
        if "trash" in found:
            found = self._api.call("POST", path + "/undelete", {"as": self._unmanaged_name(_given_name(found))})
        if found["size_bytes"] % GIB:
            self._api.call("PATCH", path, {"size_bytes": _size_gib(found) * GIB})
        if fields.get("history_seconds", 0) < found.get("history", {}).get("seconds", 0):
            fields.pop("history_seconds", None)  # adopting a volume discards none of its past states
        self._change(found, {}, fields)
        self._api.call("POST", path + "/rename", {"name": self._prefix + volume})

    def unmanage(self, volume: str) -> None:
        if found := self._api.if_exists("GET", self._path(volume)):
            self._api.call("POST", f"/volumes/{found['uuid']}/rename", {"name": self._unmanaged_name(found["name"])})

    def delete(self, volume: str, temporary: bool = False) -> None:
        """A temporary volume is purged at once, if it was also created as one."""
        found = self._api.if_exists("GET", self._path(volume))
        if found is None:
            return
        temporary = temporary and TEMPORARY_LABEL in found.get("labels", {}) and not found["snapshots"]["count"]
        seconds = 0 if temporary else self._purge_after_days * 86400
        path = self._release(found)
        if not seconds and not found.get("bucket_down_since"):
            try:
                self._api.if_exists("DELETE", path, {"purge": True})
                return
            except GatewayError as error:
                if error.code != "unavailable":
                    raise
        # A purge needs the bucket. With the shortest delay, the gateway completes it after an outage.
        self._api.if_exists("DELETE", path, {"purge_after_seconds": seconds or 1})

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

    def attach(self, volume: str, initiator: str, iser: bool, fabric: str = "") -> dict[str, Any]:
        """Return the connection for os-brick. It is not exclusive, because of live migration.

        os-brick uses one transport for all paths. That is TCP unless an online portal serves the host's fabric.
        """
        reply = self._put_attachment(volume, initiator, "iser" if iser else "tcp")
        shared = [portal for portal in reply["portals"] if _serves_iser(portal, fabric)]
        iser = iser and any(portal["online"] for portal in shared)
        usable = shared if iser else [portal for portal in reply["portals"] if "tcp" in portal["transports"]]
        if not usable:
            raise GatewayError(f"no portal accepts TCP from {initiator}: add its host to isergate_iser_hosts, with a portal's fabric")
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

    def _put_attachment(self, volume: str, initiator: str, transport: str) -> Any:
        """State the transport that the host is meant to use, so that the gateway reports paths on the other one."""
        path = f"/volumes/{self._find(volume)['uuid']}/attachments/{quote(initiator, safe='')}"
        try:
            return self._api.call("PUT", path, {"transport": transport})
        except GatewayError as error:
            if error.code not in ("invalid", "forbidden"):
                raise
        # Gateways up to 0.6.0 refuse the field. Any other refusal comes again without it.
        return self._api.call("PUT", path, {})

    def detach(self, volume: str, initiator: str | None) -> None:
        """Detach one host, or all. On return they can no longer write."""
        found = self._api.if_exists("GET", self._path(volume))
        if found is None:
            return
        if initiator is None:
            self._api.if_exists("POST", f"/volumes/{found['uuid']}/detach-all")
        else:
            self._api.if_exists("DELETE", f"/volumes/{found['uuid']}/attachments/{quote(initiator, safe='')}")


def _serves_iser(portal: Mapping[str, Any], fabric: str) -> bool:
    """An unknown fabric, of the host or of the portal, matches any."""
    fabrics = portal.get("fabrics", [fabric])
    return "iser" in portal["transports"] and any(fabric.lower() in ("", name.lower()) for name in fabrics)


def _size_gib(found: Mapping[str, Any]) -> int:
    return (int(found["size_bytes"]) + GIB - 1) // GIB


def _given_name(found: Mapping[str, Any]) -> str:
    return str(found.get("trash", found)["name"])


def _cinder_id(found: Mapping[str, Any]) -> str | None:
    match = _MANAGED_NAME.fullmatch(found["name"])
    return match[1] if match and "trash" not in found else None


def _obstacle(found: Mapping[str, Any]) -> str | None:
    """Return why a volume cannot be managed."""
    if _cinder_id(found):
        return "it has the name of a Cinder volume: unmanage it, or rename it on the gateway"
    if found.get("mappings"):
        return "it is in use: detach or unmap it"
    return None


def _snapshot_name(snapshot: str) -> str:
    return f"snapshot-{snapshot}"  # the gateway refuses a bare UUID
