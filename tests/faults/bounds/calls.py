"""Makes a statement that calls a function of `pg_proc`, from the types of its arguments alone."""

import dataclasses
import random

from tests.faults.bounds import samples

FUNCTIONS = """
SELECT p.oid::regprocedure::text, format('%I.%I', n.nspname, p.proname), p.prokind::text, p.provariadic <> 0,
       ARRAY(SELECT t.typname::text FROM unnest(p.proargtypes::oid[]) WITH ORDINALITY a (oid, place)
             JOIN pg_type t ON t.oid = a.oid ORDER BY a.place),
       (SELECT a.aggnumdirectargs FROM pg_aggregate a WHERE a.aggfnoid = p.oid AND a.aggkind <> 'n')
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
WHERE p.prokind <> 'p' AND p.pronargs > 0 ORDER BY 1
"""
# The rows that an aggregate or a window function gets.
ROW_COUNT = 3000
# The types that `anyelement` and `"any"` stand for.
ELEMENT_TYPES = ("int4", "text", "text", "numeric", "jsonb")
ANY_TYPES = (*ELEMENT_TYPES, "_text", "_int4", "record", "bytea")
ENUM_TYPE = "mood"


@dataclasses.dataclass(frozen=True)
class Function:
    signature: str
    name: str
    # `pg_proc.prokind`
    kind: str
    is_variadic: bool
    types: list[str]
    # Of an ordered-set aggregate.
    direct_count: int | None


@dataclasses.dataclass(frozen=True)
class Sample:
    shape: str
    # Computes the value.
    expression: str
    # Reads it from a table, so that the planner does not know it.
    stored: str


class Samples:
    """Stores the samples of a type when they are first needed. `run` takes a statement, and tells if it succeeded."""

    def __init__(self, run, size):
        self.run = run
        self.size = size
        self.by_type = {}

    def of(self, type_name):
        if type_name not in self.by_type:
            self.by_type[type_name] = self._make(type_name)
        return self.by_type[type_name]

    def _make(self, type_name):
        if type_name in ("cstring", "unknown"):
            return self._wrapped("text", "({})::cstring" if type_name == "cstring" else "{}")
        if type_name == "_cstring":
            return self._wrapped("_text", "({})::text::cstring[]")
        if type_name == "record":
            return self._wrapped("text", "ROW(ROW({}), 1)") + self._wrapped("_int4", "ROW({})")

        table = f'"samples_{type_name}"'
        type_sql = "varbit" if type_name == "bit" else f'"{type_name}"'
        has_table = self.run(f"CREATE TABLE {table} (id int PRIMARY KEY, value {type_sql})")

        made = []
        for number, (shape, template) in enumerate(self._templates(type_name)):
            expression = f"({template.replace('{n}', str(self.size))})::{type_sql}"
            if has_table and self.run(f"INSERT INTO {table} SELECT {number}, {expression}"):
                made.append(Sample(shape, expression, f"(SELECT value FROM {table} WHERE id = {number})"))
            elif not has_table and self.run(f"SELECT ({expression})::text"):
                made.append(Sample(shape, expression, expression))
        return made

    def _wrapped(self, type_name, form):
        return [Sample(s.shape, form.format(s.expression), form.format(s.stored)) for s in self.of(type_name)]

    def _templates(self, type_name):
        if not type_name.startswith("_"):
            by_shape = samples.BY_TYPE.get(type_name, samples.OF_ANY_TYPE)
            return [(shape, f"({text})::text") for shape, texts in by_shape.items() for text in texts]

        elements = self.of(type_name[1:])
        if not elements:
            return []
        small = elements[min(1, len(elements) - 1)].expression
        large = next((sample for sample in elements if sample.shape != "small"), elements[0]).expression
        templates = [
            (shape, form.replace("{small}", small).replace("{large}", large))
            for shape, forms in samples.ARRAYS.items()
            for form in forms
        ]
        return templates + [("wide", samples.WIDE_ARRAY.replace("{offset}", offset)) for offset in ("0", "1000")]


def concrete_types(function: Function, chance: random.Random) -> list[str]:
    """Replaces the polymorphic types by ones that fit each other."""
    has_range = any("range" in name for name in function.types if name.startswith("any"))
    element = "numeric" if has_range else chance.choice(ELEMENT_TYPES)
    concrete = {"element": element, "nonarray": element, "array": f"_{element}", "enum": ENUM_TYPE}
    concrete |= {"range": "numrange", "multirange": "nummultirange"}

    def replace(name):
        if name == "any":
            return chance.choice(ANY_TYPES)
        if not name.startswith("any"):
            return name
        return concrete[name.removeprefix("any").removeprefix("compatible") or "element"]

    return [replace(name) for name in function.types]


def pick(candidates: list[Sample], shape: str | None, chance: random.Random) -> Sample:
    """Without a `shape`, half of the arguments are small, since most functions refuse a long unit or flag."""
    shape = shape or chance.choice(["small", chance.choice(samples.SHAPES[1:])])
    of_shape = [sample for sample in candidates if sample.shape == shape]
    large = [sample for sample in candidates if sample.shape != "small"]
    return chance.choice(of_shape or large or candidates)


def statement(function: Function, shape: str | None, store: Samples, chance: random.Random) -> tuple[str, str] | None:
    """Returns a call, and the same without the tables of samples. `None` if SQL has no value of an argument's type."""
    types = concrete_types(function, chance)
    takes_any = function.is_variadic and function.types[-1] == "any"
    passes_array = function.is_variadic and function.kind == "f" and (not takes_any or chance.random() < 0.5)
    if takes_any:
        types[-1:] = ["_text"] if passes_array else [types[-1], chance.choice(ANY_TYPES)]
    if not all(store.of(name) for name in types):
        return None

    picked = [pick(store.of(name), shape, chance) for name in types]
    inline = call_of(function, [sample.expression for sample in picked], passes_array)
    if chance.random() < 0.25:
        return inline, inline
    return call_of(function, [sample.stored for sample in picked], passes_array), inline


def call_of(function: Function, arguments: list[str], passes_array: bool) -> str:
    if passes_array:
        arguments = [*arguments[:-1], f"VARIADIC {arguments[-1]}"]

    call = f"{function.name}({', '.join(arguments[: function.direct_count])})"
    if function.direct_count is not None:
        call += f" WITHIN GROUP (ORDER BY {', '.join(arguments[function.direct_count :])})"
    if function.kind == "w":
        call += " OVER ()"
    rows = "" if function.kind == "f" else f" FROM generate_series(1, {ROW_COUNT})"
    return f"SELECT sum(octet_length(result::text)) FROM (SELECT {call} AS result{rows}) AS call"


def inputs(type_name: str, count: int, store: Samples, chance: random.Random) -> list[tuple[str, str]]:
    """Returns statements that give large texts to the input function of a type."""
    texts = [sample for sample in store.of("text") if sample.shape != "small"]
    form = 'SELECT octet_length(({})::"' + type_name + '"::text)'
    return [(form.format(text.stored), form.format(text.expression)) for text in chance.sample(texts, count)]
