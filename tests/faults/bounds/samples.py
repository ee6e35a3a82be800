"""Values of each type, as SQL that computes their text. `{n}` stands for the size, which is about their bytes."""

SHAPES = ("small", "long", "deep", "wide", "repetitive")


def joined(item, count, separator=","):
    """The texts that the expression `item` gives for each `i` from 1 to `count`."""
    return f"(SELECT string_agg({item}, '{separator}') FROM generate_series(1, {count}) i)"


def within(opening, text, closing):
    return f"'{opening}' || {text} || '{closing}'"


def nested(opening, core, closing, levels="{n} / 2"):
    return f"repeat('{opening}', {levels}) || '{core}' || repeat('{closing}', {levels})"


def literals(*texts):
    return [f"'{text}'" for text in texts]


def star(x_and_y, count="{n} / 50"):
    """The corners of a star. Two stars with different counts cross each other very often."""
    radius = "(1 + i % 2 * 999)"
    angle = f"2 * pi() * i / ({count})"
    return joined(f"format('{x_and_y}', {radius} * cos({angle}), {radius} * sin({angle}))", count)


def ring(count):
    return f"'POLYGON((1 0,' || {star('%s %s', count)} || ',1 0))'"


def integers(least, most):
    large = [number for number in (200_000, 100_000_000) if number < most]
    return {
        "small": literals(0, 1, 2, -1, 3, 100),
        "long": literals(most, *large),
        "deep": literals(least, *(-number for number in large)),
        "wide": literals(min(most, 30_000), *large),
    }


TEXT = {
    "small": literals("", "a", " ", ",", "g", "hex", "UTF8", "day", "simple", "sha256", "aes", "UTC", "%s", "//a"),
    "long": [
        "repeat('a', {n})",
        "repeat('9', {n})",
        "repeat('é', {n} / 2)",
        "'a' || repeat(U&'\\0301\\0323', {n} / 4)",
    ],
    "deep": [
        nested("(", "a", ")"),
        nested("[", "1", "]"),
        nested("{", "1", "}"),
        nested("<a>", "a", "</a>", "{n} / 7"),
        nested("GEOMETRYCOLLECTION(", "POINT(1 1)", ")", "{n} / 20"),
        "repeat('!', {n}) || 'a'",
        "repeat('-', {n}) || '1'",
    ],
    "wide": [
        joined("'w' || i", "{n} / 7", " "),
        joined("'w' || i", "{n} / 7", "|"),
        joined("chr(256 + i % 50000)", "{n} / 3", ""),
        joined("'k' || i || '=v'", "{n} / 9"),
    ],
    "repetitive": [
        "repeat('a', {n} / 2) || 'b'",
        "repeat('a ', {n} / 2)",
        "repeat('(a*)', {n} / 4) || 'b'",
        "repeat('%a', {n} / 2) || 'b'",
        "repeat('%1$s', {n} / 4)",
        "repeat('%999999s', {n} / 8)",
        "repeat('\\&', {n} / 2)",
        "repeat('\"', {n})",
        "repeat('Month', {n} / 5)",
        "repeat('<a/>', {n} / 4)",
        "'(a+)+(a+)+\\1\\2b'",
    ],
}

JSON = {
    "small": literals("1", '"a"', "[1, 2]", '{"a": [1, {"b": null}]}', '{"type": "Point", "coordinates": [1, 2]}'),
    "long": [within('"', "repeat('a ', {n} / 2)", '"'), within("[", joined("'1e100000'", "{n} / 500"), "]")],
    "deep": [
        nested("[", "1", "]"),
        nested("[", "1", "]", 4000),
        nested('{"a":', "1", "}", "{n} / 6"),
        nested('{"a":', "1", "}", 4000),
        within('{"a":', nested("[", "1", "]"), "}"),
    ],
    "wide": [
        within("{", joined("""'"k' || i || '":' || i""", "{n} / 14"), "}"),
        within("[", joined("i::text", "{n} / 6"), "]"),
        within("[", joined("""'{"a":' || i || '}'""", "{n} / 12"), "]"),
    ],
    "repetitive": [within("[", joined("'[]'", "{n} / 3"), "]"), within("{", joined("""'"a":1'""", "{n} / 6"), "}")],
}

POINTS = {
    "small": literals("((0,0),(1,1),(2,0))"),
    "wide": [within("(", star("(%s,%s)", count), ")") for count in ("{n} / 10", "{n} / 10 + 2")],
    "repetitive": [within("(", joined("'(1,1)'", "{n} / 6"), ")")],
}

