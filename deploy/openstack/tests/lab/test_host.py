"""Cinder's connections with os-brick and multipathd. It changes the host, so run it only in the guest."""

from __future__ import annotations

import contextlib
import itertools
import logging
import os
import random
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from os_brick import privileged
from os_brick.initiator import connector
from os_brick.privileged import rootwrap
from oslo_concurrency import lockutils

from cloud import CloudTest, act, cinder, connect, create, delete, reserve, until, wait

INITIATOR = Path("/etc/iscsi/initiatorname.iscsi").read_text().strip().removeprefix("InitiatorName=")
DRIVERS = {"tcp": "iscsi_tcp", "iser": "iscsi_iser"}
SYS = Path("/sys")

privileged.default.set_client_mode(False)  # already root
lockutils.set_defaults("/run/lock")
logging.disable(logging.WARNING)


class Disk:
    """An attachment, handled as Nova does. The hosts "iser" and "roce" are in isergate_iser_hosts."""

    def __init__(self, volume: str, host: str, multipath: bool = True) -> None:
        self.attachment = reserve(volume)
        self.connection = connect(self.attachment, {"host": host, "initiator": INITIATOR, "multipath": multipath})
        protocol = self.connection["driver_volume_type"]
        transport = "iser" if protocol == "iser" else "default"
        self.brick = connector.InitiatorConnector.factory(protocol, None, None, multipath, device_scan_attempts=5, transport=transport)

    def connect(self) -> str:
        """os-brick waits 10 s for udev and multipathd, and then returns one path. An emulated host can be slower."""
        for _ in range(5):
            device = self.brick.connect_volume(self.connection)
            if "multipath_id" in device or not self.brick.use_multipath:
                return str(device["path"])
            print("no multipath map yet: connecting again", flush=True)
            subprocess.run(["udevadm", "settle"], check=True)
        raise TimeoutError("os-brick has made no multipath map")

    def disconnect(self) -> None:
        self.brick.disconnect_volume(self.connection, None)


@contextlib.contextmanager
def attached(volume: str, host: str = "tcp", multipath: bool = True) -> Iterator[str]:
    disk = Disk(volume, host, multipath)
    yield disk.connect()
    disk.disconnect()
    cinder("DELETE", f"/attachments/{disk.attachment}")
    print(f"detached from {host}", flush=True)


def put(device: str, seed: object, size: int = 1 << 20) -> None:
    with open(device, "r+b") as disk:
        disk.write(random.Random(str(seed)).randbytes(size))
        disk.flush()
        os.fsync(disk.fileno())


def read_all(pattern: str) -> list[str]:
    return [path.read_text().strip() for path in SYS.glob(pattern)]


def killed_after(commands: int, call: Callable[[], object]) -> bool:
    """Run call in a process that is killed after that many commands. Return False if it needs fewer."""
    if pid := os.fork():
        status = os.waitpid(pid, 0)[1]
        assert status in (0, signal.SIGKILL), f"the call failed with status {status}"
        return status != 0
    execute, counter = rootwrap.custom_execute, itertools.count(1)

    def mortal_execute(*args: Any, **kwargs: Any) -> Any:
        try:
            return execute(*args, **kwargs)
        finally:
            if next(counter) == commands:
                os.kill(os.getpid(), signal.SIGKILL)

    rootwrap.custom_execute = mortal_execute
    try:
        call()
        os._exit(0)
    finally:
        os._exit(1)


