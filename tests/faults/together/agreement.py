"""The end of a run: once the writers have stopped, every copy of each bank must have the same transfers."""

from tests.faults.together.patience import insist, require, until
from tests.faults.together.session import Session
from tests.faults.together.site import DATABASES, OTHER


def check_agreement(site):
    site.stop_writers()
    site.wait_for_change_log()
    with site.scratch("restored") as restored, restored:
        insist("the last restore", lambda: restored.call("restore", *site.from_place()))
        for database in DATABASES:
            compare_copies(site, database, restored)

    insist("all replicas are equal", lambda: site.source.call("ctl region verify", "--all"))
    insist("indexes and constraints agree with the rows", lambda: site.source.call("ctl check"))
    site.check_processes()


def compare_copies(site, database, restored):
    bank = site.banks[database]
    mark = bank.mark()
    rows = f"SELECT ARRAY(SELECT l::text FROM ledger_{database} l ORDER BY number)"
    with Session(site.source, database) as session:
        numbers = bank.check(session, mark)
        wanted = session.insist(rows)

    copies = {
        "the subscriber": Session(site.source, OTHER[database]),
        "the standby": Session(site.standby, database),
        "the restored cluster": Session(restored, database),
    }
    for name, session in copies.items():
        with session:
            until(f"{name} has the ledger of {database}", lambda: session.value(rows) == wanted)
            bank.check(session, mark)

    reader = site.slots[database]
    until(f"the slot has sent the ledger of {database}", lambda: len(reader.numbers) >= len(numbers))
    require(sorted(reader.numbers) == numbers, f"the slot of {database} has sent other transfers than the ledger has")
