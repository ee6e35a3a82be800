"""What a shape is, and the words in which the lists of shapes are written."""

import dataclasses
from collections.abc import Callable

# One statement or several, for a size.
Script = Callable[[int], str | list[str]]

# All shapes may read these tables, and none changes them.
SHARED_TABLES = [
    "CREATE TABLE t (id int PRIMARY KEY, a int, b text)",
    "INSERT INTO t SELECT g, g % 10, 'b' || g FROM generate_series(1, 100) g",
    "CREATE TABLE big (id int PRIMARY KEY, a int, b text)",
    "INSERT INTO big SELECT g, g % 100, 'b' || g FROM generate_series(1, 20000) g",
    "ANALYZE t, big",
]


@dataclasses.dataclass(frozen=True)
class Shape:
    """Work that has a size. It runs in an empty schema, and the rows of all its statements are its answer."""

    name: str
    # The smaller of its two sizes.
    size: int
    work: Script
    # These two are not measured. `cleanup` removes what does not go with the schema.
    setup: Script = lambda _: []
    cleanup: Script = lambda _: []
    # Whether the work can run again without a new setup.
    is_repeatable: bool = True


def change(name: str, size: int, work: Script, setup: Script = lambda _: [], cleanup: Script = lambda _: []) -> Shape:
    """A shape whose work can run only once."""
    return Shape(name, size, work, setup, cleanup, is_repeatable=False)


def each(count: int, *templates: str) -> list[str]:
    """The templates for each number from 1 to `count`. `#` stands for that number, and `#-` for the one before."""
    return [text.replace("#-", str(i - 1)).replace("#", str(i)) for i in range(1, count + 1) for text in templates]


def chain(count: int, template: str, separator: str = ", ") -> str:
    return separator.join(each(count, template))


def nest(count: int, template: str, innermost: str) -> str:
    """The template inside of itself, `count` times. `@` stands for the level below."""
    for level in each(count, template):
        innermost = level.replace("@", innermost)
    return innermost


def transaction(*statements: str) -> list[str]:
    return ["BEGIN", *statements, "COMMIT"]
