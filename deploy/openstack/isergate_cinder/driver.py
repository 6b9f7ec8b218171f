"""The class that Cinder loads. See docs/hosts/openstack.md."""

from __future__ import annotations

import contextlib
import fnmatch
from collections.abc import Iterator, Mapping
from typing import Any

from cinder import exception
from cinder.volume import configuration, driver, volume_types
from oslo_config import cfg, types
from oslo_log import log

from isergate_cinder import __version__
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
    cfg.ListOpt("isergate_iser_hosts", default=[], help="Hosts that connect over iSER; wildcards are allowed. Others use TCP."),
    cfg.IntOpt("isergate_purge_after_days", default=7, min=0, max=3650, help="Days for which a deleted volume can be undeleted."),
    cfg.IntOpt("isergate_timeout", default=300, min=1, help="Seconds for which a request is retried."),
]
cfg.CONF.register_opts(OPTIONS, group=configuration.SHARED_CONF_GROUP)


class IsergateDriver(driver.ISCSIDriver):
    """Keeps no state of its own, so several cinder-volume services can run it at once."""

    VERSION = __version__
    SUPPORTS_ACTIVE_ACTIVE = True

    _backend: Backend

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.configuration.append_config_values(OPTIONS)

    @staticmethod
    def get_driver_options() -> list[Any]:
        return OPTIONS

    @contextlib.contextmanager
    def _gateway(self) -> Iterator[Backend]:
        try:
            yield self._backend
        except GatewayError as error:
            raise exception.VolumeBackendAPIException(data=str(error)) from error

    def do_setup(self, context: Any) -> None:
        conf = self.configuration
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
            gateway.create(volume.name_id, volume.size, _extra_specs(volume))

    def create_volume_from_snapshot(self, volume: Any, snapshot: Any) -> None:
        with self._gateway() as gateway:
            gateway.clone(volume.name_id, volume.size, _extra_specs(volume), snapshot.volume.name_id, snapshot.id)

    def create_cloned_volume(self, volume: Any, src_vref: Any) -> None:
        with self._gateway() as gateway:
            gateway.clone(volume.name_id, volume.size, _extra_specs(volume), src_vref.name_id)

    def extend_volume(self, volume: Any, new_size: int) -> None:
        with self._gateway() as gateway:
            gateway.extend(volume.name_id, new_size)

    def delete_volume(self, volume: Any) -> None:
        with self._gateway() as gateway:
            gateway.delete(volume.name_id)

    def create_snapshot(self, snapshot: Any) -> None:
        with self._gateway() as gateway:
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
        iser = any(fnmatch.fnmatchcase(host, pattern.lower()) for pattern in self.configuration.isergate_iser_hosts)
        with self._gateway() as gateway:
            connection = gateway.attach(volume.name_id, connector["initiator"], iser)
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


def _extra_specs(volume: Any) -> dict[str, str]:
    return dict(volume_types.get_volume_type_extra_specs(volume.volume_type_id)) if volume.volume_type_id else {}
