"""memcached_binary.py BIN: clients of memcached's binary protocol with their default settings, and memccapable.

Each client runs without a login, with one that the node does not need, with `requirepass`, and with a wrong password.
"""

import subprocess
import sys
from pathlib import Path

import bmemcached
from children import Children
from larder_cluster import Node, free_ports

BIN = str(Path(sys.argv[1]).resolve())
HERE = Path(__file__).resolve().parent


def run(*command):
    subprocess.run(command, check=True, timeout=60, capture_output=True, text=True)


def python(port, *login):
    client = bmemcached.Client([f"127.0.0.1:{port}"], *login, socket_timeout=60)
    values = {"text": "grün", "bytes": b"\x00\xff", "number": 7, "list": [1, "two"], "long": "x" * 100_000}
    assert client.set_multi(values, time=100) == []
    assert client.get_multi([*values, "missing"]) == values
    assert not client.add("text", "other") and client.replace("text", "other")
    value, cas = client.gets("text")
    assert value == "other" and client.cas("text", "new", cas) and not client.cas("text", "newer", cas)
    assert client.incr("number", 5) == 12 and client.decr("number", 2) == 10
    assert client.delete("text") and client.get("text") is None
    [stats] = client.stats().values()
    assert int(stats["cas_badval"]) > 0
    assert client.flush_all() and client.get_multi(list(values)) == {}
    client.disconnect_all()


def dalli(port, *login):
    run("ruby", HERE / "memcached_dalli.rb", str(port), *login)


def memjs(port, *login):
    run("node", HERE / "memcached_memjs.cjs", str(port), *login)


def spymemcached(port, *login):
    run("java", "-cp", "/usr/share/java/spymemcached.jar", HERE / "Spymemcached.java", str(port), *login)


def php_sessions(port, *login):
    settings = {
        "session.save_handler": "memcached",
        "session.save_path": f"127.0.0.1:{port}",
        "session.use_cookies": 0,
        **dict(zip(["memcached.sess_sasl_username", "memcached.sess_sasl_password"], login, strict=False)),
    }
    flags = [word for name, value in settings.items() for word in ("-d", f"{name}={value}")]
    for step in ("login", "visit", "visit", "logout"):
        run("php", *flags, HERE / "memcached.php", str(port), step)


def start(children, name, *flags):
    [memcached_port] = free_ports(1)
    Node(children, BIN, "--memcached-port", memcached_port, *flags, name=name).start()
    return memcached_port


def is_refused(client, port):
    try:
        client(port, "app", "wrong")
    except (subprocess.CalledProcessError, bmemcached.exceptions.MemcachedException):
        return True
    return False


with Children() as children:
    unprotected = start(children, "unprotected")
    protected = start(children, "protected", "--requirepass", "secret")
    try:
        run("memccapable", "-h", "127.0.0.1", "-p", str(unprotected), "-t", "60")
        print("memccapable: ok")
        for client in (python, dalli, memjs, spymemcached, php_sessions):
            client(unprotected)
            client(unprotected, "app", "secret")
            client(protected, "app", "secret")
            assert is_refused(client, protected), f"{client.__name__} works with a wrong password"
            print(f"{client.__name__}: ok")
    except subprocess.CalledProcessError as failure:
        print(failure.stdout, failure.stderr)
        raise
