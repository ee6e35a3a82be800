"""The sources of applications. Each installs its packages into a folder, and changes nothing outside of it."""

import dataclasses
import shutil
import subprocess
import sys
import tempfile
import venv

UV = "uv==0.13.15"
# Dependencies released after this date are not installed, so that new releases cannot change the results.
PACKAGES_BEFORE = "2026-12-20"
# Lays the unpacked folders ($1) over the system's, with changes going to $2, and runs the remaining arguments.
OVERLAY = """
    for top in usr etc var; do
        [ -d "$1/$top" ] || continue
        mkdir -p "$2/$top/upper" "$2/$top/work"
        mount -t overlay overlay -o "lowerdir=$1/$top:/$top,upperdir=$2/$top/upper,workdir=$2/$top/work" "/$top"
    done
    shift 2
    exec "$@"
"""


@dataclasses.dataclass
class Packages:
    """Packages from one source, separated by spaces. The first is the application."""

    names: str
    programs = "bin"

    def install(self, target):
        raise NotImplementedError

    def version(self, target):
        return self.names.split()[0].replace("@", "=").rsplit("=", 1)[1]

    def prefix(self, target, home):
        """The beginning of a command line that runs the installed programs."""
        return []


@dataclasses.dataclass
class PyPI(Packages):
    """Packages for the Python that runs this program, or for conda-forge's in the version `python`."""

    python: str = ""

    def install(self, target):
        # pip needs minutes for some of the applications.
        uv = target.parent / "uv/bin/uv"
        if not uv.exists():
            venv.create(target.parent / "uv", with_pip=True)
            subprocess.run([uv.with_name("pip"), "install", "--quiet", UV], check=True)
        subprocess.run(
            [uv, "venv", "--quiet", "--clear", "--python", self.interpreter(target.parent), target], check=True
        )
        quiet = ["--quiet", "--exclude-newer", PACKAGES_BEFORE, "--python", target]
        subprocess.run([uv, "pip", "install", *quiet, *self.names.split()], check=True)

    def interpreter(self, folder):
        """The path of Python. One from conda-forge is installed into `folder`, once for all applications."""
        if not self.python:
            return sys.executable
        target = folder / f"python-{self.python}"
        if not (target / "bin/python").exists():
            CondaForge(f"python={self.python}").install(target)
        return target / "bin/python"


class Npm(Packages):
    programs = "node_modules/.bin"

    def install(self, target):
        quiet = ["--silent", "--no-audit", "--no-fund", "--before", PACKAGES_BEFORE]
        subprocess.run(["npm", "install", *quiet, "--prefix", target, *self.names.split()], check=True)


class CondaForge(Packages):
    def install(self, target):
        if not shutil.which("micromamba"):
            sys.exit(
                f"{self.names} comes from conda-forge: install micromamba, or name the other applications with --only"
            )
        subprocess.run(
            [
                "micromamba",
                "create",
                "--quiet",
                "--yes",
                "--prefix",
                target,
                "--channel",
                "conda-forge",
                *self.names.split(),
            ],
            check=True,
        )


class Debian(Packages):
    """Packages of Debian 12 in their current versions, with the dependencies that the system lacks.

    They are only unpacked, because their installation would start services and make databases.
    The programs find their files at the usual paths through an overlay, in a mount namespace of their own.
    """

    def install(self, target):
        target.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=target) as archives:
            options = [
                "-qq",
                "--download-only",
                "--reinstall",
                "--no-install-recommends",
                "-oDebug::NoLocking=1",
                "-oAPT::Sandbox::User=root",
            ]
            subprocess.run(
                ["apt-get", "install", *options, f"-oDir::Cache::archives={archives}", *self.names.split()], check=True
            )
            for package in target.glob("*/*.deb"):
                subprocess.run(["dpkg-deb", "--extract", package, target], check=True)
                if package.name.startswith(f"{self.names.split()[0]}_"):
                    (target / "version").write_bytes(
                        subprocess.check_output(["dpkg-deb", "--field", package, "Version"])
                    )
        # Debian 12 keeps the contents of these folders in /usr.
        for top in ("bin", "sbin", "lib"):
            if (target / top).exists():
                shutil.copytree(target / top, target / "usr" / top, symlinks=True, dirs_exist_ok=True)

    def version(self, target):
        return (target / "version").read_text().strip()

    def prefix(self, target, home):
        return ["unshare", "--map-root-user", "--mount", "sh", "-euc", OVERLAY, "overlay", target, home / ".overlay"]
