"""The benchmarks `clients` and `gateways`: pgbench with very many clients, and through all nodes."""

import concurrent.futures
import math
import statistics
import types

from tests.harness import pgbench
from tests.harness.systems import gateway_ports, systems

NODES = 3
UPDATE = "\\set aid random(1, 100000 * :scale)\nUPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid"
# For each kind: the pgbench script, and its limit and aim in `gateways`.
KINDS = {"tpcb-like": ("tpcb-like", 0.8, 1.1), "update": ({UPDATE: 1}, 0.65, 1.0), "read": ("select-only", 0.55, 0.8)}
FEWER_CLIENTS = (8, 32, 128)
MOST_CLIENTS = 512


def clients(options, report):
    """All clients connect to the first node."""
    # The sessions of one measurement may still be closing when the next one connects.
    connections = 2 * MOST_CLIENTS + 100
    with systems(options, NODES, ["--max-connections", str(connections)], connections) as started:
        for system in started:
            pgbench.initialise(system, options.scale)
            pgbench.run(system, "tpcb-like", "prepared", FEWER_CLIENTS[0], options.warm_up)
        # pgbench's duration includes the time in which its clients connect; its rate does not.
        connecting = {system: pgbench.connection_seconds(system, MOST_CLIENTS) / MOST_CLIENTS for system in started}
        report.head(f"clients, {MOST_CLIENTS} ÷ the best of {', '.join(map(str, FEWER_CLIENTS))}")
        for kind in options.kinds:
            runs = {system: {count: [] for count in (*FEWER_CLIENTS, MOST_CLIENTS)} for system in started}
            for system in started * options.rounds:
                for count, rates in runs[system].items():
                    seconds = options.seconds + math.floor(1.5 * count * connecting[system] + 0.5)
                    rates.append(pgbench.run(system, KINDS[kind][0], "prepared", count, seconds, options.scale).tps)
            rates = {system: [statistics.median(rates) for rates in runs[system].values()] for system in started}
            ratios = {system: most / max(fewer) for system, (*fewer, most) in rates.items()}
            report.at_least(
                kind, ratios[started[0]], 0.7, 0.9, "".join(f"PostgreSQL {ratios[peer]:.2f}" for peer in started[1:])
            )
            report.details(
                f"{system.name}, tps: {', '.join(f'{rate:,.0f}' for rate in rates[system])}" for system in started
            )


def through_all_nodes(system, script, seconds, options):
    """One pgbench for each node. PostgreSQL's primary gets as many."""

    def run(port):
        gateway = types.SimpleNamespace(name=system.name, sql_port=lambda: port, cpu_seconds=lambda: 0)
        return pgbench.run(gateway, script, "prepared", options.clients, seconds, options.scale).tps

    cpu = system.cpu_seconds()
    with concurrent.futures.ThreadPoolExecutor(NODES) as pool:
        tps = sum(pool.map(run, gateway_ports(system, NODES)))
    return pgbench.Result(tps, (system.cpu_seconds() - cpu) * 1e6 / (tps * seconds))


def gateways(options, report):
    with systems(options, NODES) as started:
        for system in started:
            pgbench.initialise(system, options.scale)
            through_all_nodes(system, "tpcb-like", options.warm_up, options)
        report.head(f"gateways, {NODES} × {options.clients} clients")
        for kind in options.kinds:
            script, limit, aim = KINDS[kind]
            runs = {system: [] for system in started}
            for system in started * options.rounds:
                runs[system].append(through_all_nodes(system, script, options.seconds, options))
            rates = [statistics.median(run.tps for run in results) for results in runs.values()]
            cpu = " : ".join(f"{statistics.median(run.cpu_us for run in results):,.0f}" for results in runs.values())
            if options.only:
                report.line(f"{kind}, tps", round(rates[0]), f"CPU µs {cpu}")
            else:
                report.at_least(
                    f"{kind} ÷ PostgreSQL",
                    rates[0] / rates[1],
                    limit,
                    aim,
                    f"tps {rates[0]:,.0f} : {rates[1]:,.0f}, CPU µs {cpu}",
                )
