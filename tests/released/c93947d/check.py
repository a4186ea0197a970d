"""Starts a binary on copies of data that version c93947d saved, and compares every key. See check.sh and check-three.sh."""
import difflib, os, pathlib, shutil, subprocess, sys, tempfile, time

from digest import WAIT_MAX, Client, digest

HERE = pathlib.Path(__file__).resolve().parent


class Nodes:
    """Starts servers, and stops them when the block ends."""
    def __init__(self):
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="larder-released-"))
        self.running = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in self.running:
            node.kill()
            node.wait()
        shutil.rmtree(self.folder, ignore_errors=True)

    def start(self, binary, *words):
        log = open(self.folder / ("log-%d" % len(self.running)), "wb")
        self.running.append(subprocess.Popen([binary, *map(str, words)], stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder))

    def stop(self):
        """Sends SIGTERM to all nodes and returns their exit statuses."""
        for node in self.running:
            node.terminate()
        left = [node.wait(WAIT_MAX) for node in self.running]
        self.running = []
        return left

    def logs(self):
        for log in sorted(self.folder.glob("log-*")):
            print("--- %s\n%s" % (log.name, log.read_text(errors="replace")[-2000:]))


def until(nodes, what, done):
    """Waits until `done` returns True; an error counts as not yet."""
    end = time.monotonic() + WAIT_MAX
    last = None
    while time.monotonic() < end:
        if any(node.poll() is not None for node in nodes.running):
            raise SystemExit("a node ended by itself, with status %s" % [node.poll() for node in nodes.running])
        try:
            last = done()
            if last is True:
                return
        except (OSError, ValueError, TypeError) as error:
            last = error
        time.sleep(0.05)
    raise SystemExit("%s: not within %d s, last seen: %r" % (what, WAIT_MAX, last))


def until_serving(nodes, port, is_cluster=False):
    """Waits until a node has loaded its keys. In a cluster, DBSIZE also needs all primaries."""
    if is_cluster:
        until(nodes, "cluster_state:ok at %d" % port, lambda: b"cluster_state:ok" in Client(port)("CLUSTER", "INFO") or Client(port)("CLUSTER", "INFO"))
    until(nodes, "DBSIZE at %d" % port, lambda: Client(port)("DBSIZE") >= 0)


def compare(name, was, now):
    lines = [line for line in difflib.unified_diff(was, now, "as saved", "as read now", lineterm="", n=0)]
    for line in lines[:40]:
        print(line[:300])
    print("%s: %d lines, %s" % (name, len(was), "all equal" if not lines else "%d differ" % sum(line[0] in "+-" and line[:3] not in ("---", "+++") for line in lines)))
    return not lines


def solo(nodes, binary):
    port = int(os.environ.get("PORT", 21900))
    data = HERE / "solo"
    was = (data / "digest.txt").read_text().splitlines()
    good = True
    for name, files in (("snapshot", ["dump.rdb"]), ("list of the hottest keys", ["hot.rdb"])):
        folder = nodes.folder / files[0]
        folder.mkdir()
        for file in files:
            shutil.copy2(data / file, folder)
        nodes.start(binary, data / "node.toml", "--port", port, "--dir", folder)
        until_serving(nodes, port)
        until(nodes, "the end of warming", lambda: b"larder_warm_state:on" in Client(port)("INFO", "warm").replace(b"\r", b"") or Client(port)("INFO", "warm"))
        now = digest([port])
        if files == ["dump.rdb"]:
            good &= compare(name, was, now)
            ask = Client(port)
            gone, left = ask("CACHE.INVALIDATE", "product:7"), ask("EXISTS", "page:7", "card:7", "page:8", "card:list")
            if (gone, left) != (2, 2):
                print("CACHE.INVALIDATE of a tag with two keys: %r, and of two such keys and two others %r are left" % (gone, left))
                good = False
        else:
            good &= compare(name, (data / "digest-hot.txt").read_text().splitlines(), now)
        left = nodes.stop()
        if left != [0]:
            print("exit status after SIGTERM: %s" % left)
            good = False
    return good


def three(nodes, binary):
    first = int(os.environ.get("PORT", 21901))
    data = HERE / "three"
    ports = [first, first + 1, first + 2]
    for number, port in enumerate(ports, 1):
        shutil.copytree(data / ("node-%d" % number), nodes.folder / ("node-%d" % number))
        # KEYS lists the whole cluster only where nodes answer for each other (`routing = forward`).
        addresses = " ".join("127.0.0.1:%d@%d" % (other, other + 3) for other in ports)
        nodes.start(binary, data / ("node-%d.toml" % number), "--dir", nodes.folder / ("node-%d" % number), "--port", port, "--bus-port", port + 3, "--cluster-nodes", addresses, "--routing", "forward", "--forward-timeout", WAIT_MAX * 1000)
    for port in ports:
        until_serving(nodes, port, is_cluster=True)
    good = compare("cluster", (data / "digest.txt").read_text().splitlines(), digest(ports))
    left = nodes.stop()
    if left != [0, 0, 0]:
        print("exit statuses after SIGTERM: %s" % left)
        good = False
    return good


if __name__ == "__main__":
    if len(sys.argv) != 3 or sys.argv[1] not in ("solo", "three"):
        raise SystemExit("usage: check.sh BINARY")
    with Nodes() as nodes:
        try:
            good = {"solo": solo, "three": three}[sys.argv[1]](nodes, os.path.abspath(sys.argv[2]))
        except (SystemExit, Exception) as error:
            print(error)
            good = False
        if not good:
            nodes.logs()
    print("%s: %s" % (sys.argv[1], "all equal" if good else "NOT EQUAL"))
    sys.exit(0 if good else 1)
