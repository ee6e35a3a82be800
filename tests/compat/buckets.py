"""Backups, a schedule with its retention, and restores through s3://, gs:// and az://, against servers on loopback.

    ./dev compat buckets

Needs rclone 1.65 or newer. `rclone serve s3` answers s3://, and also gs://, whose XML API has the same requests.
npm installs Azurite for az:// into a temporary folder. No cloud's login is tried.
"""

import argparse
import contextlib
import json
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import time

from tests.harness import pgbench
from tests.harness.checks import wait_for
from tests.harness.servers import READY_SECONDS, FlareDB, free_ports

AZURITE = "azurite@3.35.0"
CHECKSUM = "SELECT count(*), md5(string_agg(aid || ':' || bid, ',' ORDER BY aid)) FROM pgbench_accounts"


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"failed: {' '.join(map(str, command))}\n{done.stderr}")


@contextlib.contextmanager
def serving(port, *command):
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            end = time.monotonic() + READY_SECONDS
            while socket.socket().connect_ex(("127.0.0.1", port)) != 0:
                if process.poll() is not None or time.monotonic() > end:
                    sys.exit(f"{command[0]} does not listen")
                time.sleep(0.1)
            yield f"http://127.0.0.1:{port}"
        finally:
            process.terminate()


def start_buckets(stack, folder):
    """Starts both object stores with the bucket `backups`, and sets the environment variables that point to them."""
    xml_port, blob_port = free_ports(2)
    (folder / "xml/backups").mkdir(parents=True)
    xml = stack.enter_context(
        serving(xml_port, "rclone", "-q", "serve", "s3", "--addr", f"127.0.0.1:{xml_port}", folder / "xml")
    )
    run("npm", "install", "--prefix", folder, AZURITE)
    flags = ["--blobPort", str(blob_port), "--inMemoryPersistence", "--skipApiVersionCheck", "--disableTelemetry"]
    blob = stack.enter_context(serving(blob_port, folder / "node_modules/.bin/azurite-blob", *flags))
    account = {"gcs_base_url": xml, "disable_oauth": True, "client_email": "", "private_key": "", "private_key_id": ""}
    os.environ.update(AWS_ENDPOINT=xml, AWS_ALLOW_HTTP="true", AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any")
    os.environ.update(GOOGLE_SERVICE_ACCOUNT_KEY=json.dumps(account), GOOGLE_ALLOW_HTTP="true")
    os.environ.update(AZURE_STORAGE_USE_EMULATOR="true", AZURITE_BLOB_STORAGE_URL=blob, NO_PROXY="127.0.0.1")
    run(
        "rclone",
        "mkdir",
        ":azureblob:backups",
        "--azureblob-use-emulator",
        "--azureblob-endpoint",
        f"{blob}/devstoreaccount1",
    )


def scheduled_change(source, place):
    """Lets a schedule delete its first backup, and log a change after its last one."""

    def status(*verb):
        return json.loads(
            subprocess.run(source.command(0, "backup", "schedule", *verb), check=True, capture_output=True).stdout
        )

    status("set", "--to", place, "--every", "1s", "--keep", "1s", "--log-every", "500ms")
    first, _ = wait_for("a scheduled backup", READY_SECONDS, lambda: status("show")["restorable_from"])
    wait_for("its deletion", READY_SECONDS, lambda: status("show")["restorable_from"] > first)
    status("set", "--to", place, "--log-every", "500ms")
    pgbench.execute(source, "UPDATE pgbench_accounts SET bid = bid + 1 WHERE aid % 1000 = 0")
    now = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(time.time() + 1))
    wait_for("the log", READY_SECONDS, lambda: status("show")["restorable_to"] > now)
    status("remove")


def main():
    argparse.ArgumentParser(
        prog="./dev compat buckets", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    ).parse_args()
    if len(sys.argv) > 1 or not shutil.which("rclone"):
        sys.exit(__doc__)
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="flaredb-buckets-")))
        start_buckets(stack, folder)
        source = stack.enter_context(FlareDB(folder / "source", pinned=False, count=1))
        pgbench.initialise(source, 1)
        for scheme in ("s3", "gs", "az"):
            place = f"{scheme}://backups/by/{scheme}"
            run(*source.command(0, "backup", "--to", place))
            scheduled_change(source, place)
            run(source.binary, "backup", "verify", "--from", place)
            with FlareDB(folder / scheme, pinned=False, count=1) as target:
                run(*target.command(0, "restore", "--from", place))
                wanted, got = (pgbench.connect(system).execute(CHECKSUM).fetchone() for system in (source, target))
            if got != wanted:
                sys.exit(f"{place}: the restored table has {got}, the source {wanted}")
            print(f"{place}: {got[0]} rows restored, with the same checksum", flush=True)


if __name__ == "__main__":
    main()
