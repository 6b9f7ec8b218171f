"""Runs Cinder's API, scheduler and volume manager in one process, and starts it again when it is killed.

The argument is a directory with cinder.conf. While it has a file named "kill", the next request that
changes the gateway kills the services, before Cinder learns its result.
"""

from __future__ import annotations

import eventlet

eventlet.monkey_patch()

import os
import signal
import sys
from pathlib import Path
from typing import Any

from cinder import objects

objects.register_all()

from cinder import rpc, service
from cinder.common import config
from cinder.db import migration
from oslo_log import log

from isergate_cinder.client import Client

STATE = Path(sys.argv[1])
SUPERVISOR = os.getpid()


def serve() -> None:
    call = Client.call

    def mortal_call(self: Client, method: str, *args: Any) -> Any:
        reply = call(self, method, *args)
        if method != "GET" and (STATE / "kill").exists():
            (STATE / "kill").unlink()
            os.kill(os.getpid(), signal.SIGKILL)
        return reply

    setattr(Client, "call", mortal_call)
    rpc.init(config.CONF)
    # A process has one service ID, the last one. The volume manager needs it for heartbeats and cleanup.
    service.Service.create(binary="cinder-scheduler").start()
    service.Service.create(binary="cinder-volume", host="lab@isergate", service_name="isergate", coordination=True).start()
    service.WSGIService("osapi_volume").start()
    while os.getppid() == SUPERVISOR:
        eventlet.sleep(0.5)
    os._exit(0)


config.CONF(["--config-file", str(STATE / "cinder.conf")], project="cinder")
log.setup(config.CONF, "cinder")
migration.db_sync()
while pid := os.fork():
    if os.waitpid(pid, 0)[1] != signal.SIGKILL:
        sys.exit("the services have failed")
serve()