GEOMETRY = {
    "small": literals("POINT(1 1)", "LINESTRING(0 0,80 80)", "POLYGON((0 0,80 0,80 80,0 0))"),
    "long": [within("LINESTRING(", star("%s %s"), ")"), within("LINESTRING(", joined("i || ' 1'", "{n} / 8"), ")")],
    "deep": [nested("GEOMETRYCOLLECTION(", "POINT(1 1)", ")", 30)],
    "wide": [
        ring("{n} / 100 * 2"),
        ring("{n} / 100 * 2 + 2"),
        within("MULTIPOINT(", joined("i % 89 || ' ' || i % 83 + i / 1e6", "{n} / 16"), ")"),
    ],
    "repetitive": [
        within("MULTIPOINT(", joined("'1 1'", "{n} / 4"), ")"),
        within("MULTIPOLYGON(", joined("'((0 0,9 0,9 9,0 0))'", "{n} / 20"), ")"),
        within("LINESTRING(", joined("'0 0,9 9'", "{n} / 8"), ")"),
    ],
}

FLOAT = {
    "small": literals(0, 1, 0.5, -1),
    "long": literals("1e30", "Infinity", "1e9"),
    "deep": literals("1e-30", "1e-7", "NaN"),
}
BITS = {"small": literals("1", "0101"), "long": ["repeat('0', {n})"], "repetitive": ["repeat('0', {n} / 2) || '1'"]}
MOMENT = {"small": literals("2000-01-01"), "long": literals("200000-01-01", "infinity"), "deep": ["'4000-01-01 BC'"]}
VECTOR = {"small": literals("[1,2,3]"), "wide": [within("[", joined("i::text", 16000), "]")]}
SNAPSHOT = {"small": literals("1:5:2"), "wide": ["'1:1000000000:' || " + joined("i::text", "{n} / 6")]}
OIDS = {"small": literals("1 2"), "wide": [joined("'23'", "{n} / 3", " ")]}

