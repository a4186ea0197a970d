import itertools
import threading
from contextlib import ExitStack, closing

import django
import pytest
import redis
import redis.asyncio
from django.conf import settings
from redis.crc import key_slot
from support import HOST, PATIENT, Blocking, Call, Node, until

from larder_cache import AsyncCache, Cache, _core, _runtime, _server

settings.configure(ALLOWED_HOSTS=["*"], ROOT_URLCONF="django_site", SECRET_KEY="test")
django.setup()


@pytest.fixture(autouse=True)
def no_shared_state():
    """Ends the background work for a test's ports, which another test may get."""
    yield
    for core in _core.cores:
        core.server.is_closed = True


@pytest.fixture(autouse=True)
def long_leases(monkeypatch):
    """No lease lapses, whether the machine stalls or a release is missing."""
    monkeypatch.setattr("larder_cache._core.LEASE_MS", 600_000)


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def start(stack, tmp_path):
    numbers = itertools.count()
    return lambda *flags, **options: stack.enter_context(Node(tmp_path / str(next(numbers)), *flags, **options))


@pytest.fixture
def node(start):
    return start()


@pytest.fixture(params=["LARDER", "REDIS"])
def either(start, request):
    return start(kind=request.param)


@pytest.fixture
def cluster(stack, tmp_path):
    """Three shards. Each node's `key` is a hash tag that it owns."""
    flags = ["--cluster-secret", "of the tests", "--cluster-replicas", 0]
    nodes = [Node(tmp_path / f"shard-{number}", *flags, is_cluster=True) for number in range(3)]
    for node in nodes:
        node.flags += ["--cluster-nodes", " ".join(founder.bus for founder in nodes)]
        # A founder answers no client until the others run.
        node.spawn()
        stack.callback(node.kill)

    def owners(node):
        with redis.Redis(host=HOST, port=node.port, protocol=2) as client:
            ranges = client.execute_command("CLUSTER", "SLOTS")
        ports = [primary[1] for first, last, primary, *_ in sorted(ranges) for _ in range(first, last + 1)]
        return all(ports.count(each.port) >= 5461 for each in nodes) and ports

    for node in nodes:
        until(lambda node=node: b"cluster_state:ok" in node.run("CLUSTER", "INFO"))
        ports = until(lambda node=node: owners(node))
        node.key = next(f"{{{n}}}" for n in itertools.count() if ports[key_slot(b"%d" % n)] == node.port)
    return nodes


@pytest.fixture(params=[redis, redis.asyncio], ids=["sync", "async"])
def library(request):
    return request.param


@pytest.fixture
def connect(library, stack):
    """Each cache has a class of its own, so it shares nothing, as if in another process."""

    def connect(target, **options):
        client = library.Redis(host=HOST, port=target.port) if isinstance(target, Node) else target
        options = PATIENT | options
        cache = type("Separate", (Cache if library is redis else AsyncCache,), {})(client, **options)
        return stack.enter_context(closing(cache if library is redis else Blocking(cache)))

    return connect


@pytest.fixture
def waiting(monkeypatch):
    """The callers that are waiting for another one in this process, which no server can see."""
    callers = []
    for runtime in _runtime.Threads, _runtime.Tasks:

        async def wait(self, signal, seconds, original=runtime.wait):
            callers.append(None)
            try:
                await original(self, signal, 600)
            finally:
                callers.pop()

        monkeypatch.setattr(runtime, "wait", wait)
    return callers


@pytest.fixture
def write_beside_repetition(node, monkeypatch, waiting):
    """Restarts the node, and holds a repeated deletion back until a write has ended or waits for it."""
    held = []
    released = threading.Event()

    async def call(self, *command, original=_server.Server.call):
        if command[0] == "DEL":
            held.append(command)
            while not released.is_set():
                await self.runtime.sleep(0.01)
        return await original(self, *command)

    def run(write):
        monkeypatch.setattr(_server.Server, "call", call)
        node.start()
        until(lambda: held)
        writing = Call(write)
        until(lambda: waiting or writing.done())
        released.set()
        writing.result()
        until(lambda: node.calls("del"))

    yield run
    released.set()
