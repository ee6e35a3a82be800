"""pgbench's tpcb-like alone, and while one more client continuously aggregates the accounts table.

    ./dev bench htap [--seconds 2] [--rounds 7] [--clients 8] [--dir FOLDER]

Three nodes are compared with PostgreSQL with two synchronous standbys. Fails when tpcb-like keeps less than 85 % of its
speed.
"""

import concurrent.futures
import statistics

from bench.oltp_runner import WARM_UP, run
from tests.harness import pgbench

KEPT_AT_LEAST = 0.85
AGGREGATE = {"SELECT bid, count(*), sum(abalance) FROM pgbench_accounts GROUP BY bid": 1}


def htap(systems, table, options):
    def tpcb(system, seconds=options.seconds):
        return pgbench.run(system, "tpcb-like", "prepared", options.clients, seconds).tps

    print(f"\ntpcb-like at scale 10, alone and beside aggregates (medians of {options.rounds})")
    for system in systems:
        pgbench.initialise(system, 10)
        pgbench.execute(system, "ANALYZE")
        tpcb(system, WARM_UP)
        rounds = []
        with concurrent.futures.ThreadPoolExecutor() as pool:
            for _ in range(options.rounds):
                alone, scans = tpcb(system), pool.submit(pgbench.run, system, AGGREGATE, "prepared", 1, options.seconds)
                rounds.append((alone, tpcb(system), scans.result().tps))
        alone, beside, scans = (statistics.median(figures) for figures in zip(*rounds))
        print(
            f"  {system.name:<10} {alone:6.0f} tps, then {beside:6.0f} = {beside / alone:.0%}, with {scans:.1f} aggregates a second",
            flush=True,
        )
        table.missed += ["tpcb-like beside aggregates"] * (system is systems[0] and beside < KEPT_AT_LEAST * alone)


if __name__ == "__main__":
    run(htap, __doc__)
