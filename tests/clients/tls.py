"""tls.py BIN RUST-CLIENTS: six real clients use a node, its replica and a cluster, none of which has a port without TLS.

Each client shows `own.crt` of the working directory, and logs in as the user `app`. It writes and reads 20 keys, and is denied
another one. The modes are `node`, `replica` (only reads), `cluster`, and `anonymous` (a node, without a certificate).

redis-cli and redis-py run here, `tls.cjs` runs ioredis and node-redis, and RUST-CLIENTS runs redis-rs and fred.
"""

import os
import subprocess
import sys
from pathlib import Path

import redis
from children import Children, wait_for
from larder_cluster import Node, count, free_ports, make_founders

BIN, RUST_CLIENTS = (str(Path(path).absolute()) for path in sys.argv[1:])
NODE_SCRIPT = Path(__file__).absolute().with_name("tls.cjs")

# The `openssl` calls, in order: they create a CA, and a certificate for the node and for clients.
CERTIFICATES = """
req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=authority -addext keyUsage=keyCertSign -keyout ca.key -out ca.crt
req -newkey rsa:2048 -nodes -subj /CN=localhost -keyout own.key -out own.csr
x509 -req -days 2 -in own.csr -CA ca.crt -CAkey ca.key -CAcreateserial -extfile names -out own.crt
"""


def make_certificates(folder):
    (folder / "names").write_text("basicConstraints=CA:FALSE\nsubjectAltName=DNS:localhost,IP:127.0.0.1\n")
    for step in CERTIFICATES.strip().splitlines():
        subprocess.run(["openssl", *step.split()], cwd=folder, check=True, capture_output=True)


def options(port, user="admin", has_certificate=True):
    own = {"ssl_certfile": "own.crt", "ssl_keyfile": "own.key"} if has_certificate else {}
    return {"host": "127.0.0.1", "port": port, "username": user, "password": "secret", "ssl": True, "ssl_ca_certs": "ca.crt", **own}


def entries(library):
    return {f"app:{library}:{number}": b"x" * (1 + number**4) for number in range(20)}


def cli(port, user, *words, lines=b"", has_certificate=True):
    own = ["--cert", "own.crt", "--key", "own.key"] if has_certificate else []
    command = ["redis-cli", "-p", str(port), "--tls", "--cacert", "ca.crt", *own, "--user", user, "--pass", "secret", *words]
    return subprocess.run(command, input=lines, capture_output=True).stdout


def use_redis_cli(mode, port):
    values = entries("redis-cli")
    writes = [] if mode == "replica" else [f"SET {key} {value.decode()}" for key, value in values.items()]
    lines = "\n".join([*writes, *(f"GET {key}" for key in values), "GET other\n"]).encode()
    output = cli(port, "app", "-c", lines=lines, has_certificate=mode != "anonymous")
    *replies, denied = [line for line in output.splitlines() if line and not line.startswith(b"-> Redirected")]
    assert replies == [b"OK"] * len(writes) + list(values.values()) and denied.startswith(b"NOPERM"), output[:1000]


def use_redis_py(mode, port):
    client = (redis.RedisCluster if mode == "cluster" else redis.Redis)(**options(port, "app", mode != "anonymous"))
    for key, value in entries("redis-py").items():
        assert mode == "replica" or client.set(key, value)
        assert client.get(key) == value
    try:
        client.get("other")
    except redis.exceptions.NoPermissionError:
        return
    raise AssertionError("the user has read a key of another one")


def use(mode, port):
    print(mode, flush=True)
    use_redis_cli(mode, port)
    use_redis_py(mode, port)
    programs = [["node", NODE_SCRIPT, "ioredis"], ["node", NODE_SCRIPT, "node-redis"]]
    if mode != "anonymous":
        programs += [[RUST_CLIENTS, "redis-rs"], [RUST_CLIENTS, "fred"]]
    for program in programs:
        subprocess.run([*program, mode, str(port)], check=True)


def tls_node(children, port, more):
    flags = f"""--port 0 --tls-port {port} --workers 2
        --tls-cert-file ../own.crt --tls-key-file ../own.key --tls-ca-cert-file ../ca.crt
        --user default off --user admin on >secret ~* &* +@all --user app on >secret ~app:* +@all -@admin"""
    return Node(children, BIN, *flags.split(), *more.split(), port=port)


def start(node):
    """Starts a node, and returns a client of its administrator."""
    node.run()
    wait_for("the node answers", lambda: cli(node.port, "admin", "ACL", "WHOAMI") == b"admin\n")
    return redis.Redis(**options(node.port))


def node_and_replica(children):
    port, replica_port = free_ports(2)
    primary = start(tls_node(children, port, "--user replica on >copy +psync +replconf +ping"))
    replica = start(tls_node(children, replica_port, f"--replicaof 127.0.0.1 {port} --tls-replication yes --masteruser replica --masterauth copy"))
    use("node", port)
    wait_for("the replica has the keys", lambda: replica.info()["master_link_status"] == "up" and replica.dbsize() == 6 * 20)
    use("replica", replica_port)
    assert b"PONG" not in cli(port, "app", "PING", has_certificate=False), "a client needs a certificate"
    assert primary.config_set("tls-auth-clients", "no")
    use("anonymous", port)
    for name in replica_port, port:
        children.kill(str(name))


def cluster(children):
    ports = free_ports(3)
    founders = [tls_node(children, port, "--tls-cluster yes") for port in ports]
    make_founders(founders, replicas=0)
    nodes = [start(node) for node in founders]

    def is_settled(port):
        lines = cli(port, "admin", "CLUSTER", "NODES").decode().strip().splitlines()
        held = sorted(sum(map(count, line.split()[8:])) for line in lines if "@" in line)
        return held == [5461, 5461, 5462] and b"cluster_state:ok" in cli(port, "admin", "CLUSTER", "INFO")

    wait_for("each node has its slots", lambda: all(map(is_settled, ports)), 60)
    use("cluster", ports[0])
    sizes = [node.dbsize() for node in nodes]
    assert all(sizes) and sum(sizes) == 6 * 20, sizes


def main():
    with Children() as children:
        make_certificates(children.folder)
        os.chdir(children.folder)
        node_and_replica(children)
        cluster(children)


main()
