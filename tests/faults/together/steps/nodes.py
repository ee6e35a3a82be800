"""Steps that stop, replace, add and remove nodes."""

import pathlib
import shutil
import signal
import time

from tests.faults.together.patience import exit_status, insist, require, until
from tests.faults.together.step import step

# Longer than a catalog lease and an election.
PAUSE_SECONDS = 12


def come_back(cluster, *nodes):
    cluster.restart(*nodes)
    for n in nodes:
        cluster.wait_for_node(n)


def voters(region):
    """The stores of a region's voting replicas, which `ctl region list` prints as PEER@sSTORE."""
    stores = [peer.partition("@s")[2] for peer in region["peers"]]
    return {int(store) for store in stores if store.isdigit()}


def wait_for_replicas(cluster):
    """Waits until each founding node's store votes in every region. Only then may the next node be lost."""

    def is_complete():
        stores = {cluster.store(n) for n in range(cluster.count)}
        return all(voters(region) == stores for region in cluster.ctl("region", "list"))

    until("every region has three replicas again", is_complete)


@step("start", "ctl cluster wait-ready")
def restart_node(turn):
    n = turn.rng.randrange(turn.source.count)
    turn.source.stop(n)
    come_back(turn.source, n)


@step()
def kill_node(turn):
    n = turn.rng.randrange(turn.source.count)
    turn.source.kill(n)
    come_back(turn.source, n)


@step("ctl pd leader")
def kill_pd(turn):
    n = turn.source.pd_leader()
    turn.source.kill(n)
    come_back(turn.source, n)


@step()
def kill_all_nodes(turn):
    nodes = range(turn.source.count)
    turn.source.kill(*nodes)
    come_back(turn.source, *nodes)


@step()
def pause_node(turn):
    process = turn.rng.choice(turn.source.processes)
    process.send_signal(signal.SIGSTOP)
    time.sleep(PAUSE_SECONDS)
    process.send_signal(signal.SIGCONT)


@step()
def reload_nodes(turn):
    """Sends SIGHUP, as a rotation of logs does. A build without a handler would end, and is spared."""
    for process in turn.source.processes:
        status = pathlib.Path(f"/proc/{process.pid}/status").read_text()
        caught_signals = int(status.split("SigCgt:")[1].split()[0], 16)
        if caught_signals >> (signal.SIGHUP - 1) & 1:
            process.send_signal(signal.SIGHUP)


@step()
def kill_standby(turn):
    turn.site.standby.kill(0)
    come_back(turn.site.standby, 0)
    yield

    turn.site.stop_follower()
    turn.site.start_follower()


@step("confirm-move")
def move_data_directory(turn):
    n = turn.rng.randrange(turn.source.count)
    turn.source.stop(n)
    old_place = turn.source.data_dir(n).rename(turn.site.fresh_path("moved"))
    shutil.copytree(old_place, turn.source.data_dir(n))
    shutil.rmtree(old_place)

    insist("the move is confirmed", lambda: turn.program.run("confirm-move", *turn.source.offline(n)))
    come_back(turn.source, n)


@step()
def replace_node(turn):
    source = turn.source
    wait_for_replicas(source)
    n = (source.entry + turn.rng.choice([1, 2])) % source.count
    lost_store = source.store(n)

    source.kill(n)
    shutil.rmtree(source.data_dir(n))
    source.restart(n)
    until("the empty node joins", lambda: source.store(n) > lost_store)

    def remove_lost_store():
        if lost_store in source.members():
            source.call("ctl store remove", lost_store, "--timeout", "1min")

    # A binary that counts the replicas to rebuild needs no command for that.
    if "replicas_to_rebuild" in insist("the status is read", lambda: source.ctl("cluster", "status")):
        until("PD removes the lost store", lambda: lost_store not in source.members())
    else:
        insist("the lost store is removed", remove_lost_store)
    wait_for_replicas(source)
    source.wait_for_node(n)


@step("ctl region move", "ctl store drain", "ctl store up", "ctl store remove")
def add_and_remove_node(turn):
    source = turn.source
    n = source.join()
    store = source.store(n)
    source.wait_for_node(n)

    def move_replica():
        region = turn.rng.choice(source.ctl("region", "list"))
        # PD may already have given the fourth store a replica of it.
        stores = {source.store(node) for node in range(n + 1)}
        target = max(stores.difference(voters(region)), default=store)
        source.call("ctl region move", region["id"], "--from", min(voters(region)), "--to", target, "--hold=5s")

    insist("a replica moves", move_replica)
    yield

    drained = turn.rng.choice([store, source.store(source.entry)])
    insist("a store is drained", lambda: source.call("ctl store drain", drained))
    yield

    insist("the drain ends", lambda: source.call("ctl store up", drained))
    insist("the fourth store is removed", lambda: source.call("ctl store remove", store))
    status = exit_status("the removed node", source.processes[n])
    require(status == 1, f"the removed node ended with {status}")

    shutil.rmtree(source.data_dir(n))
    for of_nodes in (source.processes, source.grpc, source.sql, source.http):
        of_nodes.pop()
    wait_for_replicas(source)
