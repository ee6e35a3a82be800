"""Steps that would destroy the cluster. They run on copies of its data directories, and it must refuse them itself."""

import json
import shutil

from tests.faults.together.patience import insist
from tests.faults.together.step import step
from tests.faults.together.steps.nodes import come_back, wait_for_replicas
from tests.harness.servers import free_ports

NODES = (0, 1, 2)


def copy_cluster(source, copy):
    """Stops all nodes of the source for a moment, and gives `copy` their files, with ports of its own."""
    copy.folder.mkdir()
    source.stop(*NODES)
    for n in NODES:
        shutil.copytree(source.data_dir(n), copy.data_dir(n))
        shutil.copy(source.key_file(n), copy.key_file(n))
    come_back(source, *NODES)

    ports = free_ports(3 * len(NODES))
    (copy.folder / "ports.json").write_text(json.dumps([ports[0::3], ports[1::3], ports[2::3]]))


def recover(program, cluster, survivor):
    """Goes on with one node of three."""
    stores = insist("the stores are listed", lambda: cluster.ctl("store", "list", "--all"))
    own_store = cluster.store(survivor)
    cluster.kill(*NODES)

    survey = cluster.folder / "survey"
    plan = cluster.folder / "plan"
    # Removed stores count as lost too, and store ids only grow.
    lost = [store for store in range(1, max(store["id"] for store in stores) + 1) if store != own_store]
    program.run("ctl unsafe-recover survey", *cluster.offline(survivor), "--out", survey)
    program.run("ctl unsafe-recover plan", "--lost", ",".join(map(str, lost)), "--out", plan, survey)
    program.run("ctl unsafe-recover apply", *cluster.offline(survivor), "--plan", plan, "--yes")

    cluster.entry = survivor
    come_back(cluster, survivor)
    return plan


@step("fork", "ctl unsafe-recover survey", "ctl unsafe-recover plan", "ctl unsafe-recover apply", since=9)
def fork_and_recover(turn):
    site = turn.site
    wait_for_replicas(turn.source)
    marks = site.marks()
    with site.scratch("fork", len(NODES)) as fork:
        copy_cluster(turn.source, fork)
        for n in NODES:
            turn.program.run("fork", *fork.offline(n), "--name", fork.folder.name)
        fork.__enter__()
        site.check_banks(fork, marks)
        # The fork knows the source's backup place and publishers, and must leave them alone.
        yield

        # Equal replicas make sure that the survivor has all that is checked afterwards.
        insist("the fork's replicas are equal", lambda: fork.call("ctl region verify", "--all"))
        plan = recover(turn.program, fork, turn.rng.choice(NODES))
        site.check_banks(fork, marks)

    running_node = turn.source.offline(turn.source.entry)
    turn.program.refuses("in use", "fork", *running_node, "--name", "refused")
    turn.program.refuses("in use", "ctl unsafe-recover apply", *running_node, "--plan", plan, "--yes")
