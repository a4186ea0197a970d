"""Servers, gates, and a blocking view of AsyncCache, so that each test covers both classes."""

import asyncio
import contextvars
import os
import signal
import socket
import subprocess
import threading
import time
import uuid
from concurrent.futures import Future
from contextlib import suppress

import redis

HOST = "127.0.0.1"
PATIENCE = 40
# With these settings, a call that waits for no reason fails its test.
PATIENT = {"server_timeout": PATIENCE, "wait_max": 600, "load_max": 600}


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        with suppress(redis.RedisError):
            if result := condition():
                return result
        time.sleep(0.01)
    raise AssertionError("the condition never held")


class Call(Future):
    """A call in another thread."""

    def __init__(self, function, *args, **kwargs):
        def run():
            try:
                self.set_result(function(*args, **kwargs))
            except BaseException as error:  # noqa: BLE001
                self.set_exception(error)

        super().__init__()
        self.set_running_or_notify_cancel()
        threading.Thread(target=run, daemon=True).start()

    def result(self):
        return super().result(PATIENCE)


class Gate:
    """A loader that returns or raises its outcome once the gate is open."""

    def __init__(self, outcome):
        self.outcome = outcome
        self.calls = []
        self.opened = threading.Event()

    def __call__(self):
        self.calls.append(None)
        assert self.opened.wait(2 * PATIENCE)
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        return self.outcome

    def start(self, method, key, **kwargs):
        self.call = Call(method, key, self, **kwargs)
        until(lambda: self.calls)
        return self

    def finish(self):
        self.opened.set()
        return self.call.result()


def never():
    raise AssertionError("the loader was called")


def is_cached(method, key):
    return method(key, lambda: uuid.uuid4().hex) == method(key, lambda: uuid.uuid4().hex)


class Node:
    def __init__(self, folder, *flags, kind="LARDER", is_cluster=False):
        os.makedirs(folder, exist_ok=True)
        self.folder = folder
        self.reservations = []
        self.port = self.reserve()
        self.flags = [*flags, "--bind", HOST, "--port", self.port]
        if is_cluster:
            self.forward_port = self.reserve()
            bus_port = self.reserve()
            self.bus = f"{HOST}:{self.port}@{bus_port}"
            self.flags += ["--bus-port", bus_port, "--forward-port", self.forward_port]
        self.kind = kind
        self.url = f"redis://{HOST}:{self.port}"
        self.client = redis.Redis.from_url(self.url, protocol=2, socket_timeout=PATIENCE)
        self.run = self.client.execute_command

    def reserve(self):
        """Binds a port without listening, so that no other test gets it while the server is down."""
        reservation = socket.socket()
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind((HOST, 0))
        self.reservations.append(reservation)
        return reservation.getsockname()[1]

    def spawn(self, kind=None):
        command = [os.environ[f"TEST_{kind or self.kind}"], *map(str, self.flags)]
        self.process = subprocess.Popen(command, cwd=self.folder)

    def start(self, kind=None):
        self.spawn(kind)
        try:
            until(self.client.ping)
        except BaseException:
            self.kill()
            raise
        return self

    def kill(self, *_):
        self.process.kill()
        self.process.wait()

    __enter__ = start
    __exit__ = kill

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def is_replicated(self):
        """Whether the cluster has recorded that a replica may take over."""
        command = [self.process.args[0], "cluster", "status", "--at", f"{HOST}:{self.port}"]
        status = subprocess.run(command, capture_output=True, text=True, check=False)
        return status.returncode == 0 and "not in sync" not in status.stdout and "only copy" not in status.stdout

    def calls(self, command):
        return self.client.info("commandstats").get(f"cmdstat_{command}", {}).get("calls", 0)

    def status(self, key):
        return self.run("CACHE.GET", key, "LEASE", 600_000)[1].decode()


class Blocking:
    def __init__(self, cache):
        self.cache = cache
        self.loop = asyncio.new_event_loop()
        self.thread = Call(self.loop.run_forever)

    def run(self, work):
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(2 * PATIENCE)

    def get_or_load(self, key, loader, **kwargs):
        def load():
            return asyncio.wrap_future(Call(contextvars.copy_context().run, loader))

        return self.run(self.cache.get_or_load(key, load, **kwargs))

    def set(self, key, value):
        return self.run(self.cache.set(key, value))

    def delete(self, key):
        return self.run(self.cache.delete(key))

    def invalidate(self, *tags):
        return self.run(self.cache.invalidate(*tags))

    def close(self):
        self.run(self.cache.aclose())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.result()
        self.loop.close()