BY_TYPE = {
    **dict.fromkeys(("text", "varchar", "bpchar", "name", "citext", "bytea", "refcursor"), TEXT),
    **dict.fromkeys(("json", "jsonb"), JSON),
    **dict.fromkeys(("path", "polygon"), POINTS),
    **dict.fromkeys(("geometry", "geography"), GEOMETRY),
    **dict.fromkeys(("float4", "float8"), FLOAT),
    **dict.fromkeys(("bit", "varbit"), BITS),
    **dict.fromkeys(("date", "timestamp", "timestamptz"), MOMENT),
    **dict.fromkeys(("vector", "halfvec"), VECTOR),
    **dict.fromkeys(("pg_snapshot", "txid_snapshot"), SNAPSHOT),
    **dict.fromkeys(("oidvector", "int2vector"), OIDS),
    "regconfig": {"small": literals("simple", "english")},
    "regdictionary": {"small": literals("simple", "english_stem")},
    "int2": integers(-(2**15), 2**15 - 1),
    "int4": integers(-(2**31), 2**31 - 1),
    "int8": integers(-(2**63), 2**63 - 1),
    "numeric": {
        "small": literals(0, 1, 2, 0.5, -1),
        "long": ["repeat('7', 131072)", "repeat('7', 65000) || '.' || repeat('3', 16383)", "'1e131071'"],
        "deep": ["'0.' || repeat('0', 16382) || '1'", "'1.' || repeat('0', 16382) || '1'"],
        "wide": literals(100_000_000, 30_000),
    },
    "interval": {
        "small": literals("1 day"),
        "long": literals("178000000 years", "infinity"),
        "deep": literals("1 microsecond", "1 month -30 days"),
    },
    "jsonpath": {
        "small": literals("$", "$.a", "$[*]", "$.keyvalue()"),
        "long": [within('$ ? (@ like_regex "', "repeat('(a*)', {n} / 4)", 'b")'), "'$' || repeat('.a', {n} / 2)"],
        "deep": [
            nested("(", "$", ")"),
            nested("$[", "0", "]", 900),
            "repeat('-', 9000) || '$'",
            within('$ ? (@ like_regex "', nested("(", "a", ")"), '")'),
        ],
        "wide": ["'$[' || " + joined("'0 to last'", "{n} / 10") + " || ']'", "'$[*] == $[*]'"],
        "repetitive": ["'strict $' || repeat('.**', 8) || ' ? (@ == 2)'", "'$' || repeat('[0,0]', 60)"],
    },
    "tsvector": {
        "small": literals("a:1 b:2"),
        "wide": [joined("'w' || i || ':' || 1 + i % 16000", "least({n} / 12, 50000)", " ")],
        "repetitive": [joined("'a' || i || ':' || " + joined("(i * 60)::text", 250), 500, " ")],
    },
    "tsquery": {
        "small": literals("a", "a & b", "a:* <-> w:*"),
        "deep": ["repeat('!', 30) || 'a'", nested("(a & ", "b", ")", 900)],
        "wide": [joined("'(' || " + joined("'w' || i", 100, "|") + " || ')'", 100, "&"), joined("'w' || i", 900, "|")],
        "repetitive": [joined("'a:*'", 900, "<->"), joined("'a'", 900, "&")],
    },
    "xml": {
        "small": literals("<a>b</a>"),
        "long": [within("<a>", "repeat('&amp;', {n} / 5)", "</a>")],
        "deep": [nested("<a>", "a", "</a>", 250), nested("<a>", "a", "</a>", "{n} / 7")],
        "wide": [within("<a ", joined("""'a' || i || '="1"'""", "{n} / 10", " "), "/>")],
        "repetitive": [within("<a>", "repeat('<a/>', {n} / 4)", "</a>")],
    },
    "hstore": {
        "small": literals("a=>1"),
        "long": ["'a=>' || repeat('a', {n})"],
        "wide": [joined("'w' || i || '=>1'", "{n} / 10")],
    },
    "ltree": {
        "small": literals("a.b"),
        "deep": [joined("'a'", 65000, "."), joined("'a'", 100, ".")],
        "wide": [joined("'w' || i", 20000, ".")],
    },
    "lquery": {
        "small": literals("a.*"),
        "wide": ["'*.' || " + joined("'w' || i", 20000, "|")],
        "repetitive": [joined("'*.a'", count, ".") + " || '.b'" for count in (30, 20000)],
    },
    "ltxtquery": {
        "small": literals("a & b"),
        "deep": [nested("!(", "a", ")", 100)],
        "wide": [joined("'b'", 5000, "|")],
    },
    "sparsevec": {
        "small": literals("{1:1}/3", "{1:1}/1000000000"),
        "wide": [within("{", joined("i || ':1'", 16000), "}/1000000")],
    },
    "cube": {"small": literals("(1,2),(3,4)"), "wide": [within("(", joined("i::text", 100), ")")]},
    "nummultirange": {
        "small": literals("{[1,2)}"),
        "wide": [
            within("{", joined(f"format('[%s,%s)', 4 * i + {shift}, 4 * i + {shift} + 2)", "{n} / 14"), "}")
            for shift in (0, 1)
        ],
    },
    "numrange": {"small": literals("[1,2)", "empty", "(,)"), "long": [within("[0,", "repeat('7', 131072)", ")")]},
}

# Each other type gets those of these texts that it accepts.
OF_ANY_TYPE = {
    "small": literals(
        *(
            "1",
            "t",
            "a",
            "simple",
            "pg_class",
            "int4",
            "public",
            "postgres",
            "C",
            "now",
            "||/",
            "+(int4,int4)",
            "now()",
        ),
        *("(1,2)", "(1,2),(3,4)", "{1,2,3}", "<(1,2),3>", "10.0.0.0/8", "08:00:2b:01:02:03", "0/1", "empty", "{}"),
        *("00000000-0000-0000-0000-000000000000", "postgres=r/postgres", "BOX(0 0,9 9)", "BOX3D(0 0 0,9 9 9)"),
        *('SPHEROID["a",6378137,298]', "(6378168,0,0)"),
    ),
}

# Arrays of any type, in which `{small}` and `{large}` stand for two values of that type.
ARRAYS = {
    "small": ["ARRAY[{small}]", "ARRAY[{small}, NULL]", "ARRAY[[{small}, {small}]]"],
    "long": ["ARRAY[{large}, {large}]"],
    "deep": ["array_fill({small}, ARRAY[5, 5, 5, 5, 5, 2])", "array_fill({small}, ARRAY[1], ARRAY[2000000000])"],
    "repetitive": ["array_fill({small}, ARRAY[{n} / 8])", "array_fill({small}, ARRAY[{n} / 16, 2])"],
}
# For the types that accept it.
WIDE_ARRAY = "ARRAY(SELECT (i + {offset})::text FROM generate_series(1, {n} / 8) i)"
