"""The class that Cinder loads. See docs/hosts/openstack.md."""

from __future__ import annotations

import contextlib
import fnmatch
from collections.abc import Iterator, Mapping
from typing import Any

from cinder import exception
from cinder.volume import configuration, driver, volume_types, volume_utils
from oslo_config import cfg, types
from oslo_log import log

from isergate_cinder import __version__, specs
from isergate_cinder.backend import Backend
from isergate_cinder.client import Client, GatewayError

LOG = log.getLogger(__name__)

OPTIONS = [
    cfg.ListOpt("isergate_api", default=[], help="API addresses of the gateway nodes, as https://HOST:PORT."),
    cfg.StrOpt("isergate_token", secret=True, help="API token with the role operator."),
    cfg.Opt(
        "isergate_prefix",
        type=types.String(regex=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,27}$"),
        default="cinder-",
        help="Prefix of the volume names. Do not change it while volumes exist.",
    ),
    cfg.ListOpt(
        "isergate_iser_hosts",
        item_type=types.String(regex=r"(?i)^[^=]*(=(RoCE|InfiniBand|iWARP))?$"),
        default=[],
        help="Hosts that connect over iSER, as HOST or HOST=FABRIC; wildcards are allowed. Others use TCP.",
    ),
    cfg.IntOpt("isergate_purge_after_days", default=7, min=0, max=3650, help="Days for which a deleted volume can be undeleted."),
    cfg.IntOpt("isergate_timeout", default=300, min=1, help="Seconds for which a request is retried."),
]
cfg.CONF.register_opts(OPTIONS, group=configuration.SHARED_CONF_GROUP)


