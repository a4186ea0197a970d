"""A text digest of all that a server holds, with Python's standard library alone.

    python3 digest.py PORT [PORT ...]     one line a key: database, name, type, time of expiry, tags, value

With several ports every key is read through each of them, as a client without cluster support would.
"""
import hashlib, socket, sys

# The limit of every wait, in seconds. Only a hang reaches it.
WAIT_MAX = 60


class Client:
    def __init__(self, port, timeout=WAIT_MAX):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout)
        self.file = self.socket.makefile("rb")

    def __call__(self, *words):
        out = b"*%d\r\n" % len(words)
        for word in words:
            word = word if isinstance(word, bytes) else str(word).encode()
            out += b"$%d\r\n%s\r\n" % (len(word), word)
        self.socket.sendall(out)
        return self.read()

    def read(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the connection ended")
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest
        if kind == b"-":
            return RuntimeError(rest.decode(errors="replace"))
        if kind == b":":
            return int(rest)
        if kind == b"$":
            size = int(rest)
            return None if size < 0 else self.file.read(size + 2)[:-2]
        if kind == b"*":
            return None if rest == b"-1" else [self.read() for _ in range(int(rest))]
        raise ValueError(line)


def pairs(flat):
    return [(flat[i], flat[i + 1]) for i in range(0, len(flat), 2)]


def show(value, limit=400):
    """Short values as text, long ones as length and checksum."""
    text = repr(value)
    return text if len(text) <= limit else "%d characters, sha256 %s" % (len(text), hashlib.sha256(text.encode()).hexdigest()[:32])


def stream(ask, key):
    """All that a client can see of a stream but how long ago it was used."""
    parts = [("entries", ask("XRANGE", key, "-", "+"))]
    info = dict(pairs(ask("XINFO", "STREAM", key)))
    parts += [(name, info[name]) for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")]
    for group in ask("XINFO", "GROUPS", key):
        group = dict(pairs(group))
        parts.append(("group", [group[n] for n in (b"name", b"pending", b"last-delivered-id", b"entries-read", b"lag")]))
        parts.append(("consumers", sorted(dict(pairs(c))[b"name"] for c in ask("XINFO", "CONSUMERS", key, group[b"name"]))))
        parts.append(("pending", [[p[0], p[1], p[3]] for p in ask("XPENDING", key, group[b"name"], "-", "+", 1000)]))
    return parts


def value(ask, key, kind):
    if kind == b"string":
        text = ask("GET", key)
        return (text, "about %d elements" % ask("PFCOUNT", key)) if text[:4] == b"HYLL" else text
    if kind == b"list":
        return ask("LRANGE", key, 0, -1)
    if kind == b"set":
        return sorted(ask("SMEMBERS", key))
    if kind == b"zset":
        return pairs(ask("ZRANGE", key, 0, -1, "WITHSCORES"))
    if kind == b"hash":
        fields = sorted(pairs(ask("HGETALL", key)))
        times = ask("HPEXPIRETIME", key, "FIELDS", len(fields), *[name for name, _ in fields])
        return [(name, text, time) for (name, text), time in zip(fields, times)]
    if kind == b"stream":
        return stream(ask, key)
    if kind == b"MBbloom--":
        known = ask("BF.MEXISTS", key, *["item:%d" % i for i in range(1000)])
        return (sorted(map(repr, pairs(ask("BF.INFO", key)))), "".join(map(str, known)))
    return "unknown type"


def digest(ports):
    lines = []
    clients = [Client(port) for port in ports]
    databases = range(16) if len(ports) == 1 else [0]
    for database in databases:
        for ask in clients:
            if len(ports) == 1:
                ask("SELECT", database)
        guards = hashlib.sha256()
        seen = 0
        for key in sorted(clients[0]("KEYS", "*")):
            if key.startswith(b"guard-") and key.endswith(b"}"):        # 16384 filters of a guard, one line for all
                seen += 1
                guards.update(key + str(clients[0]("PEXPIRETIME", key)).encode())
                continue
            answers = set()
            for ask in clients:
                kind = ask("TYPE", key)
                answers.add("%d %r %s expires=%s tags=%s %s" % (database, key, kind.decode(), ask("PEXPIRETIME", key),
                         sorted(ask("CACHE.TAGS", key)), show(value(ask, key, kind))))
            lines += sorted(answers)
        if seen:
            lines.append("%d guards: %d filters %s" % (database, seen, guards.hexdigest()[:32]))
    for port, ask in zip(ports, clients):
        for rule in ask("CACHE.RULE", "LIST"):
            lines.append("rule %r" % (rule,))
    return lines


if __name__ == "__main__":
    for line in digest([int(port) for port in sys.argv[1:]]):
        print(line)
