#!/usr/bin/env python3
"""How long clients and followers wait when a node is away, and nothing has told of that.

    outages.py --dir /var/lib

silent: a node stands still, and closes no connection. Commands begin right then, at another node.
cut: a node has had no way to one of its peers, or to both, for 10 s. Clients reach all, and begin at that node. Needs kcat.
back: a node has missed 330 MB and is started again, 20 ms away.
many: nodes 80 ms apart have 10,000 partitions that were written to. One stands still; then all are killed and started. Needs curl.

Figures are seconds; inf is what has failed, or was not done in 30 (many: 90). Each run has a cluster of its own, in network
namespaces. Needs root, and Linux 6.2. All that was made is gone when it ends, also by Ctrl-C.
"""

import argparse
import math
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from failovers import IDLE_S, LOOK_S
from highwater_site import ABOVE
from network import BASE_PORT, NODES, Site
from processes import Failed, run, wait_for
from scale import PARTITIONS_OF_A_TOPIC, gauge
from slowness import CATCH_UP_PATIENCE_S, Figures, catch_up, cluster, main, produce

LAST = NODES - 1
# Its links have ended by then.
CUT_S = 10
MANY = 10_000
MANY_PATIENCE_S = 90


def took(site: Site, command: list) -> float:
    begun = time.monotonic()
    try:
        run([*site.network.within(NODES), *command], seconds=CATCH_UP_PATIENCE_S, input="record\n")
    except Failed:
        return math.inf
    return time.monotonic() - begun


def longest(site: Site, commands: dict[str, list[list]]) -> Figures:
    """Runs all at once."""
    with ThreadPoolExecutor(sum(map(len, commands.values()))) as pool:
        running = {name: [pool.submit(took, site, it) for it in some] for name, some in commands.items()}
    return ((name, max(it.result() for it in some)) for name, some in running.items())


def address(site: Site, node: int) -> str:
    return f"{site.network.address(node)}:{BASE_PORT}"


def highwater(site: Site, node: int, *words) -> list:
    return [site.binary, *words, "--bootstrap", address(site, node), "--transport", site.kind.transport,
            "--ca", site.folder / "cluster/ca.pem"]


def silent(options: argparse.Namespace) -> Figures:
    with cluster(options, 0, partitions=NODES) as site:
        site.client("topic", "create", "unused", "--partitions", NODES)
        produce(site, 0, 1, "--rate", 100, "--keys", 100)
        stopped = site.servers.all[LAST]
        stopped.process.send_signal(signal.SIGSTOP)
        yield from longest(site, {
            "a partition's first record":
                [highwater(site, 0, "produce", "unused", "--partition", it) for it in range(NODES)],
            "consume": [highwater(site, 0, "consume", "bench", "--format", "%o")],
            "topic create": [highwater(site, 0, "topic", "create", "new")],
            "status": [highwater(site, 0, "status")],
        })
        stopped.end(deadline=0)


def cut(options: argparse.Namespace) -> Figures:
    run(["kcat", "-V"])
    for name, peers in (("one", [0]), ("both", [0, 1])):
        with cluster(options, 0, partitions=NODES) as site:
            produce(site, 0, 1, "--rate", 100, "--keys", 100)
            for peer in peers:
                for one, other in ((LAST, peer), (peer, LAST)):
                    run([*site.network.within(one), "ip", "route", "add", "blackhole", site.network.address(other)])
            time.sleep(CUT_S)
            kcat = ["kcat", "-b", address(site, LAST), "-t", "bench"]
            yield from longest(site, {
                f"from {name}: kcat writes": [[*kcat, "-P", "-p", it] for it in range(NODES)],
                f"from {name}: kcat reads": [[*kcat, "-C", "-e", "-f", "%o", "-p", it] for it in range(NODES)],
                f"from {name}: consume": [highwater(site, LAST, "consume", "bench", "--format", "%o")],
            })


def back(options: argparse.Namespace) -> Figures:
    with cluster(options, 20, partitions=1) as site:
        produce(site, 0, 1, "--rate", 100)
        site.servers.all[LAST].end(deadline=0)
        produce(site, 0, 8, "--rate", 40_000, "--batch-bytes", 1 << 20)
        yield "caught up", catch_up(site)


def metric(site: Site, nodes: range, name: str) -> int:
    """Their sum."""
    def page(node: int) -> str:
        url = f"http://127.0.0.1:{BASE_PORT + ABOVE[2] + node}/metrics"
        return run([*site.network.within(node), "curl", "--silent", "--show-error", "--noproxy", "*", url])

    return sum(gauge(page(node), f"highwater_{name}") for node in nodes)


def all_led(site: Site, nodes: range) -> float:
    begun = time.monotonic()
    while time.monotonic() < begun + MANY_PATIENCE_S:
        # The controller's group is one more.
        if metric(site, nodes, "leaders") > MANY:
            return time.monotonic() - begun
        time.sleep(LOOK_S)
    return math.inf


def many(options: argparse.Namespace) -> Figures:
    with cluster(options, 80, partitions=1) as site:
        lines = site.folder / "lines.txt"
        lines.write_text(("a" * 1_000 + "\n") * 2 * PARTITIONS_OF_A_TOPIC)
        topics = [f"many-{number}" for number in range(MANY // PARTITIONS_OF_A_TOPIC)]
        for topic in topics:
            site.client("topic", "create", topic, "--partitions", PARTITIONS_OF_A_TOPIC)
        begun = time.monotonic()
        for topic in topics:
            site.client("produce", topic, "--file", lines, "--batch-bytes", 1_200)
        yield "first written to", time.monotonic() - begun
        time.sleep(IDLE_S)
        site.servers.all[LAST].process.send_signal(signal.SIGSTOP)
        yield "one stands still: all led", all_led(site, range(LAST))
        while site.servers.all:
            site.servers.all.pop().end(deadline=0)
        for node in range(NODES):
            site.start(node)
        wait_for("a node", lambda: site.servers.have_printed('"event":"ready"'))
        yield "all are ready again: all led", all_led(site, range(NODES))


if __name__ == "__main__":
    main(__doc__, silent, cut, back, many)
