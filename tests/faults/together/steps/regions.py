"""Steps of `flaredb ctl` about the cluster, its regions and PD."""

import itertools

from tests.faults.together.patience import Setback, require
from tests.faults.together.step import step
from tests.faults.together.steps.nodes import voters


def some_region(turn):
    return turn.rng.choice(turn.source.ctl("region", "list"))


@step("ctl cluster status", "ctl store list", "ctl store show", "ctl region list", "ctl region show")
def inspect_cluster(turn):
    source = turn.source
    stores = source.ctl("store", "list")
    removed = turn.sql.value("SELECT count(*) FROM flaredb.stores WHERE state = 'removed'")
    counted = source.ctl("cluster", "status")["stores"]
    require(counted - removed == len(source.members()), "the status counts other stores than the list")

    source.call("ctl store show", turn.rng.choice(stores)["id"])
    source.call("ctl region show", some_region(turn)["id"])
    require(source.call("ctl region list", "--table", "ledger_postgres"), "no region has the ledger")


@step("ctl cluster confirm-time")
def confirm_time(turn):
    turn.source.ctl("cluster", "confirm-time")


@step("ctl cluster finalize-upgrade")
def finalize_upgrade(turn):
    turn.source.ctl("cluster", "finalize-upgrade")


@step("ctl cluster purge")
def purge(turn):
    turn.sql.run_each("DROP TABLE IF EXISTS purged", "CREATE TABLE purged AS TABLE archive", "DROP TABLE purged")
    turn.source.ctl("cluster", "purge")


@step("ctl region split")
def split_region(turn):
    largest = turn.source.call("ctl region list", "--size", "--limit", 3)
    turn.source.call("ctl region split", turn.rng.choice(largest)["id"], "--at-half")


@step("ctl region merge")
def merge_regions(turn):
    # The first region is PD's, which never merges.
    pairs = list(itertools.pairwise(turn.source.ctl("region", "list")[1:]))
    if not pairs:
        split_region(turn)
        raise Setback("there was only one region to merge")

    region, neighbour = turn.rng.sample(turn.rng.choice(pairs), 2)
    turn.source.call("ctl region merge", region["id"], neighbour["id"])


def transfer_leader(turn, region, *flags):
    store = turn.rng.choice(sorted(voters(region) - {region["leader_store"]}))
    return turn.source.call("ctl region transfer-leader", region["id"], store, *flags)


@step("ctl region transfer-leader")
def move_leader(turn):
    transfer_leader(turn, some_region(turn), "--hold", "5s")


@step("ctl region release", "ctl operation list", "ctl operation show", "ctl operation wait", "ctl operation cancel")
def pin_and_release(turn):
    source = turn.source
    region = turn.rng.choice(source.ctl("region", "list")[1:])
    transfer_leader(turn, region, "--pin", "--no-wait")
    operation = source.call("ctl operation list", "--all")[0]["id"]
    source.call("ctl operation wait", operation)

    source.call("ctl operation cancel", operation)
    require(source.call("ctl operation show", operation)["state"] == "succeeded", "a finished operation was cancelled")
    require(source.call("ctl region show", region["id"])["held"] == "pinned", "the region is not pinned")
    require(source.call("ctl region release", region["id"])["held"] is None, "the region is still held")


@step()
def move_pd(turn):
    transfer_leader(turn, turn.source.ctl("region", "list")[0], "--hold", "0s")


@step("ctl operator list", "ctl operator show", "ctl operator cancel")
def cancel_operator(turn):
    region = turn.rng.choice(turn.source.ctl("region", "list")[1:])
    transfer_leader(turn, region, "--no-wait", "--hold", "0s")
    operators = turn.source.call("ctl operator list", "--all", "--region", region["id"])
    if not operators:
        raise Setback("a new PD has forgotten the operator")

    # The operator may end first, and cannot be cancelled then.
    operator = max(operator["id"] for operator in operators)
    turn.program.attempt("ctl operator cancel", *turn.source.endpoint(), operator)
    shown = turn.source.call("ctl operator show", operator)
    require(shown["state"] != "running", f"the cancelled operator runs on: {shown}")


@step("ctl scheduler list", "ctl scheduler disable", "ctl scheduler enable")
def switch_schedulers(turn):
    names = [scheduler["name"] for scheduler in turn.source.ctl("scheduler", "list")]
    for name in names:
        turn.source.call("ctl scheduler disable", name)
    # Without its schedulers PD gives no database a home.
    yield {"relay"}

    for name in names:
        turn.source.call("ctl scheduler enable", name)


@step("ctl region verify")
def verify_replicas(turn):
    turn.source.call("ctl region verify", "--all")


@step("ctl check")
def check_tables(turn):
    turn.source.call("ctl check", "--database", turn.database)
