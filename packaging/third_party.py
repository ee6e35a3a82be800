"""Writes the licences of the third-party code in the binary, and a bill of materials in CycloneDX.

Both come from Cargo.lock and the crates' sources, which cargo fetches if it lacks them. Cargo knows nothing of the
C and C++ libraries inside of crates, so `BUNDLED` lists those, and a crate that compiles C must be listed there.
"""

import argparse
import json
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

REPOSITORY = Path(__file__).resolve().parent.parent
DATABASE = (REPOSITORY, "cli")
OPERATOR = (REPOSITORY / "kubernetes", "flaredb-operator")
LICENCE_FILE = re.compile(r"licen[cs]e|unlicense|copying|copyright|notice", re.IGNORECASE)
C_COMPILERS = {"cc", "cmake", "cxx-build"}

Package = dict[str, Any]
"""A crate, as `cargo metadata` describes it."""


@dataclass(frozen=True)
class Library:
    """A library in C or C++ inside of a crate. Its paths are relative to that crate."""

    name: str
    licence: str
    repository: str
    version_pattern: str | None
    """Finds the library's version in that of the crate."""
    files: tuple[str, ...] = ()
    """Its licence files. Of two alternatives, only the permissive one."""
    sources: tuple[str, ...] = ()
    """Source files that it has from others, with their licence in a comment."""


BUNDLED: dict[str, Library | None] = {
    "librocksdb-sys": Library(
        "RocksDB",
        "Apache-2.0 AND BSD-3-Clause AND BSD-2-Clause",
        "facebook/rocksdb",
        r"\+([\d.]+)",
        files=("rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb"),
        sources=("rocksdb/util/xxhash.h", "rocksdb/util/xxph3.h"),
    ),
    "lz4-sys": Library(
        "LZ4", "BSD-2-Clause", "lz4/lz4", r"\+lz4-([\d.]+)", ("liblz4/lib/LICENSE",), ("liblz4/lib/xxhash.c",)
    ),
    "ring": Library(
        "BoringSSL", "Apache-2.0 AND ISC", "google/boringssl", None, ("LICENSE-BoringSSL", "third_party/fiat/LICENSE")
    ),
    "tikv-jemalloc-sys": Library("jemalloc", "BSD-2-Clause", "jemalloc/jemalloc", r"\+([\d.]+)", ("jemalloc/COPYING",)),
    "usearch": Library("USearch", "Apache-2.0", "unum-cloud/usearch", r"^([\d.]+)"),
    "zstd-sys": Library(
        "Zstandard",
        "BSD-3-Clause AND MIT",
        "facebook/zstd",
        r"\+zstd\.([\d.]+)",
        ("zstd/LICENSE",),
        ("zstd/lib/dictBuilder/divsufsort.c",),
    ),
    # These compile only code of their own.
    "cxx": None,
    "link-cplusplus": None,
    "psm": None,
    "stacker": None,
}


@dataclass
class Component:
    """A crate or a library in the binary."""

    name: str
    version: str | None
    licence: str
    """An SPDX expression."""
    purl: str
    website: str | None
    texts: list[str]
    sha256: str | None = None
    dependencies: set[str] = field(default_factory=set)
    """Their package URLs."""

    @property
    def title(self) -> str:
        return f"{self.name} {self.version}" if self.version else self.name


def run(*command: str, folder: Path = REPOSITORY) -> str:
    outcome = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, text=True)
    if outcome.returncode != 0:
        sys.exit(f"the third-party code cannot be listed: `{' '.join(command)}` has failed")
    return outcome.stdout


def dependency_graph(workspace: Path) -> dict[str, set[str]]:
    """Returns what each crate links, by "NAME vVERSION", with the features of a release build."""
    flags = ["--locked", "--workspace", "--edges=normal,no-proc-macro", "--prefix=depth"]
    tree = run("cargo", "tree", *flags, folder=workspace)
    graph: dict[str, set[str]] = {}
    ancestors: list[str] = []
    for depth, crate in re.findall(r"^(\d+)(\S+ v\S+)", tree, re.MULTILINE):
        del ancestors[int(depth) :]
        if ancestors:
            graph[ancestors[-1]].add(crate)
        graph.setdefault(crate, set())
        ancestors.append(crate)
    return graph


