#!/usr/bin/env python3
"""Server CPU time per memcached get and set: Larder compared with memcached, in alternating rounds.

benches/memcached.py target/release/larder [memcached] [--rounds 11]

Each server has one core and one worker thread, and 50 connections. A round sends the same number of requests to each, one at a time or in
pipelines of 16, and reads the servers' CPU time from /proc. The ratio is the median of the rounds' ratios.
"""

import argparse
import select
import statistics

from servers import CORES, on_core

# isort: split
from children import Children, wait_for
from connection import Stream
from larder_cluster import Node, cpu_seconds, find_program, free_ports

CONNECTIONS, KEYS, VALUE_BYTES = 50, 100_000, 64


def key(number):
    return b"key:%012d" % (number * 7919 % KEYS)


def set_command(number):
    return b"set %b 0 0 %d\r\n%b\r\n" % (key(number), VALUE_BYTES, b"v" * VALUE_BYTES)


def get_command(number):
    return b"get %b\r\n" % key(number)


class Server:
    def __init__(self, name, process, port):
        self.name = name
        self.pid = process.pid
        wait_for(f"{name} listens", lambda: Stream(port), tolerated=(ConnectionRefusedError,)).close()
        self.sockets = [Stream(port).socket for _ in range(CONNECTIONS)]

    def run(self, batches, reply_bytes):
        """Sends the batches, one at a time on each connection. Returns the CPU time that the server has used."""
        before, waiting, poll = cpu_seconds(self.pid), {}, select.epoll()
        batches = iter(batches)
        for connection in self.sockets:
            poll.register(connection, select.EPOLLIN)
            waiting[connection.fileno()] = [connection, reply_bytes]
            connection.sendall(next(batches))
        while waiting:
            for number, _ in poll.poll():
                state = waiting[number]
                state[1] -= len(state[0].recv(65536))
                if state[1] > 0:
                    continue
                batch = next(batches, None)
                if batch is None:
                    poll.unregister(state[0])
                    del waiting[number]
                else:
                    state[1] = reply_bytes
                    state[0].sendall(batch)
        return cpu_seconds(self.pid) - before


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder")
    parser.add_argument("memcached", nargs="?", default="memcached")
    parser.add_argument("--rounds", type=int, default=11)
    options = parser.parse_args()
    with Children() as children:
        port, other = free_ports(2)
        node = Node(children, options.larder, "--memcached-port", port, "--workers", 1)
        node.launcher = on_core(CORES[-1])
        flags = f"-l 127.0.0.1 -p {other} -U 0 -t 1 -u nobody".split()
        memcached = children.start("memcached", *node.launcher, find_program(options.memcached), *flags)
        compare([Server("larder", node.start().process, port), Server("memcached", memcached, other)], options.rounds)


def compare(servers, rounds):
    found = len(b"VALUE key:000000000000 0 64\r\n") + VALUE_BYTES + len(b"\r\nEND\r\n")
    stored = len(b"STORED\r\n")
    for server in servers:
        server.run([set_command(number) for number in range(KEYS)], stored)
    print(f"{'request':<24}{servers[0].name:>12}{servers[1].name:>12}{'ratio':>8}")
    for depth, requests in ((1, 60_000), (16, 480_000)):
        for name, command, reply in (("get", get_command, found), ("set", set_command, stored)):
            batches = [b"".join(command(at + part) for part in range(depth)) for at in range(0, requests, depth)]
            times = [[server.run(batches, reply * depth) * 1e6 / requests for server in servers] for _ in range(rounds)]
            first, second = (statistics.median(column) for column in zip(*times))
            ratio = statistics.median(own / other for own, other in times)
            print(f"{f'{name}, pipelines of {depth}':<24}{first:>9.2f} µs{second:>9.2f} µs{ratio:>8.2f}")


if __name__ == "__main__":
    main()
