"""The driver calls that need a backup or image service, made directly with Cinder's own classes.

The argument is the directory of services.py, whose database this uses.
"""

from __future__ import annotations

import sys
import unittest
from typing import Any
from unittest import mock

from cinder import context, exception, objects
from cinder.common import config

from isergate_cinder.client import Client, GatewayError


class DriverTest(unittest.TestCase):
    def setUp(self) -> None:
        # These modules need the registered objects.
        from cinder.volume import configuration, volume_types

        from isergate_cinder.driver import OPTIONS, IsergateDriver

        self.context = context.RequestContext("admin", "direct", is_admin=True)
        self.driver = IsergateDriver(configuration=configuration.Configuration(OPTIONS, config_group="isergate"))
        self.driver.do_setup(self.context)
        type_id = volume_types.get_default_volume_type()["id"]
        self.volume = objects.Volume(self.context, size=1, project_id="direct", display_name="backup-vol-1", volume_type_id=type_id)
        self.volume.create()
        self.driver.create_volume(self.volume)
        self.addCleanup(self.driver.delete_volume, self.volume)

    def is_kept(self, volume: Any) -> bool:
        self.driver.delete_volume(objects.Volume.get_by_id(self.context, volume.id))
        return any(entry["extra_info"] == {"deleted": f"cinder-{volume.id}"} for entry in self.driver._backend.manageable())

    def test_only_the_clone_of_a_backup_is_purged(self) -> None:
        self.assertFalse(self.is_kept(self.driver._create_temp_cloned_volume(self.context, self.volume)))
        self.volume.use_quota = False  # as after a failed migration
        self.volume.save()
        self.assertTrue(self.is_kept(self.volume))

    def test_fallback_is_logged(self) -> None:
        for host, warnings in {"roce": 1, "iser": 0, "unlisted": 0}.items():
            with mock.patch("isergate_cinder.driver.LOG") as log:
                self.driver.initialize_connection(self.volume, {"host": host, "initiator": "iqn.2004-10.com.example:direct"})
            self.assertEqual(log.warning.call_count, warnings, host)

    def test_exhausted_image(self) -> None:
        with mock.patch.object(Client, "call", side_effect=GatewayError("100% of the clones", "conflict", "limit_reached")):
            with self.assertRaisesRegex(exception.SnapshotLimitReached, "100% of the clones"):
                self.driver.create_cloned_volume(self.volume, self.volume)
            self.assertRaises(exception.VolumeBackendAPIException, self.driver.create_volume, self.volume)


if __name__ == "__main__":
    objects.register_all()
    config.CONF(["--config-file", f"{sys.argv.pop()}/cinder.conf"], project="cinder")
    unittest.main()