class IsergateDriver(driver.ISCSIDriver):
    """Keeps no state of its own, so several cinder-volume services can run it at once."""

    VERSION = __version__
    SUPPORTS_ACTIVE_ACTIVE = True

    _backend: Backend
    _iser_hosts: list[tuple[str, str, str]]

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.configuration.append_config_values(OPTIONS)

    @staticmethod
    def get_driver_options() -> list[Any]:
        return OPTIONS

    @contextlib.contextmanager
    def _gateway(self, takes_snapshot: bool = False, reference: object = None) -> Iterator[Backend]:
        """Translate the backend's errors to those that Cinder acts on."""
        try:
            yield self._backend
        except GatewayError as error:
            if takes_snapshot and (error.code, error.reason) == ("conflict", "limit_reached"):
                raise exception.SnapshotLimitReached(str(error)) from error  # Cinder then renews a cached image
            if error.reason == "invalid_reference":
                raise exception.ManageExistingInvalidReference(existing_ref=reference, reason=str(error)) from error
            if error.reason == "type_mismatch":
                raise exception.ManageExistingVolumeTypeMismatch(reason=str(error)) from error
            raise exception.VolumeBackendAPIException(data=str(error)) from error

    def do_setup(self, context: Any) -> None:
        conf = self.configuration
        self._iser_hosts = [entry.lower().partition("=") for entry in conf.isergate_iser_hosts]
        if not conf.isergate_token:
            raise exception.InvalidInput(reason="isergate_token is not set")
        if not conf.driver_ssl_cert_verify:
            LOG.warning("The gateway's certificate is not checked: set driver_ssl_cert_verify")
        verify = conf.driver_ssl_cert_verify and (conf.driver_ssl_cert_path or True)
        try:
            client = Client(conf.isergate_api, conf.isergate_token, verify, conf.isergate_timeout)
        except GatewayError as error:
            raise exception.InvalidInput(reason=f"isergate_api: {error}") from error
        self._backend = Backend(client, conf.isergate_prefix, conf.isergate_purge_after_days)

    def check_for_setup_error(self) -> None:
        with self._gateway() as gateway:
            gateway.check()

    def _update_volume_stats(self) -> None:
        with self._gateway() as gateway:
            self._stats = {
                "volume_backend_name": self.configuration.safe_get("volume_backend_name") or "isergate",
                "vendor_name": "isergate",
                "driver_version": self.VERSION,
                "storage_protocol": "iSCSI",
                "multiattach": True,
                "QoS_support": True,
                "online_extend_support": True,
                "sparse_copy_volume": True,
                # The quota bounds the provisioned sizes, so the scheduler must not oversubscribe it.
                "thick_provisioning_support": True,
                "thin_provisioning_support": False,
                "reserved_percentage": self.configuration.safe_get("reserved_percentage"),
                "filter_function": self.get_filter_function(),
                "goodness_function": self.get_goodness_function(),
                **gateway.capacity(),
            }

    def create_volume(self, volume: Any) -> None:
        with self._gateway() as gateway:
            gateway.create(volume.name_id, volume.size, _type_specs(volume.volume_type_id))

    def create_volume_from_snapshot(self, volume: Any, snapshot: Any) -> None:
        self._clone(volume, snapshot.volume.name_id, snapshot.id)

    def create_cloned_volume(self, volume: Any, src_vref: Any) -> None:
        self._clone(volume, src_vref.name_id, "")

    def _clone(self, volume: Any, source: str, snapshot: str) -> None:
        with self._gateway(takes_snapshot=True) as gateway:
            gateway.clone(volume.name_id, volume.size, _type_specs(volume.volume_type_id), source, snapshot, _is_temporary(volume))

    def retype(self, context: Any, volume: Any, new_type: Any, diff: Any, host: Any) -> tuple[bool, None]:
        with self._gateway() as gateway:
            return gateway.retype(volume.name_id, _type_specs(volume.volume_type_id), _type_specs(new_type["id"])), None

    def get_manageable_volumes(
        self, cinder_volumes: Any, marker: Any, limit: int, offset: int, sort_keys: list[str], sort_dirs: list[str]
    ) -> Any:
        with self._gateway() as gateway:
            entries = gateway.manageable()
        ids = {volume.name_id: volume.id for volume in cinder_volumes}  # they differ after a migration
        for entry in entries:
            entry["cinder_id"] = ids.get(entry["cinder_id"])
        return volume_utils.paginate_entries_list(entries, marker, limit, offset, sort_keys, sort_dirs)

    def manage_existing_get_size(self, volume: Any, existing_ref: Mapping[str, str]) -> int:
        with self._gateway(reference=existing_ref) as gateway:
            return gateway.manageable_size(existing_ref)

    def manage_existing(self, volume: Any, existing_ref: Mapping[str, str]) -> None:
        with self._gateway(reference=existing_ref) as gateway:
            gateway.manage(volume.name_id, existing_ref, _type_specs(volume.volume_type_id))

    def unmanage(self, volume: Any) -> None:
        with self._gateway() as gateway:
            gateway.unmanage(volume.name_id)

    def extend_volume(self, volume: Any, new_size: int) -> None:
        with self._gateway() as gateway:
            gateway.extend(volume.name_id, new_size)

    def delete_volume(self, volume: Any) -> None:
        with self._gateway() as gateway:
            gateway.delete(volume.name_id, _is_temporary(volume))

    def create_snapshot(self, snapshot: Any) -> None:
        with self._gateway(takes_snapshot=True) as gateway:
            gateway.create_snapshot(snapshot.volume.name_id, snapshot.id)

    def delete_snapshot(self, snapshot: Any) -> None:
        with self._gateway() as gateway:
            gateway.delete_snapshot(snapshot.volume.name_id, snapshot.id)

    def revert_to_snapshot(self, context: Any, volume: Any, snapshot: Any) -> None:
        with self._gateway() as gateway:
            gateway.revert(volume.name_id, snapshot.id)

    def snapshot_revert_use_temp_snapshot(self) -> bool:
        return False  # a rollback happens entirely or not at all

    def initialize_connection(self, volume: Any, connector: Mapping[str, Any], **kwargs: Any) -> dict[str, Any]:
        host = (connector.get("host") or "").lower()
        fabric = next((fabric for pattern, _, fabric in self._iser_hosts if fnmatch.fnmatchcase(host, pattern)), None)
        with self._gateway() as gateway:
            connection = gateway.attach(volume.name_id, connector["initiator"], fabric is not None, fabric or "")
        if fabric is not None and connection["driver_volume_type"] != "iser":
            LOG.warning(
                "Host %s attaches volume %s over TCP, because no online portal offers iSER on its fabric. "
                "It keeps TCP until its last volume is detached: correct the portals or isergate_iser_hosts, then migrate its instances",
                host,
                volume.id,
            )
        connection["data"]["volume_id"] = volume.id
        return connection

    def terminate_connection(self, volume: Any, connector: Mapping[str, Any] | None, **kwargs: Any) -> None:
        initiator = None
        if connector is not None:
            self.validate_connector(connector)
            initiator = connector["initiator"]
            # The instances of a host share its LUN. The list still has the attachment that is ending.
            if sum((a.connector or {}).get("initiator") == initiator for a in volume.volume_attachment) > 1:
                return
        with self._gateway() as gateway:
            gateway.detach(volume.name_id, initiator)

    # Cinder requires these three. An attachment needs no export.

    def create_export(self, context: Any, volume: Any, connector: Any) -> None:
        pass

    def ensure_export(self, context: Any, volume: Any) -> None:
        pass

    def remove_export(self, context: Any, volume: Any) -> None:
        pass


def _type_specs(type_id: str | None) -> dict[str, str]:
    """Return a volume type's extra specs, with the limits of its back-end QoS spec."""
    if not type_id:
        return {}
    qos = volume_types.get_volume_type_qos_specs(type_id)["qos_specs"]
    limits = qos["specs"] if qos and qos["consumer"] != "front-end" else {}
    if ignored := sorted(set(limits) - set(specs.QOS_KEYS)):  # they may be meant for another backend
        LOG.warning("The gateway cannot enforce %s of QoS spec %s: use %s", ignored, qos["name"], " or ".join(specs.QOS_KEYS))
    return specs.with_qos(volume_types.get_volume_type_extra_specs(type_id), limits)


def _is_temporary(volume: Any) -> bool:
    """Recognize the clone that a backup reads. A migration's volumes use no quota either, but hold user data."""
    return not getattr(volume, "use_quota", True) and not volume.migration_status and (volume.display_name or "").startswith("backup-vol-")
