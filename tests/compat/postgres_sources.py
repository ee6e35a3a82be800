"""Downloads Debian's source package of PostgreSQL 18."""

import pathlib
import re
import subprocess

APT = ["-o", "Dir::Etc::sourceparts=/dev/null"]
# The first release of Debian that has PostgreSQL 18.
SUITE = "forky"


def source_packages():
    """Returns `deb-src` lines for SUITE in the Debian archives that this machine is configured to use."""
    configured = [path.read_text() for path in pathlib.Path("/etc/apt").glob("sources.list*") if path.is_file()]
    folder = pathlib.Path("/etc/apt/sources.list.d")
    configured += [path.read_text() for path in folder.glob("*") if path.suffix in (".list", ".sources")]
    found = re.findall(r"^deb(?:-src)? +(\S+://\S+/debian/?) ", "\n".join(configured), re.MULTILINE)
    for entry in "\n\n".join(configured).split("\n\n"):
        fields = dict(re.findall(r"^(\w+): *(.+)$", entry, re.MULTILINE))
        found += [uri for uri in fields.get("URIs", "").split() if uri.rstrip("/").endswith("/debian")]
    return "".join(f"deb-src {uri} {SUITE} main\n" for uri in dict.fromkeys(found))


def fetch(folder, part):
    """Unpacks the directory `part` of the newest version that the archive still has, and returns the root of the
    sources.
    """
    lists = folder / "lists"
    (lists / "partial").mkdir(parents=True)
    sources = folder / "sources.list"
    sources.write_text(source_packages())
    options = [*APT, "-o", f"Dir::Etc::sourcelist={sources}", "-o", f"Dir::State::lists={lists}"]
    subprocess.run(["apt-get", *options, "-qq", "update"], check=True)
    subprocess.run(
        ["apt-get", *options, "-qq", "source", "--download-only", "postgresql-18"],
        cwd=folder,
        check=True,
        stderr=subprocess.DEVNULL,
    )
    archive = next(folder.glob("*.orig.tar.*"))
    subprocess.run(["tar", "xf", archive, "--wildcards", f"*/{part}/*"], cwd=folder, check=True)
    return next(path for path in folder.glob("postgresql-*") if path.is_dir())
