"""Steps about backups, restores and the standby."""

import secrets
import shutil

from tests.faults.together.patience import exit_status, insist, require
from tests.faults.together.services import resume_jobs, wait_for_expiry, wait_for_tick
from tests.faults.together.session import Session
from tests.faults.together.step import step


@step("backup", "restore")
def back_up_and_restore(turn):
    site = turn.site
    place = site.fresh_path("backup")
    marks = site.marks()
    try:
        turn.source.call("backup", "--to", place, "--key-file", site.backup_key)
    finally:
        site.note_backup()

    from_place = ["--from", place, "--key-file", site.backup_key]
    turn.program.refuses("new cluster", "restore", *from_place, *turn.source.endpoint())
    with site.scratch("restored") as restored, restored:
        insist("the restore", lambda: restored.call("restore", *from_place))
        site.check_banks(restored, marks)
        resume_jobs(restored)
        with Session(restored, turn.database) as session:
            wait_for_tick(session)
    shutil.rmtree(place)


@step("restore")
def restore_database(turn):
    site = turn.site
    mark = site.banks[turn.database].mark()
    site.wait_for_change_log()

    name = site.fresh("restored")
    turn.source.call("restore", *site.from_place(), "--database", turn.database, "--as", name)
    with Session(turn.source, name) as session:
        site.banks[turn.database].check(session, mark)
    yield

    site.drop_database(name)


@step("backup list", "backup verify")
def verify_backups(turn):
    require(turn.source.call("backup list", *turn.site.from_place()), "the place has no backup")
    turn.source.call("backup verify", *turn.site.from_place())


@step("backup rotate-key")
def rotate_backup_key(turn):
    site = turn.site

    def write_keys(*keys):
        new_file = site.backup_key.with_suffix(".new")
        new_file.write_text("\n".join(keys))
        new_file.replace(site.backup_key)

    key = secrets.token_hex(32)
    write_keys(key, *site.backup_key.read_text().split())
    turn.source.call("backup rotate-key", "--in", site.place, "--key-file", site.backup_key)
    write_keys(key)


@step("backup schedule set", "backup schedule show")
def change_schedule(turn):
    turn.site.set_schedule(every=f"{turn.rng.randint(8, 12)}min")


@step("backup schedule remove")
def move_schedule(turn):
    turn.source.call("backup schedule remove")
    yield {"change_log", "standby"}

    turn.site.begin_place()
    turn.site.replace_standby()


@step("promote")
def promote_standby(turn):
    site = turn.site
    turn.program.refuses("standby", "promote", *turn.source.endpoint())

    marks = site.marks()
    site.wait_for_change_log()
    turn.program.refuses("still writes", "promote", *site.standby.endpoint())
    insist("the promotion", lambda: site.standby.call("promote", "--allow-loss", *site.from_place()))
    status = exit_status("restore --follow", site.follower)
    require(status == 0, f"restore --follow ended with {status} after the promotion")

    site.check_banks(site.standby, marks)
    with Session(site.standby, turn.database) as session:
        wait_for_tick(session)
        wait_for_expiry(session)
    site.replace_standby()
