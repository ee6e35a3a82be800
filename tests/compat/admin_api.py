"""The book's page on the admin API, run with grpcurl and Python's gRPC client on four nodes.

./dev compat admin-api
"""

import os
import pathlib
import subprocess
import sys
import tempfile

from tests.harness.grpc_clients import restart_with_grpc
from tests.harness.servers import FlareDB

ROOT = pathlib.Path(__file__).parents[2]


def main():
    if sys.argv[1:]:
        sys.exit(__doc__)
    restart_with_grpc()

    with (
        tempfile.TemporaryDirectory(prefix="flaredb-admin-api-") as folder,
        FlareDB(pathlib.Path(folder) / "flaredb", pinned=False) as cluster,
    ):
        # A replica that PD moves between the page's two calls would make the second one a mistake.
        cluster.freeze_placement()
        cluster.store(cluster.join())
        ports = [f"26257={cluster.grpc[0]}", f"5433={cluster.sql[0]}"]
        path = f"{pathlib.Path(sys.executable).parent}:{os.environ['PATH']}"
        command = [sys.executable, ROOT / "tests/tests/it/docs.py", "run", "docs/operate/admin-api.md", *ports]
        page = subprocess.run(command, env={**os.environ, "PATH": path}, capture_output=True, text=True, check=False)

    if page.returncode != 0:
        sys.exit(page.stderr)
    print("  PASS   the page on the admin API")


if __name__ == "__main__":
    main()
