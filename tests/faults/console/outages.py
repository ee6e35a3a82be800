"""No console is green while its node cannot serve."""

import concurrent.futures
import contextlib
import random
import time

from tests.faults import chaos
from tests.faults.disks import WriteProbe
from tests.harness.console import Console
from tests.harness.tables import connect

# A console may be green for this long after its node has served its last write.
GRACE_SECONDS = 10
FAULT_SECONDS = 14
NOT_GREEN = "#attention > :not(.good, [href='#insights'])"


def lose_quorum(cluster, chance, seconds):
    """What two faults of `chaos` in a row can do to three nodes."""
    nodes = chance.sample(range(cluster.count), 2)
    cluster.kill(*nodes)
    time.sleep(seconds)
    cluster.restart(*nodes)


def run(cluster, checks, options):
    chance = random.Random(options.seed)
    cluster.pauses, cluster.switches = {}, 0
    with connect(cluster, 0) as session:
        WriteProbe.prepare(session)
    faults = [chaos.FAULTS[name][0] for name in options.faults if name != "fill" or cluster.may_fill]

    with contextlib.ExitStack() as stack:
        consoles = [stack.enter_context(Console(f"http://127.0.0.1:{port}/")) for port in cluster.http]
        probes = [stack.enter_context(WriteProbe(cluster, n, pause=0.5)) for n in range(cluster.count)]
        # After a jump of all clocks the consoles rightly keep a warning.
        for fault in sorted([*faults, lose_quorum], key=lambda fault: fault is chaos.all_clocks):
            wait_until_calm(cluster, consoles)
            green, silent = watch(consoles, probes, lambda fault=fault: fault(cluster, chance, FAULT_SECONDS))
            checks.at_most(
                f"{fault.__name__}: green without a write", green, GRACE_SECONDS, "s", f"longest pause {silent:.1f} s"
            )


def wait_until_calm(cluster, consoles):
    """Waits until each console shows a current overview. A restart of its node has ended its login."""
    cluster.wait_for_all_nodes()
    for console in consoles:
        console.driver.get(console.url)
        console.until("the page is there", lambda console=console: console.count(".login, .figures"))
        if console.count(".login"):
            console.log_in("watcher")
    for console in consoles:
        console.until("all is well", lambda console=console: is_green(console))


def is_green(console):
    """Whether the page looks current, and names no failure. Findings about slowness are no failure."""
    return console.count(".content:not(.stale) #attention > *") and not console.count(NOT_GREEN)


def watch(consoles, probes, fault):
    """Returns for how long a console was green after its node's last write, and the longest time without a write."""
    green = silent = 0.0
    with concurrent.futures.ThreadPoolExecutor(1) as runner:
        happening = runner.submit(fault)
        while not happening.done():
            for console, probe in zip(consoles, probes, strict=True):
                pause = time.monotonic() - probe.last
                silent = max(silent, pause)
                if pause > green and is_green(console):
                    green = pause
            time.sleep(0.25)
        happening.result()
    return green, silent