def reachable(graph: dict[str, set[str]], root: str) -> set[str]:
    found = {root}
    unvisited = [root]
    while unvisited:
        new = graph[unvisited.pop()] - found
        found |= new
        unvisited += new
    return found


def read_text(path: Path) -> str:
    return path.read_text(encoding="utf-8-sig", errors="replace").strip("\n")


def standard_text(name: str, licence: str, authors: list[str]) -> str:
    """Returns the text for code that names its licence, and comes without that text."""
    choices = licence.split(" OR ")
    if " AND " not in licence and "Apache-2.0" in choices:
        return read_text(REPOSITORY / "LICENSE")
    if " AND " not in licence and "MIT" in choices:
        holders = ", ".join(authors) or f"the authors of {name}"
        return f"Copyright (c) {holders}\n\n{read_text(REPOSITORY / 'packaging/MIT.txt')}"
    sys.exit(f"{name} has no licence file, and there is no standard text for {licence}")


def licence_comment(source: Path) -> str:
    comments: list[str] = re.findall(r"/\*.*?\*/", read_text(source), re.DOTALL)
    for comment in comments:
        if "Copyright" in comment:
            return comment
    sys.exit(f"{source} has no comment with a copyright any more: correct BUNDLED")


def crate_purl(package: Package) -> str:
    return f"pkg:cargo/{package['name']}@{quote(package['version'])}"


def crate_component(package: Package, sha256: str) -> Component:
    name = package["name"]
    if not package["license"]:
        sys.exit(f"the crate {name} names no licence")
    # Old crates write a slash for OR.
    licence = re.sub(r" ?/ ?", " OR ", package["license"])

    # A library's folder also has the licences of its tools and tests, which are not in the binary.
    folder = Path(package["manifest_path"]).parent
    paths = folder.iterdir() if BUNDLED.get(name) else folder.rglob("*")
    files = sorted(path for path in paths if LICENCE_FILE.match(path.name) and path.is_file() and path.suffix != ".rs")
    texts = [read_text(path) for path in files]
    if not any(path.parent == folder for path in files):
        texts.append(standard_text(name, licence, package["authors"]))

    return Component(name, package["version"], licence, crate_purl(package), package["repository"], texts, sha256)


def library_component(package: Package) -> Component | None:
    """Returns the library inside of a crate, if it has one."""
    build_tools = {
        dependency["name"]
        for dependency in package["dependencies"]
        if dependency["kind"] == "build" and not dependency["optional"]
    }
    if build_tools & C_COMPILERS and package["name"] not in BUNDLED:
        sys.exit(f"the crate {package['name']} compiles C or C++: say in BUNDLED whose code that is")
    library = BUNDLED.get(package["name"])
    if not library:
        return None

    folder = Path(package["manifest_path"]).parent
    texts = [read_text(folder / path) for path in library.files] or [standard_text(library.name, library.licence, [])]
    texts += [licence_comment(folder / path) for path in library.sources]

    version = re.findall(library.version_pattern, package["version"])[0] if library.version_pattern else None
    purl = f"pkg:generic/{library.name.lower()}" + (f"@{version}" if version else "")
    return Component(library.name, version, library.licence, purl, f"https://github.com/{library.repository}", texts)


def standard_library() -> Component:
    name = "Rust standard library"
    version = run("rustc", "--version").split()[1]
    licence = "MIT OR Apache-2.0"
    texts = [standard_text(name, licence, [])]
    return Component(name, version, licence, f"pkg:generic/rust@{version}", "https://github.com/rust-lang/rust", texts)