class HostTest(CloudTest):
    def tearDown(self) -> None:
        super().tearDown()
        self.assert_disks(0)

    def assert_holds(self, device: str, seed: object, size: int = 1 << 20) -> None:
        with open(device, "rb") as disk:
            self.assertTrue(disk.read(size) == random.Random(str(seed)).randbytes(size), f"{device} does not hold {seed}")

    def assert_disks(self, disks: int, host: str = "tcp") -> None:
        def inventory() -> object:
            return (
                read_all("class/scsi_host/*/proc_name").count(DRIVERS[host]),
                read_all("class/iscsi_session/*/username"),
                [len(list(SYS.glob(pattern))) for pattern in ("class/scsi_device/*", "block/dm-*", "block/dm-*/slaves/*")],
            )

        sessions = 3 if disks else 0
        want = (sessions, ["isergate"] * sessions, [3 * disks, disks, 3 * disks])
        with contextlib.suppress(TimeoutError):  # os-brick returns before multipathd has added every path
            until("the map is complete", lambda: not disks or inventory() == want, 60)
        self.assertEqual(inventory(), want)

    def test_data(self) -> None:
        """Each transport reads what the other one wrote, also through snapshots and clones."""
        volume = create("volume", size=1)
        with attached(volume, "tcp") as device:
            self.assert_disks(1, "tcp")
            put(device, "first")
        snapshot = create("snapshot", volume_id=volume)
        with attached(volume, "iser") as device:
            self.assert_disks(1, "iser")
            self.assert_holds(device, "first")
            put(device, "second")
            clone = create("volume", size=1, source_volid=volume)
            with attached(create("volume", size=2, snapshot_id=snapshot), "iser") as restored:
                self.assert_disks(2, "iser")
                self.assert_holds(restored, "first")
                self.assert_no_orphans("with two disks")
        act(volume, "revert", snapshot_id=snapshot)
        with attached(clone, "tcp") as cloned, attached(volume, "tcp") as reverted:
            self.assert_holds(cloned, "second")
            self.assert_holds(reverted, "first")

    def test_fallback(self) -> None:
        """A RoCE host uses TCP, because the portals have only iWARP."""
        with attached(create("volume", size=1), "roce") as device:
            self.assert_disks(1, "tcp")
            put(device, "fallback")
            self.assert_holds(device, "fallback")

    def test_online_extension(self) -> None:
        volume = create("volume", size=1)
        disk = Disk(volume, "tcp")
        device = disk.connect()
        # os-brick rescans only the paths that udev has linked, and multipathd drops a map whose paths differ in size.
        self.assert_disks(1)
        until("udev has linked every path", lambda: len(disk.brick.get_volume_paths(disk.connection)) == 3)
        cinder("POST", f"/volumes/{volume}/action", {"os-extend": {"new_size": 2}})
        wait("volume", volume, "in-use")
        try:
            disk.brick.extend_volume(disk.connection)
        finally:
            self.assertEqual(read_all("block/sd*/size"), [str((2 << 30) // 512)] * 3)
        with open(device, "rb") as opened:
            self.assertEqual(opened.seek(0, os.SEEK_END), 2 << 30)
        disk.disconnect()

    def test_killed_connections(self) -> None:
        """os-brick is killed after its 1st, 3rd, 9th... command, and the call is repeated."""
        volume = create("volume", size=1)
        with attached(volume) as device:
            put(device, "kept")
        for power in itertools.count():
            disk = Disk(volume, "tcp")
            killed = killed_after(3**power, disk.connect)
            self.assert_holds(disk.connect(), "kept")
            self.assert_disks(1)
            killed |= killed_after(3**power, disk.disconnect)
            disk.disconnect()
            delete("attachment", disk.attachment)
            self.assert_disks(0)
            self.assert_no_orphans(f"after a kill at command {3**power}")
            if not killed:
                break

    def test_device_cycles(self) -> None:
        """One disk stays attached, as on a busy host. Each round reads what the previous one wrote.

        Most rounds use one path, because multipath is slow to set up under emulation.
        """
        volume = create("volume", size=1)
        with attached(create("volume", size=1)) as resident:
            put(resident, "resident")
            cycles = int(os.environ["CYCLES"])
            for cycle in range(cycles):
                with attached(volume, multipath=cycle >= cycles - 2) as device:
                    if cycle:
                        self.assert_holds(device, cycle - 1, 4096)
                    put(device, cycle, 4096)
            self.assert_disks(1)
            self.assert_no_orphans(f"after {cycles} cycles")
            self.assert_holds(resident, "resident")
