"""A cluster of Larder's processes on free ports, for scripts that try clients on it."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

SECRET = "of the ride"
# The time limit for any condition, in seconds.
PATIENCE = 60
# The system may offer a port again until its server has started.
_given_ports = set()


def free_ports(count):
    ports = set()
    while len(ports) < count:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            ports |= {probe.getsockname()[1]} - _given_ports
    _given_ports.update(ports)
    return list(ports)


def count(slots):
    """How many slots a range has, as CLUSTER NODES spells it."""
    first, _, last = slots.partition("-")
    return 0 if slots.startswith("[") else int(last or first) - int(first) + 1


class Node:
    def __init__(self, binary, folder, port, bus, more, forward_port=0):
        self.port, self.bus, self.forward_port = port, bus, forward_port
        args = [binary, "--port", port, "--bus-port", bus, "--bind", "127.0.0.1", "--dir", f"{folder}/{port}", "--save", ""]
        args += ["--cluster-secret", SECRET, "--forward-port", forward_port, *more]
        self.args, self.log = [str(arg) for arg in args], f"{folder}/{port}.log"
        self.run()

    def run(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.args, stdout=log, stderr=log)

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def ask(self, *words):
        """The reply to a command as text; empty if there is none."""
        try:
            with socket.create_connection(("127.0.0.1", self.port), timeout=5) as link:
                link.sendall(f"*{len(words)}\r\n".encode() + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in map(str.encode, words)))
                with link.makefile("rb") as reader:
                    head = reader.readline().decode().rstrip()
                    return reader.read(int(head[1:])).decode() if head.startswith("$") else head
        except OSError:
            return ""

    def cluster_nodes(self):
        """The node's view of each node: id, port, role, whether it is up, its slots (migrating ones in brackets), and its primary."""
        nodes = []
        text = self.ask("CLUSTER", "NODES")
        # During a full resync, a replica replies LOADING, as in Redis.
        if text.startswith("-LOADING"):
            return []
        for line in text.splitlines():
            words = line.split()
            flags = words[2].split(",")
            port = int(words[1].split("@")[0].rsplit(":", 1)[1])
            up = "fail" not in flags and "fail?" not in flags
            nodes.append((words[0], port, "master" if "master" in flags else "slave", up, words[8:], words[3]))
        return nodes


class Cluster:
    """Starts `founders` nodes, and reserves ports for `spares` more, which `join` starts."""

    def __init__(self, binary, founders=6, spares=2, replicas=1, forward_ports=None):
        self.binary, self.replicas = os.path.abspath(binary), str(replicas)
        self.folder = tempfile.mkdtemp(prefix="larder-cluster-")
        ports = free_ports(2 * (founders + spares))
        self.port_pairs = list(zip(ports[::2], ports[1::2]))
        names = " ".join(f"127.0.0.1:{port}@{bus}" for port, bus in self.port_pairs[:founders])
        forward_ports = forward_ports or [0] * founders
        self.nodes = []
        for (port, bus), forward_port in zip(self.port_pairs, forward_ports):
            self.start(port, bus, ["--cluster-nodes", names], forward_port)

    def start(self, port, bus, more, forward_port=0):
        more = ["--cluster-replicas", self.replicas, *more]
        self.nodes.append(Node(self.binary, self.folder, port, bus, more, forward_port))

    def start_alone(self):
        """Starts a node that knows no others. redis-cli expects its port for other nodes 10000 above the one for clients."""
        port = next(port for port in iter(lambda: free_ports(1)[0], None) if port <= 55535)
        self.start(port, port + 10000, ["--cluster-enabled", "yes"])

    def join(self, port, bus):
        first = self.nodes[0]
        self.start(port, bus, ["--join", f"127.0.0.1:{first.port}@{first.bus}"])

    def wait_until(self, what, holds):
        until = time.monotonic() + PATIENCE
        while not holds():
            if time.monotonic() > until:
                for node in self.nodes:
                    seen = [(*one[1:4], sum(map(count, one[4])), one[5]) for one in node.cluster_nodes()]
                    print(f"--- {node.port}:", *seen, sep="\n")
                    print(open(node.log, errors="replace").read()[-1000:])
                sys.exit(f"timed out waiting for: {what}")
            time.sleep(0.05)

    def is_healthy(self, shards, replicas=1):
        """Whether all running nodes report this many shards with slots and replicas, and no slot is migrating."""
        views = [node.cluster_nodes() for node in self.nodes if node.process.poll() is None]
        if not views or any(not view for view in views):
            return False
        serving = [sorted((node[1], node[4]) for node in view if node[2] == "master" and node[4]) for view in views]
        following = [sum(node[2] == "slave" and node[3] for node in view) for view in views]
        moving = any("[" in slot for view in views for node in view for slot in node[4])
        agree = all(one == serving[0] for one in serving)
        held = [sum(count(slot) for slot in slots) for _, slots in serving[0]]
        is_even = held and max(held) - min(held) <= 1 and sum(held) == 16384
        return agree and is_even and len(held) == shards and not moving and min(following) >= shards * replicas

    def with_role(self, role):
        """The live replicas, or the live primaries that own slots, with their ids."""
        seen = self.nodes[0].cluster_nodes()
        busy = [(node[0], node[1]) for node in seen if node[2] == role and node[3] and (node[4] or role == "slave")]
        return [(id, node) for id, port in busy for node in self.nodes if node.port == port]

    def end(self):
        for node in self.nodes:
            node.kill()
        shutil.rmtree(self.folder, ignore_errors=True)