def find_components(workspace: Path, binary_crate: str) -> tuple[Component, list[Component]]:
    """Returns FlareDB, and the third-party code in one of its programs."""
    flags = ["--locked", "--format-version=1", f"--filter-platform={run('rustc', '--print=host-tuple').strip()}"]
    metadata = json.loads(run("cargo", "metadata", *flags, folder=workspace))
    packages = {f"{package['name']} v{package['version']}": package for package in metadata["packages"]}
    lock = tomllib.loads(read_text(workspace / "Cargo.lock"))
    checksums = {f"{entry['name']} v{entry['version']}": entry.get("checksum", "") for entry in lock["package"]}

    root = next(crate for crate, package in packages.items() if package["name"] == binary_crate)
    version = packages[root]["version"]
    flaredb = Component("flaredb", version, "Apache-2.0", f"pkg:generic/flaredb@{version}", None, [])
    components = [standard_library()]
    flaredb.dependencies.add(components[0].purl)

    graph = dependency_graph(workspace)
    for crate in reachable(graph, root):
        package = packages[crate]
        dependencies = {crate_purl(packages[other]) for other in graph[crate] if packages[other]["source"]}
        if not package["source"]:
            flaredb.dependencies |= dependencies
            continue

        component = crate_component(package, checksums[crate])
        component.dependencies = dependencies
        components.append(component)
        if library := library_component(package):
            component.dependencies.add(library.purl)
            components.append(library)

    return flaredb, components


def united(components: list[Component]) -> list[Component]:
    """Lists each component once, by name."""
    by_purl: dict[str, Component] = {}
    for component in components:
        by_purl.setdefault(component.purl, component).dependencies |= component.dependencies
    return sorted(by_purl.values(), key=lambda component: (component.name.lower(), component.purl))


def licence_list(flaredb: Component, components: list[Component]) -> str:
    lines = [
        f"Third-party code in FlareDB {flaredb.version}",
        "",
        "Each line has a component, its licence, and the numbers of its texts below. NOTICE has further credits.",
        "",
    ]

    # Hundreds of crates have the same text, apart from its layout.
    numbers: dict[str, int] = {}
    sections = []
    for component in components:
        own_numbers = set()
        for text in component.texts:
            words = " ".join(text.split())
            if words not in numbers:
                numbers[words] = len(numbers) + 1
                sections += ["", f" Text {len(numbers)} ".center(79, "="), "", text]
            own_numbers.add(numbers[words])
        lines.append(f"{component.title} ({component.licence}): {', '.join(map(str, sorted(own_numbers)))}")

    return "\n".join(lines + sections) + "\n"


def bill_entry(component: Component, kind: str) -> dict[str, Any]:
    entry: dict[str, Any] = {"type": kind, "bom-ref": component.purl, "name": component.name}
    if component.version:
        entry["version"] = component.version
    entry["purl"] = component.purl
    entry["licenses"] = [{"expression": component.licence}]
    if component.sha256:
        entry["hashes"] = [{"alg": "SHA-256", "content": component.sha256}]
    if component.website:
        entry["externalReferences"] = [{"type": "vcs", "url": component.website}]
    return entry


def bill_of_materials(flaredb: Component, components: list[Component]) -> str:
    """Has neither a time nor a serial number, so that equal sources give equal packages."""
    bill = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": bill_entry(flaredb, "application")},
        "components": [bill_entry(component, "library") for component in components],
        "dependencies": [
            {"ref": component.purl, "dependsOn": sorted(component.dependencies)} for component in [flaredb, *components]
        ],
    }
    return json.dumps(bill, indent=2) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="gets THIRD-PARTY-LICENSES and flaredb.cdx.json")
    parser.add_argument("--operator", action="store_true", help="also list the code in flaredb-operator")
    options = parser.parse_args()
    folder = options.folder

    flaredb, components = find_components(*DATABASE)
    if options.operator:
        operator, more = find_components(*OPERATOR)
        flaredb.dependencies |= operator.dependencies
        components += more
    components = united(components)

    folder.mkdir(parents=True, exist_ok=True)
    (folder / "THIRD-PARTY-LICENSES").write_text(licence_list(flaredb, components), encoding="utf-8")
    (folder / "flaredb.cdx.json").write_text(bill_of_materials(flaredb, components), encoding="utf-8")


if __name__ == "__main__":
    main()
